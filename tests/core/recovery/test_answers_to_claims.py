"""A claim is answered once a replica has it, and a host that is cut off waits for that only once (S45)."""

import pytest
from support.solo import ip
from support.verbs import answer, cut_off, refused, restart, submit, until
from support.worlds import copies_of, with_old_host, world_of

from ringipam.api.cluster import RemovePeers
from ringipam.api.leases import Allocate, AllocateAll, AllocateBlock, ClaimAddress, Release
from ringipam.api.request import Verb
from ringipam.core.recovery import replication
from ringipam.core.recovery.answers import COPY_WAIT_MS
from ringipam.core.wire.leases import CopyLeases
from ringipam.errors import NotReadyError
from ringipam.model.lease import CONTAINER, STATIC, VIA
from sim.assembly import World

AT_ONCE_MS = 100


def static(holder: str, timeout_ms: int = 5_000) -> Allocate:
    """Like a claim, but its address needs no grant."""
    return Allocate(holder, None, timeout_ms, STATIC)


def waited_ms(world: World, host: str, verb: Verb) -> int:
    began_ms = world.loop.now
    answer(world, host, verb)
    return world.loop.now - began_ms


def copied(world: World, host: str) -> set[str]:
    return set().union(*copies_of(world, host).values())


@pytest.mark.parametrize(
    "verb",
    [
        ClaimAddress("printer", ip("10.0.0.50"), 24, 5_000),
        static("printer"),
        AllocateBlock("printer", 29, None, 5_000),
        AllocateAll((Allocate("web", None, 5_000), static("printer")), 5_000),
    ],
    ids=["claim", "static", "block", "together"],
)
def test_a_claim_outlives_a_host_that_dies_right_after_the_answer(verb: Verb) -> None:
    world = world_of(3)
    answer(world, "h3", verb)
    assert "printer" in copied(world, "h3")
    world.orders.kill(world.hosts["h3"])

    done = answer(world, "h1", RemovePeers(("h3",), 20_000, off=True), 21_000)

    assert [lease["id"] for lease in done["adopted"]] == ["printer"]


def test_a_host_that_has_just_been_cut_off_waits_one_second_once() -> None:
    world = world_of(5)
    cut_off(world, "h1")

    assert COPY_WAIT_MS <= waited_ms(world, "h1", static("printer")) < COPY_WAIT_MS + AT_ONCE_MS
    for number in range(15):  # meanwhile, other hosts are tried as replica hosts
        until(world, lambda: world.hosts["h1"].peer.possessed(), 3_000)  # the loss of all links puts it on hold (S12)
        assert waited_ms(world, "h1", static(f"scanner{number}")) < AT_ONCE_MS
        world.run_for(1_000)

    world.network.mend_all()
    until(world, lambda: "scanner14" in copied(world, "h1"), 60_000)
    world.run_for(AT_ONCE_MS)
    answer(world, "h1", static("plotter"))
    assert "plotter" in copied(world, "h1")


def test_claims_with_short_time_outs_share_that_second_and_succeed() -> None:
    world = world_of(3)
    cut_off(world, "h1")

    waits = [waited_ms(world, "h1", static(f"printer{number}", 400)) for number in range(5)]

    assert max(waits) < 400 + AT_ONCE_MS
    assert COPY_WAIT_MS <= sum(waits) < COPY_WAIT_MS + AT_ONCE_MS


def test_one_silent_replica_host_delays_nothing() -> None:
    world = world_of(3)
    cut_off(world, "h2")

    assert waited_ms(world, "h1", static("printer")) < AT_ONCE_MS
    assert "printer" in copies_of(world, "h1")["h3"]


@pytest.mark.parametrize(
    ("copies", "verb"),
    [(2, Allocate("web", None, 5_000)), (2, Allocate("web", None, 5_000, STATIC, {VIA: "cni"})), (0, static("web"))],
    ids=["container", "of a runtime", "without copies"],
)
def test_a_lease_that_no_removal_would_adopt_waits_for_nobody(copies: int, verb: Verb) -> None:
    world = world_of(3, copies)
    cut_off(world, "h1")

    assert waited_ms(world, "h1", verb) < AT_ONCE_MS


def test_a_repeated_claim_waits_only_until_its_lease_is_copied() -> None:
    world = world_of(3)
    for other in "h2", "h3":
        world.network.slow("h1", other, 300)
    submit(world, "h1", static("printer"))
    world.run_for(50)

    assert not answer(world, "h1", static("printer")).new
    assert "printer" in copied(world, "h1")
    cut_off(world, "h1")
    assert waited_ms(world, "h1", static("printer")) < AT_ONCE_MS


def test_a_lease_that_is_released_while_its_answer_waits_is_not_told() -> None:
    world = world_of(3)
    cut_off(world, "h1")
    claim = submit(world, "h1", static("printer"), may_fail=NotReadyError)

    answer(world, "h1", Release("printer"))

    until(world, lambda: not claim.open, 2_000)
    refused(claim.answer, NotReadyError, "was released meanwhile")


def test_the_claim_of_a_containers_address_waits_for_the_copy_of_its_new_class() -> None:
    world = world_of(3)
    lease = answer(world, "h1", Allocate("db", None, 5_000)).lease
    world.run_for(2_000)
    assert lease.class_ == CONTAINER

    answer(world, "h1", ClaimAddress("db", lease.at, 24, 5_000))

    key = world.hosts["h1"].settings.peer, lease.lease
    assert STATIC in {world.hosts[name].disk.durable.copies[key].class_ for name in ("h2", "h3")}


def test_a_claim_overtakes_the_leases_that_replicas_still_lack(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replication, "BATCH_MAX", 1)
    world = world_of(2)
    world.network.slow("h1", "h2", 200)
    for number in range(20):
        answer(world, "h1", Allocate(f"web{number}", None, 5_000))

    answer(world, "h1", static("printer"))

    assert "printer" in copied(world, "h1")
    assert "web19" not in copied(world, "h1")


def test_the_first_claim_after_a_start_is_copied() -> None:
    world = world_of(3)
    restart(world, "h1")

    answer(world, "h1", static("printer"))

    assert "printer" in copied(world, "h1")


def test_a_lost_copy_is_sent_again_within_the_second() -> None:
    world = world_of(2)
    world.network.drop_next(CopyLeases)

    answer(world, "h1", static("printer"))

    assert "printer" in copied(world, "h1")


@pytest.mark.long
def test_a_host_of_the_release_before_counts_as_a_replica_host() -> None:
    world = with_old_host(copies=2)
    world.run_for(5_000)
    world.crash("h1")

    assert waited_ms(world, "h2", static("printer")) < AT_ONCE_MS
    assert "printer" in copies_of(world, "h2")["h3"]
