"""An old disk leases an address that was claimed for somebody else since, and the host was rebooted (S27, S34)."""

from dataclasses import replace

import pytest
from support.holders import in_doubt, leased
from support.verbs import answer, refusal
from support.worlds import copies_of, leases_on, world_of

from ringipam.api.cluster import Rejoin, RemovePeers
from ringipam.api.leases import Allocate, ClaimAddress, Release
from ringipam.api.views import ShowConflicts
from ringipam.errors import NotReadyError
from ringipam.model.lease import Lease
from sim.assembly import World


def rejoined(later: str, *, fenced_ms: int = 15_000, has_ended: bool = False, dead: int = 0) -> tuple[World, Lease]:
    """The disk of h2 has a lease for `old`. Its address was claimed for `later` after the snapshot.

    With `dead`, the first or second host with a copy fails before the rejoin, and is removed too.
    """
    world = world_of(5)
    host = world.hosts["h2"]
    lease = leased(answer(world, "h2", Allocate("old", None, 5_000)))
    world.run_for(5_000)
    snapshot = host.disk.read()
    answer(world, "h2", Release("old"))
    leased(answer(world, "h2", ClaimAddress(later, lease.at, lease.prefix_len, 5_000)))
    if has_ended:
        answer(world, "h2", Release(later))
    world.run_for(15_000)
    world.crash("h2")
    world.went_back(host, snapshot, "a snapshot")
    host.settings = replace(host.settings, boot_id="next")
    world.restart("h2")
    world.run_for(fenced_ms)
    gone = [world.hosts[list(copies_of(world, "h2"))[dead - 1]]] if dead else []
    for other in gone:
        world.crash(other.name)
        world.run_for(30_000)
    former = answer(world, "h2", Rejoin())["from"]
    world.run_for(1_000)
    peers = former, *(other.settings.peer for other in gone)
    assert isinstance(removed := answer(world, "h2", RemovePeers(peers, 20_000, off=True)), dict), removed
    return world, lease


@pytest.mark.long
@pytest.mark.parametrize(("fenced_ms", "dead"), [(500, 0), (15_000, 0), (15_000, 1), (15_000, 2)])
def test_the_old_holder_does_not_get_the_address_again(fenced_ms: int, dead: int) -> None:
    world, _ = rejoined("printer", fenced_ms=fenced_ms, dead=dead)

    refusal(world, "h2", Allocate("old", None, 5_000), NotReadyError, "in doubt")
    assert "printer" in str(answer(world, "h2", ShowConflicts()))


def test_the_claim_gets_its_lease_when_the_old_one_is_released() -> None:
    world, _ = rejoined("printer")

    answer(world, "h2", Release("old"))

    assert list(leases_on(world, "h2")) == ["printer"]


@pytest.mark.parametrize(("later", "has_ended"), [("old", False), ("printer", True)])
def test_a_claim_of_the_same_holder_or_one_that_has_ended_is_no_conflict(later: str, has_ended: bool) -> None:
    world, lease = rejoined(later, has_ended=has_ended)

    assert not in_doubt(world, "h2")
    assert leased(answer(world, "h2", Allocate("old", None, 5_000))).at == lease.at


def test_a_clone_does_not_take_the_claim_of_its_running_original() -> None:
    world = world_of(4, checked=False)
    lease = leased(answer(world, "h2", Allocate("old", None, 5_000)))
    world.run_for(5_000)
    world.copy_host(world.hosts["h2"], "clone")
    answer(world, "h2", Release("old"))
    leased(answer(world, "h2", ClaimAddress("printer", lease.at, lease.prefix_len, 5_000)))
    world.run_for(5_000)
    world.crash("h2")
    for name in "clone", "h2":
        world.run_for(15_000)
        world.restart(name)
    world.run_for(15_000)
    answer(world, "clone", Rejoin())
    world.run_for(90_000)
    world.crash("h2")
    world.run_for(15_000)

    answer(world, "clone", Release("old"))

    assert not leases_on(world, "clone")
