"""Each host's leases are known on other hosts, and outlive their host."""

from dataclasses import replace

import pytest
from support.verbs import answer, refusal, restart, submit
from support.worlds import SOON_MS, allocate, copies_of, leases_on, world_of

from ringipam.api.cluster import RemovePeers
from ringipam.api.host import Farewell
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, LeaseList, Leases, Release
from ringipam.api.request import Verb
from ringipam.api.views import ShowStatus
from ringipam.core.peer import Peer
from ringipam.core.rng import Rng
from ringipam.core.wire.leases import CopyLeases
from ringipam.core.wire.links import Envelope
from ringipam.errors import NotFoundError, RequestError
from sim.assembly import World


def copied_leases(world: World) -> list[str]:
    """Records the ids of all leases that are copied from now on."""
    sent: list[str] = []

    def note(source: str, target: str, message: object, at: int, arrival: int | None) -> None:
        if isinstance(message, Envelope) and isinstance(message.body, CopyLeases):
            sent.extend([*(lease.id for lease in message.body.leases), *message.body.ended])

    world.network.on_send = note
    return sent


def test_two_other_hosts_know_each_lease_within_two_seconds() -> None:
    world = world_of()

    allocate(world, "h2", ["a", "b"])
    world.run_for(SOON_MS)

    assert list(copies_of(world, "h2").values()) == [{"a", "b"}] * 2
    status = answer(world, "h2", ShowStatus())
    assert isinstance(status, dict)
    assert status["copies"]["wanted"] == 2
    assert sorted(status["copies"]["hosts"]) == list(copies_of(world, "h2"))


def test_a_container_that_ends_within_a_second_is_never_copied() -> None:
    world = world_of()
    sent = copied_leases(world)

    allocate(world, "h2", ["short"])
    answer(world, "h2", Release("short"))
    world.run_for(SOON_MS)
    allocate(world, "h2", ["long"])
    world.run_for(SOON_MS)

    assert sent == ["long", "long"]


@pytest.mark.parametrize("kind", ["claimed", "claimed later", "block"])
def test_s27_a_claimed_address_or_a_block_outlives_a_disk_that_is_lost_right_after_the_answer(kind: str) -> None:
    world = world_of()
    [first] = allocate(world, "h2", ["printer" if kind == "claimed later" else "other"])
    world.run_for(SOON_MS)
    if kind == "block":
        asked: Verb = AllocateBlock("printer", 30, None, 5_000)
    else:
        asked = ClaimAddress("printer", first.at + (kind == "claimed"), 24, 5_000)

    reply = answer(world, "h2", asked)
    world.run_for(100)
    world.crash("h2")
    world.run_for(1_000)

    assert isinstance(reply, Leased)
    listed = answer(world, "h1", Leases("printer", cluster=True))
    assert isinstance(listed, LeaseList)
    assert listed.leases == (reply.lease,)


def test_s27_a_replica_learns_at_once_that_an_address_has_changed_hands() -> None:
    world = world_of()
    [first] = allocate(world, "h2", ["first"])
    world.run_for(SOON_MS)

    answer(world, "h2", Release("first"))
    answer(world, "h2", ClaimAddress("second", first.at, 24, 5_000, class_="container"))
    world.run_for(100)

    assert list(copies_of(world, "h2").values()) == [{"second"}] * 2


def test_an_ended_lease_disappears_from_the_copies() -> None:
    world = world_of()
    allocate(world, "h2", ["a", "b"])
    world.run_for(SOON_MS)

    answer(world, "h2", Release("a"))
    world.run_for(SOON_MS)

    assert list(copies_of(world, "h2").values()) == [{"b"}] * 2


def test_another_host_gets_a_copy_when_one_is_gone_and_drops_it_when_that_is_back() -> None:
    world = world_of()
    allocate(world, "h2", ["a"])
    world.run_for(SOON_MS)
    gone, stays = copies_of(world, "h2")

    world.crash(gone)
    world.run_for(15_000)
    others = {"h1", "h3", "h4"} - {gone}
    world.hosts[gone].disk.durable.replicas.clear()  # it is down, so only the others are looked at
    assert set(copies_of(world, "h2")) == others

    world.restart(gone)
    world.run_for(10_000)
    assert len(copies_of(world, "h2")) == 2
    assert stays in copies_of(world, "h2")


def test_after_a_cut_only_the_differences_are_sent() -> None:
    world = world_of(hosts=2, copies=1)
    allocate(world, "h2", [f"c{number}" for number in range(50)])
    world.run_for(SOON_MS)
    world.cut("h1", "h2")
    world.run_for(15_000)
    allocate(world, "h2", ["new"])
    answer(world, "h2", Release("c7"))
    ended = [lease.lease for lease in world.hosts["h1"].disk.durable.copies.values() if lease.id == "c7"]

    world.run_for(SOON_MS)  # changes of the last second are sent by the comparison and by the next batch

    sent = copied_leases(world)
    world.mend("h1", "h2")
    world.run_for(15_000)

    assert sorted(sent) == sorted(["new", *ended])
    assert copies_of(world, "h2")["h1"] == leases_on(world, "h2")


@pytest.mark.long
def test_more_leases_than_one_message_holds_are_all_copied() -> None:
    world = world_of(hosts=3, address_range="10.0.0.0/16", checked=False)
    world.hosts["h2"].settings = replace(world.hosts["h2"].settings, copies=0)
    restart(world, "h2", run_ms=3_000)
    for number in range(9_000):
        submit(world, "h2", Allocate(f"c{number}", None, 20_000))
    world.run_for(10_000)
    assert len(leases_on(world, "h2")) == 9_000

    world.hosts["h2"].settings = replace(world.hosts["h2"].settings, copies=2)
    restart(world, "h2", run_ms=10_000)

    assert [len(found) for found in copies_of(world, "h2").values()] == [9_000, 9_000]


def test_the_leases_of_a_host_that_is_down_are_listed_with_their_age() -> None:
    world = world_of()
    allocate(world, "h2", ["a", "b"])
    world.run_for(SOON_MS)
    world.crash("h2")

    for wait_ms in (0, 20_000):  # it is first thought to be alive, then known to be down
        world.run_for(wait_ms)
        listed = answer(world, "h3", Leases(cluster=True))
        assert isinstance(listed, LeaseList)
        assert {"a", "b", "first"} <= {lease.id for lease in listed.leases}
        assert listed.unreachable == ()
        [(host, age_s)] = listed.copied
        assert host == "h2"
        assert wait_ms // 1_000 <= age_s <= wait_ms // 1_000 + 12


def test_a_host_is_missing_in_the_list_if_nobody_has_a_copy_of_its_leases() -> None:
    world = world_of(copies=0)
    allocate(world, "h2", ["a"])
    world.crash("h2")

    listed = answer(world, "h3", Leases(cluster=True))

    assert isinstance(listed, LeaseList)
    assert (listed.unreachable, listed.copied) == (("h2",), ())


def test_a_removal_says_what_is_known_of_the_host_and_ends_its_copies() -> None:
    world = world_of()
    allocate(world, "h2", ["a", "b"])
    world.run_for(SOON_MS)
    peer = world.hosts["h2"].settings.peer
    world.orders.kill(world.hosts["h2"])
    world.run_for(12_000)

    plan = answer(world, "h3", RemovePeers((peer,), 5_000, dry_run=True))
    assert isinstance(plan, dict)
    [known] = plan["hosts"]
    assert (known["peer"], known["leases"]) == (peer, 2)
    assert 10 <= known["last_heard_s"] <= 20
    error = refusal(world, "h3", RemovePeers((peer,), 5_000), RequestError)
    assert "the containers there lose about 2 addresses" in str(error)

    answer(world, "h3", RemovePeers((peer,), 5_000, off=True))
    world.run_for(5_000)
    assert copies_of(world, "h2") == {}


@pytest.mark.long
@pytest.mark.parametrize("seed", range(12))
def test_after_any_history_the_copies_are_equal_to_the_leases(seed: int) -> None:
    rng = Rng(seed)
    world = world_of(hosts=3, address_range="10.0.0.0/22", checked=False)
    for number in range(300):
        host = f"h{rng.between(1, 3)}"
        drawn = rng.below(100)
        if drawn < 55:
            if world.hosts[host].up:
                submit(world, host, Allocate(f"c{number}", None, 5_000))
        elif drawn < 90:
            held = sorted(leases_on(world, host))
            holder = rng.pick(held) if held else ""
            if holder and world.hosts[host].up:
                submit(world, host, Release(holder), may_fail=NotFoundError)
        elif drawn < 93:
            world.crash(host)
            world.loop.after(rng.between(1, 3_000), world.restart, host)
        elif drawn < 96:
            world.cut("h1", "h2")
            world.loop.after(rng.between(1, 12_000), world.mend, "h1", "h2")
        world.run_for(rng.pick((1, 5, 50, 500)))
    world.heal()
    world.run_for(15_000)

    for host in world.hosts:
        assert list(copies_of(world, host).values()) == [leases_on(world, host)] * 2, host


def test_a_lease_that_ends_just_after_it_was_copied_disappears_from_the_copy() -> None:
    world = world_of(hosts=2, copies=1, checked=False)
    world.crash("h1")
    world.run_for(8_000)
    world.restart("h1")

    for number in range(60):  # one of them is copied when h2 compares what h1 has
        submit(world, "h2", Allocate(f"c{number}", None, 5_000))
        world.run_for(50)
        submit(world, "h2", Release(f"c{number}"))
    world.run_for(SOON_MS)

    assert copies_of(world, "h2")["h1"] == leases_on(world, "h2")


def test_a_host_that_may_send_no_copies_sleeps_until_it_may() -> None:
    """Otherwise its daemon would use a whole processor while it is cut off."""
    world = world_of()
    allocate(world, "h1", ["c1"])
    for other in world.hosts.keys() - {"h1"}:
        world.cut("h1", other)
    peer = world.hosts["h1"].peer
    assert isinstance(peer, Peer)

    late = 0
    for _ in range(8_000):
        world.run_for(1)
        late = late + 1 if peer.deadline <= world.loop.now else 0
        assert late < 5


def test_status_counts_the_copies_that_were_stored_and_not_those_that_were_sent() -> None:
    world = world_of(2, checked=False)

    def copies() -> object:
        status = answer(world, "h1", ShowStatus())
        assert isinstance(status, dict)
        return status["copies"]

    assert copies() == {"wanted": 2, "hosts": ["h2"]}
    world.network.unsaid = frozenset({CopyLeases})
    allocate(world, "h1", ["lost"])
    world.run_for(4_000)

    for _ in range(60):
        assert copies() == {"wanted": 2, "hosts": []}
        world.run_for(700)


def test_a_host_that_stops_copies_its_latest_leases_first() -> None:
    world = world_of()
    allocate(world, "h2", ["latest"])

    answer(world, "h2", Farewell())
    world.run_for(100)

    assert list(copies_of(world, "h2").values()) == [{"latest"}] * 2


def test_a_host_that_stops_right_after_its_start_compares_and_copies_first() -> None:
    """The first messages after a start only compare the replica."""
    world = world_of()
    restart(world, "h2")
    allocate(world, "h2", ["latest"])

    answer(world, "h2", Farewell())
    world.crash("h2")

    assert list(copies_of(world, "h2").values()) == [{"latest"}] * 2


def test_a_host_that_stops_does_not_wait_for_the_answer_to_a_lost_copy() -> None:
    world = world_of()
    world.run_for(SOON_MS)
    for _ in range(2):
        world.network.drop_next(CopyLeases)
    allocate(world, "h2", ["latest"])
    world.run_for(1_000)

    submit(world, "h2", Farewell())
    world.run_for(200)

    assert list(copies_of(world, "h2").values()) == [{"latest"}] * 2
