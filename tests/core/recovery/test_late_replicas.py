"""A host that has lost data also gets the leases of a replica that was out of reach at first (S27)."""

from collections.abc import Mapping
from copy import deepcopy
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.holders import allocate_all, leased
from support.late_replicas import DISKS, assert_kept, lose
from support.verbs import answer, refusal, restart, submit, until
from support.worlds import SOON_MS, allocate, copies_of, lease_of, leases_on, world_of

from ringipam.api.cluster import Leave, Rejoin, RemovePeers
from ringipam.api.leases import Allocate, ClaimAddress, Reconcile, Release
from ringipam.api.request import Verb
from ringipam.core.durable import Replica, Stored
from ringipam.core.recovery.replicas import Replicas
from ringipam.core.wire.members import Introduce
from ringipam.errors import NotReadyError, RequestTimeoutError
from ringipam.model.address import parse_address
from ringipam.model.attachment import ASKED_FOR, BOOT, INTERFACE, NETNS
from ringipam.model.lease import TICKET, VIA, Lease
from ringipam.model.public import NO_LABELS
from sim.assembly import World

pytestmark = pytest.mark.long


def lost_while_parted(
    disk: str, *, copied_early: bool = True, labels: Mapping[str, str] = NO_LABELS, times: int = 1
) -> tuple[World, str, Lease]:
    """h2 has lost data and does not reach h3, which alone knows its latest lease. Also returns its former peer."""
    world = world_of(copies=3, address_range="10.0.0.0/27", checked=False)
    host = world.hosts["h2"]
    former, earlier = host.settings.peer, host.disk.read()
    allocate(world, "h2", ["early"])
    world.run_for(SOON_MS)
    world.network.cut_between(["h1", "h4"], ["h2", "h3"])
    late = leased(answer(world, "h2", Allocate("late", None, 5_000, labels=labels)))
    world.run_for(SOON_MS)
    assert copies_of(world, "h2") == {"h1": {"early"}, "h3": {"early", "late"}, "h4": {"early"}}
    world.crash("h2")
    for name in () if copied_early else ("h1", "h4"):
        world.crash(name)
        world.hosts[name].disk.durable.replicas.clear()
        world.restart(name)
    world.network.mend_all()
    world.network.cut_between(["h3"], ["h1", "h2", "h4"])
    world.run_for(12_000)
    for again in range(times):
        if again:
            world.lost_peers.add(host.settings.peer)
            world.crash("h2")
            host.settings = replace(host.settings, peer=former)
        lose(world, disk, deepcopy(earlier))
    assert leases_on(world, "h2") == ({"early"} if copied_early else set())
    return world, former, late


@DISKS
@pytest.mark.parametrize("remover", ["h1", "h2", "h3"])
def test_a_removal_that_waits_for_the_end_of_a_partition_frees_no_address_of_a_late_replica(
    disk: str, remover: str
) -> None:
    world, former, late = lost_while_parted(disk)
    removal = world.ask(remover, RemovePeers((former,), 30_000, off=True))
    world.run_for(2_000)

    world.network.mend_all()
    world.run_for(65_000)

    assert isinstance(removal.answer, dict)
    assert str(late.address) not in allocate_all(world, "h1", "h2", "h3", "h4")
    assert leased(answer(world, "h2", Allocate("late", None, 5_000))) == late


def test_a_removal_that_runs_out_of_time_says_whom_the_host_still_asks() -> None:
    world, former, _ = lost_while_parted("empty")

    error = refusal(world, "h1", RemovePeers((former,), 5_000, off=True), RequestTimeoutError)

    assert "still asks h3 for the leases that it has lost" in str(error)


@DISKS
def test_the_search_goes_on_after_a_restart_and_if_no_replica_was_found_at_first(disk: str) -> None:
    world, _, _ = lost_while_parted(disk, copied_early=False)
    if disk == "old":
        answer(world, "h2", Rejoin())
        world.run_for(5_000)
    restart(world, "h2", run_ms=3_000)

    world.network.mend_all()
    world.run_for(15_000)

    assert leases_on(world, "h2") == {"early", "late"}


@DISKS
def test_a_late_replica_adds_no_lease_that_was_restored_before_or_has_been_replaced(disk: str) -> None:
    world, _, _ = lost_while_parted(disk)
    answer(world, "h2", Release("early"))
    new = allocate(world, "h2", ["late"])

    world.network.mend_all()
    world.run_for(15_000)

    assert list(world.hosts["h2"].disk.durable.leases.values()) == new


@DISKS
def test_an_older_replica_that_comes_late_brings_back_no_lease_that_has_ended(disk: str) -> None:
    world = world_of(copies=3, checked=False)
    earlier = world.hosts["h2"].disk.read()
    allocate(world, "h2", ["stays", "ends"])
    world.run_for(SOON_MS)
    world.network.cut_between(["h3"], ["h1", "h2", "h4"])
    answer(world, "h2", Release("ends"))
    world.run_for(12_000)
    world.crash("h2")
    lose(world, disk, earlier)

    world.network.mend_all()
    world.run_for(15_000)

    assert leases_on(world, "h2") == {"stays"}


@pytest.mark.parametrize("case", ["another interface", "a claim", "by routes"])
def test_a_late_replica_brings_back_an_address_that_nothing_has_replaced(case: str) -> None:
    """The container has got a second address since, or had its own by routes before a range was added there."""
    labels = {TICKET: "1 boot 3"} if case == "by routes" else {INTERFACE: "eth0"}
    world, former, late = lost_while_parted("empty", labels=labels)
    if case == "another interface":
        leased(answer(world, "h2", Allocate("late", None, 5_000, labels={INTERFACE: "net1"}, same=(INTERFACE,))))
    elif case == "a claim":
        leased(answer(world, "h2", ClaimAddress("late", late.block.start + 30, 27, 5_000)))
    removal = world.ask("h1", RemovePeers((former,), 30_000, off=True))

    world.network.mend_all()
    world.run_for(65_000)

    assert isinstance(removal.answer, dict)
    assert str(late.address) not in allocate_all(world, "h1", "h2", "h3", "h4")


@DISKS
def test_the_search_goes_on_if_the_data_is_lost_a_second_time(disk: str) -> None:
    world, _, late = lost_while_parted(disk, times=2)
    removal = world.ask("h1", RemovePeers(tuple(sorted(world.lost_peers)), 30_000, off=True))

    world.network.mend_all()
    world.run_for(65_000)

    assert isinstance(removal.answer, dict)
    assert str(late.address) not in allocate_all(world, "h1", "h2", "h3", "h4")


@DISKS
def test_a_replica_that_was_missed_is_fetched_if_the_partition_has_ended_by_a_second_loss(disk: str) -> None:
    world, _, late = lost_while_parted(disk)
    world.crash("h2")
    world.network.mend_all()
    world.run_for(10_000)
    lose(world, "empty", Stored())

    assert_kept(world, late)


@pytest.mark.parametrize("after_ms", range(0, 2_000, 400))
def test_a_replica_that_was_changed_before_it_was_compared_is_the_newest_after_a_restart(after_ms: int) -> None:
    world = world_of(hosts=3, checked=False)
    allocate(world, "h2", ["early"])
    world.run_for(3_000)
    world.network.cut_between(["h3"], ["h1", "h2"])
    allocate(world, "h2", ["brief"])
    world.run_for(10_000)
    answer(world, "h2", Release("brief"))
    world.run_for(10_000)
    world.network.mend_all()
    world.network.cut_between(["h1"], ["h2", "h3"])
    world.run_for(after_ms)  # h3 is about to become a holder again
    allocate(world, "h2", ["late"])
    world.run_for(15_000)
    world.crash("h2")
    restart(world, "h3", run_ms=3_000)
    world.network.mend_all()
    world.run_for(10_000)

    lose(world, "empty", Stored())

    assert leases_on(world, "h2") == {"early", "late"}


def test_a_holder_that_restarts_between_a_change_and_the_comparison_stores_the_commit() -> None:
    stored = Stored()
    effects = SimpleNamespace(change=stored.apply)
    Replicas(stored, effects, lambda _: False).update(
        "p", Replica(1, 5, "b", 0), (lease_of("late", "10.0.0.1"),), (), is_current=False
    )

    Replicas(stored, effects, lambda _: False).update("p", Replica(2, 9, "b", 0), (), (), is_current=True)

    assert stored.replicas["p"].commit == 9


@pytest.mark.parametrize("first", ["h4", "h1 h4"], ids=["it comes late", "it is fetched first"])
def test_a_replica_that_the_old_disk_has_written_hides_no_other_one(first: str) -> None:
    """That of h1 has the greatest commit. Only h3 knows the latest lease, and only h4 shows that the disk is old."""
    world = world_of(copies=3, address_range="10.0.0.0/27", checked=False)
    host = world.hosts["h2"]
    world.network.cut_between(["h1"], ["h2", "h3", "h4"])
    earlier = host.disk.read()
    allocate(world, "h2", ["early"])
    world.run_for(8_000)
    world.network.cut_between(["h4"], ["h2", "h3"])
    (late,) = allocate(world, "h2", ["late"])
    world.run_for(3_000)
    world.crash("h2")
    world.network.mend_all()
    world.network.cut_between(["h1", "h2"], ["h3", "h4"])
    world.network.cut_between(["h3"], ["h4"])
    lose(world, "old", earlier)
    for name in [*["brief"] * 30, "new"]:
        if "brief" in leases_on(world, "h2"):
            answer(world, "h2", Release("brief"))
        leased(answer(world, "h2", ClaimAddress(name, late.at + 2, 27, 5_000)))
    world.run_for(6_000)
    world.crash("h2")
    world.network.mend_all()
    for name in sorted({"h1", "h3"} - {*first.split()}):
        world.network.cut_between([name], [other for other in world.hosts if other != name])
    if "h1" in first:
        world.network.cut_between(["h1"], ["h2"])  # or else it would confirm the disk once more
    world.restart("h2")
    until(world, lambda: bool(host.fenced), 20_000)
    if "h1" in first:
        world.network.mend_all()
        world.network.cut_between(["h3"], ["h1", "h2", "h4"])
    world.run_for(30_000)

    assert_kept(world, late)


def test_the_search_ends_although_the_host_makes_no_copies_any_more() -> None:
    world, _, late = lost_while_parted("empty")
    world.hosts["h2"].settings = replace(world.hosts["h2"].settings, copies=0)
    restart(world, "h2", run_ms=3_000)

    assert_kept(world, late)


def crashed_after_a_snapshot() -> tuple[World, Stored, Lease]:
    """h2 is down. Returns its earlier data, and a lease that is missing there but in all replicas."""
    world = world_of(copies=3, address_range="10.0.0.0/27", checked=False)
    earlier = world.hosts["h2"].disk.read()
    (late,) = allocate(world, "h2", ["late"])
    world.run_for(3_000)
    world.crash("h2")
    return world, earlier, late


def test_the_search_goes_on_if_a_host_with_an_old_disk_rejoins_while_it_waits_for_a_member() -> None:
    world, earlier, late = crashed_after_a_snapshot()
    host = world.hosts["h2"]
    world.network.cut_between(["h3"], ["h1", "h2", "h4"])
    world.went_back(host, earlier, "its disk was put back")
    world.restart("h2")
    until(world, lambda: bool(host.fenced), 5_000)

    answer(world, "h2", Rejoin())

    assert_kept(world, late)


def test_a_host_with_an_old_disk_does_not_delete_the_newest_replica_as_one_too_many() -> None:
    world = world_of(address_range="10.0.0.0/27", checked=False)
    world.network.cut_between(["h1", "h3"], ["h2", "h4"])
    world.run_for(12_000)
    earlier = world.hosts["h2"].disk.read()
    (late,) = allocate(world, "h2", ["late"])
    world.run_for(3_000)
    assert copies_of(world, "h2") == {"h1": set(), "h3": set(), "h4": {"late"}}
    world.crash("h2")
    world.went_back(world.hosts["h2"], earlier, "its disk was put back")
    world.restart("h2")
    world.run_for(3_000)  # it waits for h1 and h3
    world.network.mend_all()
    world.run_for(20_000)

    assert_kept(world, late)


def test_a_lease_that_was_claimed_according_to_a_late_replica_outlasts_a_reconcile() -> None:
    world = world_of(copies=3, address_range="10.0.0.0/27", checked=False)
    (lease,) = allocate(world, "h2", ["service"])
    world.run_for(SOON_MS)
    world.network.cut_between(["h1", "h4"], ["h2", "h3"])
    leased(answer(world, "h2", ClaimAddress("service", lease.at, 27, 5_000)))
    world.run_for(SOON_MS)
    world.crash("h2")
    world.network.mend_all()
    world.network.cut_between(["h3"], ["h1", "h2", "h4"])
    lose(world, "empty", Stored())
    world.network.mend_all()
    world.run_for(15_000)

    answer(world, "h2", Reconcile(("other",), 0))

    assert_kept(world, lease)


def test_leases_that_were_fetched_but_not_stored_are_sought_after_a_rejoin() -> None:
    world, earlier, late = crashed_after_a_snapshot()
    host = world.hosts["h2"]
    world.network.unsaid = frozenset({Introduce})  # so no member stores the new peer
    lose(world, "old", earlier)
    assert host.fenced

    world.network.unsaid = frozenset()
    answer(world, "h2", Rejoin())

    assert_kept(world, late)


@pytest.mark.parametrize("force", [False, True], ids=["it is removed too", "--force"])
def test_a_member_that_never_returns_does_not_prevent_the_removal(force: bool) -> None:
    world, former, _ = lost_while_parted("empty")
    early = leased(answer(world, "h2", Allocate("early", None, 5_000)))
    targets = (former,) if force else (former, world.hosts["h3"].settings.peer)
    world.crash("h3")

    answer(world, "h1", RemovePeers(targets, 10_000, off=True, force=force))

    world.run_for(5_000)
    assert world.owner_of(str(early.address)) == "h2"
    assert "sought" not in world.hosts["h2"].disk.durable.meta


def test_a_host_that_has_joined_on_the_other_side_of_a_partition_is_asked_too() -> None:
    world = world_of(hosts=3, copies=2, address_range="10.0.0.0/27", checked=False)
    earlier, former = world.hosts["h2"].disk.read(), world.hosts["h2"].settings.peer
    newcomer = world.add_host("h5", "observer", ["h2"])
    world.network.cut_between(["h2", "h5"], ["h1", "h3"])
    world.run_for(12_000)
    newcomer.start()
    world.run_for(15_000)
    allocate(world, "h2", ["late"])
    world.run_for(SOON_MS)
    world.crash("h2")
    world.network.mend_all()
    world.network.cut_between(["h5"], ["h1", "h2", "h3"])
    lose(world, "empty", earlier)

    world.network.mend_all()
    world.run_for(20_000)

    assert leases_on(world, "h2") == {"late"}
    answer(world, "h1", RemovePeers((former,), 15_000, off=True))


def lost_among_strangers() -> tuple[World, str, Lease]:
    """h5 has lost its disk, and reaches only h1, which does not know its former peer. Also returns that peer."""
    world = world_of(hosts=3, address_range="10.0.0.0/27", checked=False)
    world.crash("h1")
    host = world.add_host("h5", "observer", ["h1", "h2", "h3"])
    host.start()
    world.run_for(15_000)
    (late,) = allocate(world, "h5", ["late"])
    world.run_for(SOON_MS)
    world.network.cut_between(["h2", "h3"], ["h1", "h5"])
    former = host.settings.peer
    world.crash("h5")
    world.lose_disk(host, host.settings.init)
    world.restart("h1")
    world.restart("h5")
    world.run_for(20_000)
    return world, former, late


def test_a_former_peer_is_sought_although_no_member_in_reach_knew_it() -> None:
    world, _, late = lost_among_strangers()

    assert_kept(world, late)


def test_a_host_that_is_leaving_waits_for_the_release_of_a_lease_that_has_come_back() -> None:
    world, former, late = lost_among_strangers()
    refusal(world, "h5", Leave(3_000), RequestTimeoutError)  # it goes on leaving
    world.network.mend_all()
    world.run_for(20_000)
    assert leases_on(world, "h5") == {"late"}

    submit(world, "h1", RemovePeers((former,), 30_000, off=True))
    if world.run_until(lambda: bool(world.hosts["h5"].fenced), 10_000):
        world.crash("h5")  # it has left, and says to stop its daemon
    world.run_for(35_000)

    assert str(late.address) not in allocate_all(world, "h1", "h2", "h3")
    refusal(world, "h5", Leave(3_000), RequestTimeoutError, "the release of late")
    answer(world, "h5", Leave(10_000, drop_leases=True))


def test_a_replica_that_has_missed_a_claim_and_a_new_lease_learns_both() -> None:
    world = world_of(hosts=3, address_range="10.0.0.0/27", checked=False)
    (lease,) = allocate(world, "h2", ["service"])
    world.run_for(3_000)
    world.crash("h3")
    world.run_for(15_000)
    leased(answer(world, "h2", ClaimAddress("service", lease.at, 27, 5_000)))
    allocate(world, "h2", ["other"])
    world.run_for(5_000)
    world.restart("h3")
    world.run_for(10_000)
    world.network.cut_between(["h1"], ["h2", "h3"])
    allocate(world, "h2", ["more"])
    world.run_for(10_000)  # now h3 has the newest replica
    world.crash("h2")
    world.network.mend_all()
    lose(world, "empty", Stored())

    answer(world, "h2", Reconcile(("other", "more"), 0))

    assert_kept(world, lease)


@pytest.mark.parametrize("since", ["nothing", "an ADD", "an ADD and a restart"])
@pytest.mark.parametrize("missed", ["an ADD", "allocate"])
def test_cni_does_not_reap_a_lease_that_was_asked_for_again_according_to_a_late_replica(
    missed: str, since: str
) -> None:
    """The reaper releases a lease whose namespace is gone, unless it has the label `ASKED_FOR` (S39)."""

    def add(netns: str) -> None:
        labels = {VIA: "cni", BOOT: "boot", NETNS: netns}
        leased(answer(world, "h2", Allocate("pod", None, 5_000, labels=labels, same=(VIA,))))

    world = world_of(copies=3, checked=False)
    add("/first")
    world.run_for(SOON_MS)
    world.network.cut_between(["h1", "h4"], ["h2", "h3"])
    if missed == "an ADD":
        add("/second")
    else:
        allocate(world, "h2", ["pod"])
    world.run_for(SOON_MS)
    world.crash("h2")
    world.network.mend_all()
    world.network.cut_between(["h3"], ["h1", "h2", "h4"])
    lose(world, "empty", Stored())
    if since != "nothing":
        add("/third")
    if since == "an ADD and a restart":
        restart(world, "h2", run_ms=3_000)

    world.network.mend_all()
    world.run_for(15_000)

    (lease,) = world.hosts["h2"].disk.durable.leases.values()
    assert (ASKED_FOR in lease.labels) == (since != "an ADD")
    if since == "nothing":  # a DEL that names another namespace would count as late
        assert lease.labels[NETNS] == ("/second" if missed == "an ADD" else "/first")


@DISKS
def test_a_host_does_not_begin_to_leave_while_a_late_replica_may_show_a_container(disk: str) -> None:
    world, former, late = lost_while_parted(disk)
    answer(world, "h2", Release("early"))
    error = refusal(world, "h2", Leave(3_000), NotReadyError)
    world.network.mend_all()
    world.run_for(15_000)
    assert leases_on(world, "h2") == {"late"}

    answer(world, "h1", RemovePeers((former,), 30_000, off=True))
    if world.run_until(lambda: bool(world.hosts["h2"].fenced), 10_000):
        world.crash("h2")  # it has left, and says to stop its daemon
    world.run_for(35_000)

    assert str(late.address) not in allocate_all(world, "h1", "h3", "h4")
    assert "still asks h3" in str(error)


BUSY = pytest.mark.parametrize("busy", [20, 1], ids=["the replica has the later commit", "the disk has overtaken it"])


def asked_around_a_rollback(first: Verb, lost: Verb, since: Verb | None, busy: int, *, restarts: bool) -> World:
    """h2 answers `since` from its old disk while it is cut off, and then finds a replica that knows of `lost`."""
    world = world_of(address_range="10.0.0.0/27", checked=False)
    leased(answer(world, "h2", first))
    world.run_for(3_000)
    earlier = world.hosts["h2"].disk.read()
    leased(answer(world, "h2", lost))
    for _ in range(busy):
        allocate(world, "h2", ["brief"])
        answer(world, "h2", Release("brief"))
    world.run_for(3_000)
    world.crash("h2")
    world.network.cut_between(["h2"], ["h1", "h3", "h4"])
    lose(world, "old", earlier)
    if since is not None:
        leased(answer(world, "h2", since))
    for _ in range(5 if busy == 1 else 0):
        allocate(world, "h2", ["brief"])
        answer(world, "h2", Release("brief"))
    if restarts:
        restart(world, "h2", run_ms=3_000)
    world.network.mend_all()
    world.run_for(20_000)
    return world


@BUSY
@pytest.mark.parametrize("claimed", ["before the disk went back", "since, and then the daemon restarts"])
def test_a_claim_outlasts_a_reconcile_whether_the_old_disk_or_the_replica_knows_it(claimed: str, busy: int) -> None:
    address = parse_address("10.0.0.8")
    again, claim = Allocate("service", None, 5_000), ClaimAddress("service", address, 27, 5_000)
    lost, since = (claim, again) if claimed.startswith("before") else (again, claim)
    world = asked_around_a_rollback(again, lost, since, busy, restarts=since is claim or busy == 1)
    (lease,) = (one for one in world.hosts["h2"].disk.durable.leases.values() if one.id == "service")
    assert lease.at == address

    answer(world, "h2", Reconcile(("other",), 0))

    assert_kept(world, lease)


@BUSY
@pytest.mark.parametrize("last", ["/second", "/third"])
def test_cni_reaps_no_container_whether_the_old_disk_or_the_replica_knows_its_last_add(last: str, busy: int) -> None:
    first, lost, since = (
        Allocate("pod", None, 5_000, labels={VIA: "cni", BOOT: "boot", NETNS: netns}, same=(VIA,))
        for netns in ("/first", "/second", "/third")
    )

    world = asked_around_a_rollback(first, lost, since if last == "/third" else None, busy, restarts=True)

    (lease,) = (one for one in world.hosts["h2"].disk.durable.leases.values() if one.id == "pod")
    assert ASKED_FOR in lease.labels or lease.labels[NETNS] == last
