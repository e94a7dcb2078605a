"""Each host's leases are known on other hosts, and outlive their host (W21)."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC, datetime
from ipaddress import IPv4Address, IPv4Network

import pytest
from solo import Solo

from ringipam.api.cluster import Prime, Rejoin, RemovePeers
from ringipam.api.host import Farewell
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, LeaseList, Leases, Release
from ringipam.api.request import Answer, Verb
from ringipam.api.views import ShowConflicts, ShowStatus
from ringipam.core.leases.replication import COPY_INTERVAL_MS
from ringipam.core.peer import Peer
from ringipam.core.rng import Rng
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.gossip import Members, Rumour
from ringipam.core.wire.leases import CopyLeases
from ringipam.core.wire.links import Envelope
from ringipam.core.wire.members import Health, Member
from ringipam.errors import RequestTimeoutError
from ringipam.model.config import parse_init
from ringipam.model.lease import Lease
from sim.cluster import World

SOON_MS = COPY_INTERVAL_MS + 600


def world_of(hosts: int = 4, copies: int = 2, address_range: str = "10.0.0.0/24", *, checked: bool = True) -> World:
    """Hosts that have formed a ring and know each other."""
    world = World(hosts=hosts, copies=copies, address_range=address_range, init=f"consensus={hosts}", checked=checked)
    assert answer(world, "h1", Allocate("first", None, 5_000))
    world.run_for(4_000)
    return world


def answer(world: World, host: str, verb: Verb) -> Answer:
    request = world.ask(host, verb)
    world.run_until(lambda: not request.open, 20_000)
    return request.answer


def allocate(world: World, host: str, holders: Iterable[str]) -> list[Lease]:
    found = [answer(world, host, Allocate(holder, None, 5_000)) for holder in holders]
    assert all(isinstance(one, Leased) for one in found), found
    return [one.lease for one in found if isinstance(one, Leased)]


def copies_of(world: World, host: str) -> dict[str, set[str]]:
    """The ids whose leases each other host has a copy of."""
    peer = world.hosts[host].settings.peer
    found: dict[str, set[str]] = {}
    for other in world.hosts.values():
        if peer in other.disk.durable.replicas:
            copies = other.disk.durable.copies.items()
            found[other.name] = {lease.id for (owner, _), lease in copies if owner == peer}
    return found


def copied_leases(world: World) -> list[str]:
    """Records the ids of all leases that are copied from now on."""
    sent: list[str] = []

    def note(source: str, target: str, message: object, at: int, arrival: int | None) -> None:
        if isinstance(message, Envelope) and isinstance(message.body, CopyLeases):
            sent.extend([*(lease.id for lease in message.body.leases), *message.body.ended])

    world.network.on_send = note
    return sent


def lease_of(holder: str, address: str) -> Lease:
    subnet = IPv4Network("10.0.0.0/28")
    return Lease("L1", holder, IPv4Address(address), 28, subnet, "container", "me", datetime(2026, 1, 1, tzinfo=UTC))


def leases_on(world: World, host: str) -> set[str]:
    return {lease.id for lease in world.hosts[host].disk.durable.leases.values()}


def test_two_other_hosts_know_each_lease_within_two_seconds() -> None:
    world = world_of()

    allocate(world, "h2", ["a", "b"])
    world.run_for(SOON_MS)

    assert list(copies_of(world, "h2").values()) == [{"a", "b"}] * 2
    status = answer(world, "h2", ShowStatus())
    assert isinstance(status, dict)
    assert status["copies"] == {"wanted": 2, "hosts": list(copies_of(world, "h2"))}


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

    told = answer(world, "h2", asked)
    world.run_for(100)
    world.crash("h2")
    world.run_for(1_000)

    assert isinstance(told, Leased)
    listed = answer(world, "h1", Leases("printer", cluster=True))
    assert isinstance(listed, LeaseList)
    assert listed.leases == (told.lease,)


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


def test_more_leases_than_one_message_holds_are_all_copied() -> None:
    world = world_of(hosts=3, address_range="10.0.0.0/16", checked=False)
    world.hosts["h2"].settings = replace(world.hosts["h2"].settings, copies=0)
    world.crash("h2")
    world.restart("h2")
    world.run_for(3_000)
    for number in range(9_000):
        world.ask("h2", Allocate(f"c{number}", None, 20_000))
    world.run_for(10_000)
    assert len(leases_on(world, "h2")) == 9_000

    world.hosts["h2"].settings = replace(world.hosts["h2"].settings, copies=2)
    world.crash("h2")
    world.restart("h2")
    world.run_for(10_000)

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
    refusal = answer(world, "h3", RemovePeers((peer,), 5_000))
    assert "lose their addresses, about 2" in str(refusal)

    assert isinstance(answer(world, "h3", RemovePeers((peer,), 5_000, off=True)), dict)
    world.run_for(5_000)
    assert copies_of(world, "h2") == {}


@pytest.mark.parametrize("seed", range(12))
def test_after_any_history_the_copies_are_equal_to_the_leases(seed: int) -> None:
    rng = Rng(seed)
    world = world_of(hosts=3, address_range="10.0.0.0/22", checked=False)
    for number in range(300):
        host = f"h{rng.between(1, 3)}"
        drawn = rng.below(100)
        if drawn < 55:
            world.ask(host, Allocate(f"c{number}", None, 5_000))
        elif drawn < 90:
            held = sorted(leases_on(world, host))
            if held:
                world.ask(host, Release(rng.pick(held)))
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
        world.ask("h2", Allocate(f"c{number}", None, 5_000))
        world.run_for(50)
        world.ask("h2", Release(f"c{number}"))
    world.run_for(SOON_MS)

    assert copies_of(world, "h2")["h1"] == leases_on(world, "h2")


# ── a host whose disk is lost or old ──────────────────────────────────────────────────────────────


def filled(world: World, *hosts: str) -> None:
    """Allocate on these hosts until the range is full."""
    for host in hosts:
        for number in range(300):
            if not isinstance(answer(world, host, Allocate(f"{host}-{number}", None, 3_000)), Leased):
                break


def test_a_host_with_an_empty_disk_has_its_leases_again_and_nobody_else_gets_them() -> None:
    world = world_of()
    before = {lease.address: lease.id for lease in allocate(world, "h2", [f"c{number}" for number in range(20)])}
    world.run_for(SOON_MS)
    host = world.hosts["h2"]

    world.crash("h2")
    world.lose_disk(host, parse_init("observer", host.settings.dial))
    world.restart("h2")
    filled(world, "h1", "h3", "h4")

    assert {lease.address: lease.id for lease in host.disk.durable.leases.values()} == before
    again = allocate(world, "h2", ["c7"])
    assert before[again[0].address] == "c7"
    conflicts = answer(world, "h2", ShowConflicts())
    assert conflicts == {"conflicts": []}


def test_a_host_with_an_empty_disk_gives_a_container_its_old_address_even_if_it_asks_at_once() -> None:
    world = world_of()
    [before] = allocate(world, "h2", ["c1"])
    world.run_for(SOON_MS)
    host = world.hosts["h2"]

    world.crash("h2")
    world.lose_disk(host, parse_init("observer", host.settings.dial))
    world.restart("h2")
    [again] = allocate(world, "h2", ["c1"])

    assert again == before


def test_each_container_owns_its_address_again_once_the_former_peer_is_removed() -> None:
    world = world_of()
    before = allocate(world, "h2", [f"c{number}" for number in range(20)])
    world.run_for(SOON_MS)
    host, former = world.hosts["h2"], world.hosts["h2"].settings.peer
    world.crash("h2")
    world.lose_disk(host, parse_init("observer", host.settings.dial))
    world.restart("h2")
    world.run_for(8_000)

    assert isinstance(answer(world, "h3", RemovePeers((former,), 10_000, off=True)), dict)

    assert allocate(world, "h2", [f"c{number}" for number in range(20)]) == before
    world.run_for(1_000)
    assert host.peer is not None
    assert all(any(lease.at in owned for owned in host.peer.possessed()) for lease in before)


def test_a_lease_of_a_former_peer_is_not_confirmed_while_that_peer_is_running() -> None:
    """Two hosts were launched with one name on one machine. The first was down for a while."""
    former = "me.00000000ffff"
    solo = Solo("10.0.0.0/28", init="observer")
    solo.link(former, cluster="thering")
    solo.receive(former, Rumour(1, (Segment(*solo.settings.ranges[0].range, Claim(0, 1, former, former)),), ()))
    lease = lease_of("c1", "10.0.0.3")
    solo.stored.meta["former"] = former
    solo.stored.leases[lease.lease] = lease
    solo.restart()
    solo.wait(10_000)
    assert isinstance(solo.answer(Allocate("c1", None, 5_000)), Leased)

    solo.link(former)
    solo.receive(former, Members((Member(former, "", 9, Health.ALIVE, ()),), ()))

    request = solo.ask(Allocate("c1", None, 1_000))
    solo.wait(1_000)
    assert isinstance(solo.answers[request], RequestTimeoutError)


def test_a_host_with_an_old_disk_has_its_leases_again_and_nobody_else_gets_them() -> None:
    world = world_of()
    host = world.hosts["h2"]
    allocate(world, "h2", ["ended", "old"])
    world.run_for(SOON_MS)
    earlier = host.disk.read()
    answer(world, "h2", Release("ended"))
    before = {lease.address: lease.id for lease in allocate(world, "h2", [f"c{number}" for number in range(20)])}
    world.run_for(SOON_MS)

    world.crash("h2")
    world.went_back(host, earlier, "its disk was put back")
    world.restart("h2")
    filled(world, "h1", "h3", "h4")
    world.run_for(5_000)  # members answer only when the link of its former process has ended

    now = {lease.address: lease.id for lease in host.disk.durable.leases.values()}
    assert now.items() >= before.items()
    assert set(now.values()) == {*before.values(), "old"}
    assert not host.fenced
    assert answer(world, "h2", ShowConflicts()) == {"conflicts": []}
    [again] = allocate(world, "h2", ["c7"])
    assert before[again.address] == "c7"


def test_what_a_host_issued_on_an_old_disk_is_not_forgotten_when_the_loss_becomes_known() -> None:
    """Seed 50033: a container's lease was dropped, as a user has the same address."""
    world = world_of(checked=False)
    host, others = world.hosts["h2"], ("h1", "h3", "h4")
    earlier = host.disk.read()
    users = answer(world, "h2", Allocate("user:eve", None, 5_000))
    assert isinstance(users, Leased)
    world.run_for(SOON_MS)
    world.crash("h2")
    world.went_back(host, earlier, "its disk was put back")
    for other in others:
        world.cut("h2", other)
    world.restart("h2")
    world.run_for(5_000)
    [container] = allocate(world, "h2", ["c1"])
    assert container.address == users.lease.address, "nobody could tell the host that it had lost data"

    for other in others:
        world.mend("h2", other)
    world.run_for(20_000)

    assert "c1" in leases_on(world, "h2")
    assert "user:eve" in str(answer(world, "h2", ShowConflicts()))


def test_a_host_with_an_old_disk_does_not_change_the_copies_of_its_newer_leases() -> None:
    world = world_of()
    host = world.hosts["h2"]
    earlier = host.disk.read()
    allocate(world, "h2", ["newer"])
    world.run_for(SOON_MS)

    world.crash("h2")
    world.went_back(host, earlier, "its disk was put back")
    host.settings = replace(host.settings, boot_id="the next boot")  # so it stays fenced
    world.restart("h2")
    world.run_for(10_000)

    assert host.fenced
    assert list(copies_of(world, "h2").values()) == [{"newer"}] * 2


def test_an_address_that_was_granted_to_another_host_in_the_last_second_is_not_taken_back() -> None:
    """Seed 3000166: the replica still had the lease."""
    world = world_of()
    [lease] = allocate(world, "h2", ["c1"])
    world.run_for(SOON_MS)
    host = world.hosts["h2"]

    answer(world, "h2", Release("c1"))
    claim = ClaimAddress("other", lease.at, 24, 5_000)
    assert isinstance(answer(world, "h3", claim), Leased)
    world.crash("h2")
    assert "c1" in next(iter(copies_of(world, "h2").values()))
    world.lose_disk(host, parse_init("observer", host.settings.dial))
    world.restart("h2")
    world.run_for(8_000)

    assert leases_on(world, "h2") == set()


def test_an_address_that_a_stale_copy_returned_after_a_partition_is_listed_as_a_conflict_on_both_hosts() -> None:
    """Nothing prevents this case (safety.md, "What cannot be prevented")."""
    world = world_of(checked=False)
    [lease] = allocate(world, "h2", ["c1"])
    world.run_for(SOON_MS)
    holders = list(copies_of(world, "h2"))
    [other] = {"h1", "h3", "h4"}.difference(holders)
    for holder in holders:
        world.cut("h2", holder)
        world.cut(other, holder)
    world.run_for(12_000)
    answer(world, "h2", Release("c1"))
    assert isinstance(answer(world, other, ClaimAddress("new", lease.at, 24, 9_000)), Leased)

    host = world.hosts["h2"]
    world.crash("h2")
    world.lose_disk(host, parse_init("observer", host.settings.dial))
    world.cut("h2", other)
    for holder in holders:
        world.mend("h2", holder)
    world.restart("h2")
    world.run_for(10_000)
    assert allocate(world, "h2", ["c1"]) == [lease]
    world.network.mend_all()
    world.run_for(15_000)

    for name in ("h2", other):
        listed = answer(world, name, ShowConflicts())
        assert isinstance(listed, dict)
        assert [conflict["first"] for conflict in listed["conflicts"]] == [str(lease.address)]


def test_leases_of_another_machine_or_an_earlier_boot_are_not_restored() -> None:
    world = world_of()
    allocate(world, "h2", ["a"])
    world.run_for(SOON_MS)
    host = world.hosts["h2"]

    world.crash("h2")
    world.lose_disk(host, parse_init("observer", host.settings.dial))
    host.settings = replace(host.settings, boot_id="the next boot")
    world.restart("h2")
    [other] = allocate(world, "h2", ["a"])

    assert other.lease not in {lease.lease for lease in world.hosts["h1"].disk.durable.copies.values()}
    assert leases_on(world, "h2") == {"a"}


def test_a_host_that_was_removed_by_mistake_owns_its_addresses_again_once_it_has_rejoined() -> None:
    world = world_of(checked=False)  # the checkers expect an operator to resolve the conflicts
    before = allocate(world, "h2", [f"c{number}" for number in range(10)])
    others, peer = ("h1", "h3", "h4"), world.hosts["h2"].settings.peer
    for other in others:
        world.cut("h2", other)
    world.run_for(12_000)
    assert isinstance(answer(world, "h3", RemovePeers((peer,), 10_000, off=True)), dict)
    for other in others:
        world.mend("h2", other)
    world.run_for(12_000)
    assert world.hosts["h2"].fenced

    assert isinstance(answer(world, "h2", Rejoin()), dict)
    world.run_for(15_000)

    assert allocate(world, "h2", [f"c{number}" for number in range(10)]) == before
    assert [answer(world, host, ShowConflicts()) for host in world.hosts] == [{"conflicts": []}] * 4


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
    world.crash("h2")
    world.restart("h2")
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

    world.ask("h2", Farewell())
    world.run_for(200)

    assert list(copies_of(world, "h2").values()) == [{"latest"}] * 2


def test_a_host_that_forms_a_ring_alone_asks_nobody_for_lost_leases() -> None:
    world = World(hosts=1, copies=2, init="consensus=1", checked=False)
    host, held = world.hosts["h1"], []
    world.ask("h1", Prime(20_000))

    def has_ring() -> bool:
        if host.peer is not None and host.peer.cluster:
            held.append(host.peer.state.history.on_hold)
        return bool(held)

    assert world.run_until(has_ring, 20_000)
    assert not held[0], "`prime` returns while /readyz says that the disk was lost"
