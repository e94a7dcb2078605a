"""A host that gets its leases back from copies hides no address that two containers use."""

from collections.abc import Sequence
from dataclasses import replace

import pytest
from msgspec import structs
from support.holders import allocate_all, in_doubt, leased
from support.verbs import answer, lose_disk, refusal, restart, submit
from support.worlds import SOON_MS, allocate, copies_of, leases_on, world_of

from ringipam.api.cluster import AddRange, Connect, Rejoin, RemovePeers, Resolve
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, LeaseList, Leases, Release
from ringipam.api.views import ShowConflicts, ShowStatus
from ringipam.core.durable import Stored
from ringipam.core.identity.rejoin import AFTER_REJOIN
from ringipam.core.wire.gossip import Ranges
from ringipam.errors import NotReadyError, RequestTimeoutError
from ringipam.features.by_routes.requests import RecordLease
from ringipam.model.address import parse_address, parse_cidr, to_address
from ringipam.model.attachment import BOOT
from ringipam.model.forming import parse_init
from ringipam.model.lease import TICKET, VIA, Lease
from sim.assembly import World

pytestmark = pytest.mark.long


HOUR_MS = 3_600_000
ROUTED = RecordLease("", "routed", parse_address("10.1.0.7"), 24, "container", {TICKET: "1"})


def put_back_and_cut_off(*, clock_ms: int, restarts: bool = False) -> tuple[World, list[str]]:
    """The disk of h2 was put back, and it has issued addresses before it reached another host.

    Returns the addresses of a container on h2 that it has forgotten, and of one on h3.
    """
    world = world_of(checked=False)
    host = world.hosts["h2"]
    earlier = host.disk.read()
    [forgotten] = allocate(world, "h2", ["forgotten"])
    elsewhere = answer(world, "h3", ClaimAddress("elsewhere", forgotten.at + 1, 24, 5_000))
    assert isinstance(elsewhere, Leased)
    world.run_for(SOON_MS)
    world.crash("h2")
    world.went_back(host, earlier, "its disk was put back")
    for other in ("h1", "h3", "h4"):
        world.cut("h2", other)
    host.clock.set(world.loop.now, step_ms=clock_ms)
    world.restart("h2")
    world.run_for(5_000)
    used = [str(forgotten.address), str(elsewhere.lease.address)]
    assert [str(lease.address) for lease in allocate(world, "h2", ["new-1", "new-2"])] == used
    if restarts:
        restart(world, "h2", run_ms=5_000)
    world.network.mend_all()
    world.run_for(20_000)
    return world, used


def test_an_address_that_was_issued_while_the_clock_was_slow_is_a_conflict() -> None:
    world, (_, elsewhere) = put_back_and_cut_off(clock_ms=-HOUR_MS)

    assert elsewhere in in_doubt(world, "h2")


def test_an_address_that_two_containers_of_one_host_use_is_a_conflict() -> None:
    world, (forgotten, _) = put_back_and_cut_off(clock_ms=0)

    assert forgotten in in_doubt(world, "h2")


def test_a_clone_that_is_running_is_not_taken_for_a_former_self() -> None:
    """A virtual machine was cloned while it was running. Each of the two reaches other hosts than its twin."""
    world = world_of(checked=False)
    [lease] = allocate(world, "h2", ["on-both"])
    world.run_for(SOON_MS)
    clone = world.copy_host(world.hosts["h2"], "clone")
    clone.settings = replace(clone.settings, boot_id="h2")  # it is the same boot
    for one, other in (("h2", "clone"), ("h2", "h3"), ("h2", "h4"), ("clone", "h1"), ("clone", "h4")):
        world.cut(one, other)
    clone.start()
    for host in ("h2", "clone"):
        submit(world, host, Allocate(f"on-{host}", None, 20_000))
    world.run_for(40_000)

    for host in ("h2", "clone"):
        assert world.hosts[host].fenced or str(lease.address) in in_doubt(world, host), host


@pytest.mark.parametrize("after_ms", [0, 300, 900])  # the replicas can be found before the original has answered a ping
def test_an_old_copy_takes_no_lease_of_its_original_although_it_reaches_all_members(after_ms: int) -> None:
    """Both run on one kernel, for example in two containers. The copy would answer with the original's leases."""
    world = world_of(checked=False)
    clone = world.copy_host(world.hosts["h2"], "clone")
    clone.settings = replace(clone.settings, boot_id="h2")
    work(world)
    world.run_for(SOON_MS + after_ms)
    world.cut("h2", "clone")  # neither knows the address of the other

    clone.start()
    world.run_for(40_000)

    assert "last" not in leases_on(world, "clone")
    assert world.hosts["clone"].fenced
    world.crash("h2")  # as when a host is moved to another directory, and the old process ends late
    world.run_for(30_000)
    assert "last" in leases_on(world, "clone")


@pytest.mark.parametrize("removes", [False, True], ids=["", "and the first peer was removed"])
def test_a_disk_that_is_put_back_twice_gets_all_leases_back(removes: bool) -> None:
    """Some people restore a machine from the same snapshot again and again."""
    world = world_of(checked=False)
    host = world.hosts["h2"]
    allocate(world, "h2", ["first"])
    world.run_for(SOON_MS)
    snapshots, former = [host.disk.read(), host.disk.read()], host.settings.peer
    for number, disk in enumerate(snapshots):
        allocate(world, "h2", [f"after-{number}"])
        world.run_for(SOON_MS)
        world.crash("h2")
        world.went_back(host, disk, "its disk was put back")
        host.settings = replace(host.settings, peer=former)
        world.restart("h2")
        world.run_for(15_000)
        if removes and not number:
            answer(world, "h1", RemovePeers((former,), 10_000, off=True))
            world.run_for(35_000)

    assert {"first", "after-0", "after-1"} <= leases_on(world, "h2")
    assert not host.fenced


def test_what_was_issued_while_cut_off_is_kept_also_after_a_restart() -> None:
    world, _ = put_back_and_cut_off(clock_ms=-HOUR_MS, restarts=True)

    assert {"new-1", "new-2"} <= leases_on(world, "h2")
    assert in_doubt(world, "h2")


def test_a_lease_that_ended_after_the_disk_was_saved_does_not_come_back() -> None:
    """Otherwise the address of another host's container would be in conflict."""
    world = world_of(checked=False)
    host = world.hosts["h2"]
    [moved] = allocate(world, "h2", ["moved"])
    world.run_for(SOON_MS)
    earlier = host.disk.read()
    assert isinstance(answer(world, "h2", Release("moved")), LeaseList)
    world.run_for(35_000)
    assert isinstance(answer(world, "h3", ClaimAddress("c3", moved.at, 24, 5_000)), Leased)
    world.run_for(SOON_MS)
    world.crash("h2")
    world.went_back(host, earlier, "its disk was put back")
    world.restart("h2")
    world.run_for(25_000)

    assert leases_on(world, "h2") == set()
    assert in_doubt(world, "h3") == []


def test_a_host_that_founded_a_second_ring_gets_its_leases_back_when_it_returns() -> None:
    world = world_of(checked=False)
    host = world.hosts["h2"]
    allocate(world, "h2", ["first", "second"])
    world.run_for(SOON_MS)
    world.crash("h2")
    world.lose_disk(host, parse_init("alone", ()))
    host.settings = replace(host.settings, dial=())
    for other in ("h1", "h3", "h4"):
        world.cut("h2", other)
    world.restart("h2")
    world.run_for(10_000)
    allocate(world, "h2", ["in-the-second-ring"])
    world.network.mend_all()
    answer(world, "h2", Connect("h1:6783"))
    world.run_for(3_000)
    answer(world, "h2", Rejoin())
    world.run_for(20_000)

    assert {"first", "second"} <= leases_on(world, "h2")


def test_of_two_hosts_with_one_name_none_is_taken_for_the_former_self_of_the_other() -> None:
    """`status` would advise to remove the one that is only cut off."""
    world = World(hosts=4, copies=2, address_range="10.0.0.0/24", init="consensus=4", checked=False, start=False)
    host = world.hosts["h4"]
    host.settings = replace(host.settings, peer="h2.00000000beef")
    for one in world.hosts.values():
        one.start()
    assert isinstance(answer(world, "h1", Allocate("first", None, 20_000)), Leased)
    world.run_for(20_000)
    assert isinstance(answer(world, "h4", Allocate("user:bob", None, 20_000)), Leased)
    for other in ("h1", "h2", "h3"):
        world.cut("h4", other)
    world.run_for(30_000)

    status = str(answer(world, "h1", ShowStatus()))
    refused = str(refusal(world, "h1", Release("user:bob"), NotReadyError))

    assert "two hosts are called h2" in status
    assert "came back as" not in status
    assert "not confirmed" in refused
    assert "came back as" not in refused


def test_advice_to_remove_an_old_peer_says_that_it_may_be_another_machine() -> None:
    """A replacement with the name of a host that is only cut off looks like that host with an empty disk."""
    world = World(copies=2, checked=False)
    leased(answer(world, "h3", Allocate("user:bob", None, 20_000)))
    twin = world.add_host("h4", "observer", ["h1", "h2"])
    twin.settings = replace(twin.settings, peer="h3.00000000beef")
    for other in ("h1", "h2", "h4"):
        world.cut("h3", other)
    world.run_for(20_000)
    twin.start()
    world.run_for(20_000)

    for advice in (
        str(answer(world, "h1", ShowStatus())),
        str(refusal(world, "h1", Release("user:bob"), NotReadyError)),
    ):
        assert "came back as" in advice
        assert "Switch off any other machine called h3. Then" in advice


def test_a_host_whose_only_partner_has_its_name_is_not_told_to_remove_that() -> None:
    world = World(hosts=2, copies=2, address_range="10.0.0.0/24", init="consensus=2", checked=False, start=False)
    for number, host in enumerate(world.hosts.values()):
        host.settings = replace(host.settings, peer=f"debian.00000000bee{number}")
        host.start()
    assert isinstance(answer(world, "h1", Allocate("first", None, 20_000)), Leased)
    world.run_for(20_000)
    world.cut("h1", "h2")
    world.run_for(30_000)

    status = str(answer(world, "h1", ShowStatus()))

    assert "two hosts are called debian" in status
    assert "came back as" not in status


@pytest.mark.parametrize("keeps", ["forgotten", "new-1"])
def test_of_two_containers_with_one_address_the_one_that_is_not_restarted_keeps_it(keeps: str) -> None:
    """Follows the advice of `conflicts` after the data was lost."""
    world, (forgotten, _) = put_back_and_cut_off(clock_ms=0)
    assert "forgotten" in str(answer(world, "h2", ShowConflicts()))
    moves = "new-1" if keeps == "forgotten" else "forgotten"

    answer(world, "h2", Release(moves))
    moved = answer(world, "h2", Allocate(moves, None, 10_000))
    address = parse_address(forgotten)
    answer(world, "h2", Resolve(address, address + 1, take=True))
    world.run_for(65_000)

    assert isinstance(moved, Leased)
    assert forgotten not in {str(moved.lease.address), *allocate_all(world, *world.hosts)}
    [kept] = leases_at(world, "h2", address)
    assert kept.id == keeps


def leases_at(world: World, host: str, address: int) -> list[Lease]:
    listed = answer(world, host, Leases())
    assert isinstance(listed, LeaseList)
    return [lease for lease in listed.leases if lease.at == address]


def test_after_a_lost_disk_and_a_reboot_addresses_can_be_claimed_again_once_the_old_peer_is_removed() -> None:
    """Follows docs/operations/lost-disk.md."""
    world = world_of(checked=False)
    host = world.hosts["h2"]
    [lease] = allocate(world, "h2", ["service"])
    block = answer(world, "h2", AllocateBlock("network", 28, None, 10_000))
    assert isinstance(block, Leased)
    world.crash("h2")
    world.lose_disk(host, parse_init("observer", ("h1:6783",)))
    host.settings = replace(host.settings, boot_id="another boot")
    world.restart("h2")
    world.run_for(30_000)

    claim = ClaimAddress("service", lease.at, 24, 10_000)
    refusal(world, "h2", claim, RequestTimeoutError)  # the old peer may be another machine with this name
    [old] = [
        peer for peer in world.hosts["h1"].disk.durable.members if peer.startswith("h2.") and peer != host.settings.peer
    ]
    answer(world, "h2", RemovePeers((old,), 10_000, off=True))
    asked = [world.ask("h2", verb) for verb in (claim, AllocateBlock("network", 28, block.lease.block, 60_000))]
    world.run_for(35_000)
    again = [request.answer for request in asked]
    issued = allocate_all(world, *world.hosts)

    assert all(isinstance(one, Leased) for one in again), again
    used = {str(to_address(at)) for at in (lease.at, *range(*block.lease.span))}
    assert not used & issued.keys()


def test_a_lease_in_conflict_with_a_user_is_restored() -> None:
    address = parse_address("10.0.0.70")
    world = world_of(checked=False)
    host = world.hosts["h2"]
    former, earlier = host.settings.peer, host.disk.read()
    leased(answer(world, "h2", ClaimAddress("user:eve", address, 24, 5_000)))
    world.run_for(2_000)
    world.crash("h2")
    world.went_back(host, earlier, "its disk was put back")
    world.network.cut_between(["h2"], ["h1", "h3", "h4"])
    world.restart("h2")
    world.run_for(5_000)
    leased(answer(world, "h2", ClaimAddress("c", address, 24, 5_000)))
    world.network.mend_all()
    world.run_for(40_000)
    answer(world, "h2", RemovePeers((former,), 10_000, off=True))
    world.run_for(10_000)
    assert "c" in leases_on(world, "h2")
    assert in_doubt(world, "h2") == ["10.0.0.70"]
    lose_disk(world, "h2", run_ms=20_000)

    assert "c" in leases_on(world, "h2"), "the copies have it, and c is running"


def test_a_host_back_from_a_second_ring_finds_both_holders_though_its_clock_was_set_back() -> None:
    world = world_of(checked=False)
    host = world.hosts["h1"]
    [old] = allocate(world, "h1", ["old"])
    world.run_for(5_000)
    world.crash("h1")
    world.lose_disk(host, parse_init("alone", ()))
    host.settings = replace(host.settings, dial=())
    world.network.cut_between(["h1"], ["h2", "h3", "h4"])
    host.clock.set(world.loop.now, step_ms=-3_600_000)
    world.restart("h1")
    world.run_for(10_000)
    leased(answer(world, "h1", ClaimAddress("new", old.at, 24, 5_000)))
    world.network.mend_all()
    answer(world, "h1", Connect("h2:6783"))
    world.run_for(3_000)
    answer(world, "h1", Rejoin())
    world.run_for(30_000)

    assert str(old.address) in in_doubt(world, "h1"), "old and new both use it"


def test_a_copy_that_is_older_than_the_old_disk_takes_no_lease_away() -> None:
    """The host with the current copy is down, and one that was away has an old one."""
    world = world_of(copies=1, checked=False)
    host = world.hosts["h2"]
    allocate(world, "h2", ["first"])
    world.run_for(SOON_MS)
    [away] = copies_of(world, "h2")
    world.crash(away)
    world.run_for(15_000)
    allocate(world, "h2", ["second"])
    world.run_for(SOON_MS)
    earlier = host.disk.read()
    allocate(world, "h2", ["forgotten"])
    world.run_for(5_000)
    [current] = copies_of(world, "h2").keys() - {away}
    for name in ("h2", current):
        world.crash(name)
    world.went_back(host, earlier, "its disk was put back")
    for name in (away, "h2"):
        world.restart(name)
    world.run_for(30_000)

    assert host.disk.durable.meta["former"]
    assert {"first", "second"} <= set(leases_on(world, "h2"))


def test_a_host_with_an_old_disk_ends_no_lease_of_a_user_that_it_has_forgotten() -> None:
    """It has merged its tokens since, so the lease looks older than its claim to the address."""
    world = World(hosts=4, init="consensus=4", copies=2, housekeeping_ms=1_000, checked=False)
    allocate(world, "h1", ["first"])
    world.run_for(4_000)
    host = world.hosts["h2"]
    earlier = host.disk.read()
    address = parse_address("10.0.0.128")
    leased(answer(world, "h2", ClaimAddress("user:eve", address, 24, 5_000)))
    world.run_for(5_000)
    world.crash("h2")
    world.went_back(host, earlier, "its disk was put back")
    host.settings = replace(host.settings, copies=0)  # it stays fenced until an operator comes
    world.restart("h2")
    world.run_for(20_000)

    assert "10.0.0.128" in str(answer(world, "h1", Leases("user:eve")))


def small_world() -> tuple[World, Lease]:
    """h2 has one container."""
    world = world_of(address_range="10.0.0.0/27", checked=False)
    [lease] = allocate(world, "h2", ["db"])
    world.run_for(SOON_MS)
    return world, lease


def go_back(world: World, earlier: Stored, *, beside: Sequence[str] = (), clock_ms: int = 0) -> None:
    """The disk of h2 is put back, and h2 reaches only the hosts `beside` it."""
    host, side = world.hosts["h2"], ["h2", *beside]
    world.run_for(SOON_MS)
    world.crash("h2")
    world.went_back(host, earlier, "its disk was put back")
    world.network.cut_between(side, [name for name in world.hosts if name not in side])
    host.clock.set(world.loop.now, step_ms=clock_ms)
    for name in side:
        world.restart(name)
    world.run_for(3_000)


def work(world: World) -> None:
    """h2 makes more commits than it will after its disk was put back."""
    for _ in range(25):
        allocate(world, "h2", ["brief"])
        answer(world, "h2", Release("brief"))
    allocate(world, "h2", ["last"])


def recovered(world: World) -> set[str]:
    """The holders that h2 knows once all hosts have met. The removal of its former peer frees all other addresses."""
    world.network.mend_all()
    world.run_for(12_000)
    assert world.hosts["h2"].disk.durable.meta["former"]
    return leases_on(world, "h2")


def test_a_replica_with_one_address_twice_gives_a_conflict_and_a_disk_that_can_be_opened() -> None:
    """Both twins of a cloned machine have written to it."""
    world, _ = small_world()
    host = world.hosts["h2"]
    earlier = host.disk.read()
    [lease] = allocate(world, "h2", ["here"])
    world.run_for(SOON_MS)
    world.crash("h2")
    of_twin = structs.replace(lease, id="on-the-twin", lease=f"{lease.lease[:-2]}ZZ")
    for name in copies_of(world, "h2"):
        world.crash(name)
        world.hosts[name].disk.durable.copies[host.settings.peer, of_twin.lease] = of_twin
        world.restart(name)
    world.run_for(SOON_MS)
    world.went_back(host, earlier, "its disk was put back")
    world.restart("h2")

    assert len(recovered(world) & {"here", "on-the-twin"}) == 1
    assert str(lease.address) in in_doubt(world, "h2")


def test_a_lease_of_an_old_disk_stays_if_its_holder_was_told_it_again() -> None:
    """It had ended, but a container with its id has started since."""
    world, lease = small_world()
    earlier = world.hosts["h2"].disk.read()
    answer(world, "h2", Release("db"))
    work(world)
    go_back(world, earlier)

    assert allocate(world, "h2", ["db"]) == [lease]
    restart(world, "h2", run_ms=3_000)

    assert "db" in recovered(world)


def test_a_lease_that_is_unique_by_routes_stays_too_if_its_holder_was_told_it_again() -> None:
    world, _ = small_world()
    lease = leased(answer(world, "h2", ROUTED))
    earlier = world.hosts["h2"].disk.read()
    answer(world, "h2", Release(lease.id))
    work(world)
    go_back(world, earlier)

    assert leased(answer(world, "h2", structs.replace(ROUTED, lease=lease.lease))) == lease

    assert lease.id in recovered(world)


def test_an_old_disk_that_waits_to_be_verified_takes_no_address_of_a_range_that_it_has_forgotten() -> None:
    world, _ = small_world()
    host = world.hosts["h2"]
    earlier, host.settings = host.disk.read(), replace(host.settings, verify=True)
    answer(world, "h1", AddRange(parse_cidr("10.1.0.0/24"), 10_000))
    leased(answer(world, "h1", ClaimAddress("first", ROUTED.address, 24, 10_000)))
    go_back(world, earlier)

    refusal(world, "h2", ROUTED, NotReadyError)


def test_a_lease_is_restored_although_the_old_disk_says_that_its_address_was_given_away() -> None:
    """It came back later, and the ring that says so arrives after the replica."""
    world, _ = small_world()
    [first] = allocate(world, "h2", ["first"])
    answer(world, "h2", Release("first"))
    leased(answer(world, "h3", ClaimAddress("between", first.at, 27, 5_000)))
    earlier = world.hosts["h2"].disk.read()
    answer(world, "h3", Release("between"))
    leased(answer(world, "h2", ClaimAddress("last", first.at, 27, 5_000)))
    world.run_for(30_000)
    go_back(world, earlier)
    world.network.unsaid = frozenset([Ranges])

    assert "last" in recovered(world)


def test_a_removed_host_with_an_old_disk_says_at_its_rejoin_that_containers_may_be_forgotten() -> None:
    """The others have deleted its replicas, and no removal of its former peer is left that would ask for that."""
    world, _ = small_world()
    earlier = world.hosts["h2"].disk.read()
    allocate(world, "h2", ["forgotten"])
    go_back(world, earlier)
    world.run_for(12_000)
    answer(world, "h1", RemovePeers((world.hosts["h2"].settings.peer,), 10_000, off=True))
    world.run_for(SOON_MS)
    world.network.mend_all()
    world.run_for(12_000)

    done = answer(world, "h2", Rejoin())

    assert isinstance(done, dict)
    assert (done["next"], done["once"]) == ("", AFTER_REJOIN.format("rejoin"))


def test_a_process_whose_data_was_confirmed_keeps_its_leases_whatever_a_clone_has_copied() -> None:
    """The clone has replaced the replicas, and is stopped."""
    world, _ = small_world()
    clone = world.copy_host(world.hosts["h2"], "clone")
    clone.settings = replace(clone.settings, boot_id="h2")
    allocate(world, "h2", ["only-here"])
    world.network.cut_between(["h2"], ["h1", "h3", "h4", "clone"])
    world.run_for(12_000)
    clone.start()
    for number in range(25):
        answer(world, "clone", Allocate(f"brief-{number}", None, 5_000))
        answer(world, "clone", Release(f"brief-{number}"))
    world.run_for(12_000)
    world.crash("clone")

    assert "only-here" in recovered(world)


def test_a_lease_stays_that_a_slow_clock_has_numbered_below_those_of_the_old_disk() -> None:
    world, _ = small_world()
    earlier = world.hosts["h2"].disk.read()
    work(world)
    go_back(world, earlier, clock_ms=-HOUR_MS)
    answer(world, "h2", Release("db"))
    restart(world, "h2", run_ms=3_000)

    allocate(world, "h2", ["new"])

    assert "new" in recovered(world)


@pytest.mark.parametrize("works", [False, True], ids=["its copy has more commits", "its copy has fewer"])
def test_a_member_that_knows_only_the_old_disk_hides_no_lease(works: bool) -> None:
    """h1 was off since before the disk was saved. It confirms the data, and gets a copy of what h2 has then."""
    world, _ = small_world()
    world.crash("h1")
    world.run_for(12_000)
    earlier = world.hosts["h2"].disk.read()
    leased(answer(world, "h2", ClaimAddress("forgotten", parse_address("10.0.0.15"), 27, 5_000)))
    if works:
        work(world)
    go_back(world, earlier, beside=["h1"], clock_ms=-HOUR_MS)
    world.run_for(12_000)
    world.crash("h1")  # h2 hears it again, and has found the others unreachable by then
    world.restart("h1")
    world.run_for(3_000)

    allocate(world, "h2", ["new"])
    world.run_for(SOON_MS)

    assert {"db", "forgotten", "new"} <= recovered(world)


def test_a_lease_of_an_old_disk_names_the_boot_of_its_last_add_also_while_a_member_is_down() -> None:
    """Otherwise the reaper of CNI releases it while its container is running."""
    world = world_of(checked=False)
    host = world.hosts["h2"]
    world.crash("h4")
    snapshots = []
    for boot in "earlier", "present":
        snapshots.append(host.disk.read())
        restart(world, "h2")
        leased(answer(world, "h2", Allocate("pod", None, 5_000, labels={VIA: "cni", BOOT: boot}, same=(VIA,))))
        world.run_for(3_000)
    world.crash("h2")
    world.went_back(host, snapshots[1], "its disk was put back")
    world.restart("h2")
    world.run_for(15_000)

    assert [lease.labels[BOOT] for lease in host.disk.durable.leases.values()] == ["present"]
