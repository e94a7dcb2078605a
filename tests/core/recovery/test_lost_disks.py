"""A host whose disk is lost or old gets its leases back from their replicas (S27)."""

from dataclasses import replace

import pytest
from support.lost_disks import OTHERS, user_forgotten
from support.solo import Solo, granted, request
from support.verbs import answer, lose_disk, restart, submit, until
from support.worlds import SOON_MS, allocate, copies_of, filled, lease_of, leases_on, world_of

from ringipam.api.cluster import Prime, Rejoin, RemovePeers
from ringipam.api.leases import Allocate, ClaimAddress, Leased, Release
from ringipam.api.views import ShowConflicts
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.gossip import Members, Ranges, Rumour
from ringipam.core.wire.leases import FindReplicas
from ringipam.core.wire.members import Health, Member
from ringipam.errors import RequestTimeoutError
from ringipam.model.forming import parse_init
from sim.assembly import World


def test_a_host_with_an_empty_disk_has_its_leases_again_and_nobody_else_gets_them() -> None:
    world = world_of()
    before = {lease.address: lease.id for lease in allocate(world, "h2", [f"c{number}" for number in range(20)])}
    world.run_for(SOON_MS)
    host = world.hosts["h2"]

    lose_disk(world, "h2")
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

    lose_disk(world, "h2")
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

    answer(world, "h3", RemovePeers((former,), 10_000, off=True))

    assert allocate(world, "h2", [f"c{number}" for number in range(20)]) == before
    world.run_for(1_000)
    assert host.peer is not None
    assert all(any(lease.at in owned for owned in host.peer.possessed()) for lease in before)


@pytest.mark.long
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
    world, users = user_forgotten()
    [container] = allocate(world, "h2", ["c1"])
    assert container.address == users.lease.address, "nobody could tell the host that it had lost data"

    for other in OTHERS:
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


def test_an_address_that_was_granted_and_passed_on_is_not_taken_back_either() -> None:
    """Strict seed 363: the ring no longer showed who had granted it first."""
    world = world_of()
    [lease] = allocate(world, "h2", ["c1"])
    world.run_for(SOON_MS)
    host = world.hosts["h2"]

    answer(world, "h2", Release("c1"))
    assert isinstance(answer(world, "h3", ClaimAddress("second", lease.at, 24, 5_000)), Leased)
    world.crash("h2")
    answer(world, "h3", Release("second"))
    assert isinstance(answer(world, "h4", ClaimAddress("third", lease.at, 24, 5_000)), Leased)
    assert "c1" in next(iter(copies_of(world, "h2").values()))
    world.lose_disk(host, parse_init("observer", host.settings.dial))
    world.restart("h2")
    world.run_for(8_000)

    assert leases_on(world, "h2") == set()


def test_an_address_that_a_stale_copy_returned_after_a_partition_is_listed_as_a_conflict_on_both_hosts() -> None:
    """Nothing prevents this case (docs/operations/best-effort.md, "Losses overlap")."""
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
    answer(world, "h3", RemovePeers((peer,), 10_000, off=True))
    for other in others:
        world.mend("h2", other)
    world.run_for(12_000)
    assert world.hosts["h2"].fenced

    answer(world, "h2", Rejoin())
    world.run_for(15_000)

    assert allocate(world, "h2", [f"c{number}" for number in range(10)]) == before
    assert [answer(world, host, ShowConflicts()) for host in world.hosts] == [{"conflicts": []}] * 4


def test_a_host_that_forms_a_ring_alone_asks_nobody_for_lost_leases() -> None:
    world = World(hosts=1, copies=2, init="consensus=1", checked=False)
    host, held = world.hosts["h1"], []
    submit(world, "h1", Prime(20_000))

    def has_ring() -> bool:
        if host.peer is not None and host.peer.cluster:
            held.append(host.peer.state.history.on_hold)
        return bool(held)

    until(world, has_ring, 20_000)
    assert not held[0], "`prime` returns while /readyz says that the host asks for earlier leases"


def test_restored_leases_are_not_shown_as_conflicts_while_the_new_peer_learns_the_ring() -> None:
    world = world_of()
    host = world.hosts["h2"]
    earlier, former = host.disk.read(), host.settings.peer
    allocate(world, "h2", ["c1"])
    world.run_for(2 * SOON_MS)
    world.crash("h2")
    world.went_back(host, earlier, "its disk was put back")
    world.restart("h2")

    until(world, lambda: host.peer and host.settings.peer != former and host.peer.cluster, 20_000)

    assert leases_on(world, "h2") == {"c1"}
    assert not host.peer.complete
    assert answer(world, "h2", ShowConflicts()) == {"conflicts": []}


def test_leases_that_have_outlived_a_reboot_are_restored_although_all_members_have_restarted() -> None:
    world = world_of()
    host = world.hosts["h2"]
    allocate(world, "h2", ["c1"])
    world.run_for(10_000)
    world.crash("h2")
    host.settings = replace(host.settings, boot_id="second")
    world.restart("h2")
    world.run_for(30_000)
    world.crash("h2")
    world.lose_disk(host, parse_init("observer", host.settings.dial))
    for name in OTHERS:
        restart(world, name)

    world.restart("h2")
    world.run_for(30_000)

    assert leases_on(world, "h2") == {"c1"}


def test_a_host_that_recovers_is_told_of_ranges_of_its_former_peer_that_it_has_not_heard_of() -> None:
    """Otherwise it would take them for addresses that were granted away, and drop their leases."""
    former, recovering = "b.00000000000a", "b.00000000000b"
    solo = Solo()
    solo.link(former)
    [given] = granted(solo.receive(former, request(1, solo))).segments
    solo.unlink(former)
    solo.link(recovering)

    answers = solo.receive(recovering, FindReplicas(1))

    assert [one.segments for one in answers if isinstance(one, Ranges)] == [(given,)]
