"""Two data directories of one host take turns, as when a mount is missing at some starts (S27)."""

from dataclasses import replace

import pytest
from support.disks import Data, start_with
from support.holders import in_doubt, leased
from support.verbs import answer, answer_or_refusal, refusal, restart, submit, until
from support.worlds import SOON_MS, allocate, copies_of, leases_on, world_of

from ringipam.api.cluster import Leave, RemovePeers
from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate, ClaimAddress, Leased, Release
from ringipam.api.views import ShowConflicts
from ringipam.core.unleased.address_reports import OWN
from ringipam.core.wire.members import Standing
from ringipam.errors import InUseError, NotReadyError, RequestTimeoutError
from ringipam.model.lease import VIA, Lease, gateway_id
from sim.assembly import World

pytestmark = pytest.mark.long


@pytest.mark.parametrize("after_ms", [0, 10_000])
def test_a_restored_lease_is_in_doubt_once_the_former_peer_has_run_again(after_ms: int) -> None:
    world = world_of(checked=False)
    (web,) = allocate(world, "h2", ["web"])
    first = start_with(world, None)
    world.run_for(10_000)
    second = start_with(world, first)
    world.run_for(10_000)
    answer(world, "h2", Release("web"))
    world.run_for(35_000)
    assert allocate(world, "h2", ["db"])[0].at == web.at

    start_with(world, second)
    world.run_for(after_ms)

    refusal(world, "h2", Allocate("web", None, 5_000), NotReadyError)
    assert in_doubt(world, "h2") == [str(web.address)]
    assert f"{first.peer} has run again" in answer(world, "h2", ShowConflicts())["conflicts"][0]["advice"]


def test_the_removal_of_the_former_peer_ends_that_doubt() -> None:
    world = world_of(checked=False)
    (web,) = allocate(world, "h2", ["web"])
    first = start_with(world, None)
    world.run_for(10_000)
    second = start_with(world, first)
    world.run_for(10_000)
    start_with(world, second)
    world.run_for(10_000)

    answer(world, "h2", RemovePeers((first.peer,), 20_000, off=True))

    assert leased(answer(world, "h2", Allocate("web", None, 5_000))) == web


@pytest.mark.parametrize("is_cut_off", [False, True])
def test_a_restart_alone_brings_no_doubt(is_cut_off: bool) -> None:
    world = world_of(checked=False)
    (web,) = allocate(world, "h2", ["web"])
    start_with(world, None)
    world.run_for(10_000)
    if is_cut_off:
        world.network.cut_between(["h2"], ["h1", "h3", "h4"])
    restart(world, "h2")

    assert leased(answer(world, "h2", Allocate("web", None, 3_500))) == web


def restored_after_its_release() -> tuple[World, Data, Lease]:
    """h2 runs without its directory, which alone knows that the lease had ended."""
    world = world_of(checked=False)
    (web,) = allocate(world, "h2", ["web"])
    world.run_for(SOON_MS)
    world.network.cut_between(["h2"], ["h1", "h3", "h4"])
    answer(world, "h2", Release("web"))
    world.run_for(35_000)
    first = start_with(world, None)
    world.network.mend_all()
    world.run_for(20_000)
    assert allocate(world, "h2", ["web"]) == [web]
    return world, first, web


@pytest.mark.parametrize("asker", ["h2", "h1"])
@pytest.mark.parametrize("down_ms", [0, 20_000])
@pytest.mark.parametrize("verify", [False, True])
def test_a_directory_that_turns_up_first_gets_the_leases_of_the_peer_in_between(
    asker: str, down_ms: int, verify: bool
) -> None:
    world, first, web = restored_after_its_release()
    host = world.hosts["h2"]
    host.settings = replace(host.settings, verify=verify)

    start_with(world, first, down_ms)

    refusal(world, asker, ClaimAddress("db", web.at, 24, 15_000), InUseError)
    assert allocate(world, "h2", ["web"]) == [web]


def test_a_lease_that_is_back_is_no_conflict_with_what_the_peer_in_between_has_told() -> None:
    world = world_of(copies=0, checked=False)
    (web,) = allocate(world, "h2", ["web"])
    first = start_with(world, None)
    for _ in range(20):
        submit(world, "h2", LookAround(kept=frozenset([web.at])))
        world.run_for(1_000)

    start_with(world, first)
    world.run_for(20_000)

    assert in_doubt(world, "h2") == []


def test_a_namesake_that_was_heard_running_is_no_peer_in_between() -> None:
    world = world_of(checked=False)
    allocate(world, "h2", ["web"])
    world.run_for(SOON_MS)
    world.crash("h2")
    world.run_for(20_000)
    clone = world.add_host("h9", "observer", ["h1"])
    clone.settings = replace(clone.settings, peer=clone.settings.peer.replace("h9", "h2"), boot_id="h2")
    world.restart("h9")
    world.run_for(20_000)
    (theirs,) = allocate(world, "h9", ["db"])
    world.restart("h2")
    world.run_for(30_000)

    world.network.cut_between(["h9"], ["h1", "h2", "h3", "h4"])
    world.run_for(40_000)

    assert allocate(world, "h2", ["db"])[0].at != theirs.at


@pytest.mark.parametrize("after_ms", [100, 600])
def test_another_restart_does_not_shorten_the_wait_for_the_peer_in_between(after_ms: int) -> None:
    world, first, web = restored_after_its_release()
    start_with(world, first)
    world.run_for(after_ms)

    restart(world, "h2")

    refusal(world, "h2", ClaimAddress("db", web.at, 24, 15_000), InUseError)


@pytest.mark.parametrize("is_claimed", [False, True])
def test_a_claim_of_the_peer_in_between_outlives_a_reboot_unlike_a_container(is_claimed: bool) -> None:
    world, first, web = restored_after_its_release()
    if is_claimed:
        leased(answer(world, "h2", ClaimAddress("web", web.at, 24, 5_000)))

    start_with(world, first, 20_000, boot="next")

    assert isinstance(answer_or_refusal(world, "h2", ClaimAddress("db", web.at, 24, 15_000)), Leased) is not is_claimed


def test_of_two_gateways_a_network_gets_the_one_on_its_bridge() -> None:
    world = world_of(checked=False)
    verb = Allocate(gateway_id(world.address_range), None, 15_000, "static", {VIA: "cni"})
    earlier = leased(answer(world, "h2", verb))
    first = start_with(world, None, boot="next")
    world.run_for(20_000)
    later = leased(answer(world, "h2", verb))
    start_with(world, first)
    world.run_for(20_000)

    answer(world, "h2", LookAround(needs={later.at: OWN}))

    assert leased(answer(world, "h2", verb)).at == later.at != earlier.at


def test_a_late_replica_from_before_a_reboot_brings_no_released_claim_back() -> None:
    world = world_of(copies=3, checked=False)
    leased(answer(world, "h2", Allocate("web", None, 5_000, "static")))
    first = start_with(world, None)
    world.run_for(20_000)
    allocate(world, "h2", ["later"])
    world.run_for(3_000)
    world.crash("h4")
    start_with(world, first, boot="next")
    world.run_for(30_000)
    answer(world, "h2", Release("web"))

    world.restart("h4")
    world.run_for(40_000)

    assert not leases_on(world, "h2")


def test_the_search_for_lost_leases_goes_on_after_the_lost_directory_has_run_elsewhere() -> None:
    world = world_of(copies=1, checked=False)
    allocate(world, "h2", ["web"])
    world.run_for(5_000)
    (replica_host,) = copies_of(world, "h2")
    world.crash(replica_host)
    first = start_with(world, None)
    world.run_for(20_000)
    other = world.add_host("h9", "observer", ["h1", "h3"])
    other.settings = replace(other.settings, peer=first.peer)
    world.went_back(other, first.stored, "the disk is in another machine")
    world.restart("h9")
    world.run_for(15_000)
    world.crash("h9")

    world.restart(replica_host)
    world.run_for(60_000)

    assert leases_on(world, "h2") == {"web"}


@pytest.mark.parametrize("hosts", [3, 4], ids=["as the only one", "beside that on h3"])
def test_the_replica_on_a_leaving_member_stays_current(hosts: int) -> None:
    world = world_of(hosts, copies=hosts - 1, checked=False)
    allocate(world, "h2", ["web"])
    world.run_for(3_000)
    world.crash(f"h{hosts}")  # the leave waits for it
    refusal(world, "h1", Leave(3_000, drop_leases=True), RequestTimeoutError, "keeps trying")
    world.run_for(20_000)
    answer(world, "h2", Release("web"))
    allocate(world, "h2", ["db"])
    if world.hosts["h3"].up:
        world.crash("h3")

    start_with(world, None)
    world.run_for(20_000)

    assert leases_on(world, "h2") == {"db"}


def test_no_user_gets_an_address_while_the_only_other_member_is_leaving_and_away() -> None:
    world = world_of(hosts=2, checked=False)
    members, leaver = world.hosts["h1"].peer.state.members, world.hosts["h2"].settings.peer
    submit(world, "h2", Leave(3_000))
    until(world, lambda: members.standing(leaver) is Standing.LEAVING, 3_000, 1)
    world.crash("h2")
    world.run_for(20_000)

    refusal(world, "h1", Allocate("user:ann", None, 5_000), NotReadyError, "h2 cannot be reached")
