"""Users and machines of a ring that is given up keep their addresses (docs/operations/two-rings.md)."""

from dataclasses import replace

import pytest
from support.holders import allocate_all, apply, confirm_renamed, in_doubt, lease_for, leased
from support.solo import ip
from support.two_rings import ANN, EXTRA, FAR, GIVEN_UP, MAC, OTHER, STAYS, give_up, two_rings, user_outside
from support.verbs import answer, lose_disk, refusal, submit, until
from support.worlds import leases_on

from ringipam.api.cluster import AddRange, Apply, Connect, Leave, Prime, Rejoin, RemovePeers, Resolve, ShowPlan
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, LeaseList, Leases, Release
from ringipam.api.request import Verb
from ringipam.api.views import ShowConflicts, ShowStatus
from ringipam.errors import InUseError, NotFoundError, NotReadyError, RequestError
from ringipam.features.machines.requests import AddressMachine, PutMachine, RemoveMachine, ShowMachines
from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.forming import parse_init
from ringipam.model.lease import RENAMED, Lease
from ringipam.model.plan import Group, Plan, Pool
from sim.assembly import World

pytestmark = pytest.mark.long


def test_a_user_keeps_the_address() -> None:
    world, lease = two_rings()

    give_up(world)
    issued = allocate_all(world, *STAYS)

    assert str(lease.address) not in issued
    assert leased(answer(world, "h5", Allocate(ANN, None, 5_000))).address == lease.address


def test_a_dry_run_names_the_users_whose_addresses_are_asked_for_anew() -> None:
    world, _ = two_rings()
    answer(world, "h4", Connect("h1:6783"))
    world.run_for(3_000)

    assert ANN in str(answer(world, "h4", Rejoin(dry_run=True)))


def test_an_address_that_somebody_has_in_the_ring_that_stays_is_a_conflict() -> None:
    world, lease = two_rings()
    other = leased(answer(world, "h1", ClaimAddress("container", lease.at, 27, 5_000)))

    give_up(world)

    shown = " ".join(str(answer(world, host, ShowConflicts())) for host in world.hosts)
    assert ANN in shown
    assert "container" in shown
    assert str(other.lease) in str(answer(world, "h1", Leases("container"))), "its holder keeps it"
    listed = answer(world, "h1", Leases(ANN, cluster=True))
    assert isinstance(listed, LeaseList)
    [ann] = listed.leases
    assert isinstance(answer(world, ann.host, Release(ANN, lease.at)), LeaseList), "an operator can release the other"


@pytest.mark.feature("virtual")
def test_what_the_other_ring_released_or_planned_changes_nothing() -> None:
    world, lease = two_rings()
    bob = leased(answer(world, "h1", ClaimAddress("user:bob", lease.at, 27, 5_000)))
    for _ in range(3):  # the later change would win if it were compared
        answer(world, "h4", Allocate(ANN, None, 5_000))
    answer(world, "h4", Release(ANN))
    apply(world, "h1", web=Group(("192.0.2.1/24",)))
    for address in ("192.0.2.2/24", "192.0.2.3/24"):
        apply(world, "h4", web=Group((address,)), old=Group(("192.0.2.9/24",)))

    give_up(world)

    found = answer(world, "h6", Leases("user:bob"))
    assert str(bob.address) in str(found)
    plan = str(answer(world, "h6", ShowPlan()))
    assert "192.0.2.1/24" in plan
    assert "192.0.2.9/24" not in plan


def test_a_host_that_has_changed_to_the_other_ring_does_not_change_back_when_rejoin_is_repeated() -> None:
    """A host of the ring that is given up still greets it, and is refused."""
    world, _ = two_rings()
    give_up(world, ("h4",))
    cluster = world.hosts["h1"].disk.durable.meta["cluster"]

    refusal(world, "h4", Rejoin(), RequestError)
    world.run_for(10_000)

    assert world.hosts["h4"].disk.durable.meta["cluster"] == cluster


def test_a_user_keeps_the_address_if_its_owner_never_changes_over() -> None:
    world, lease = two_rings()
    world.run_for(5_000)
    world.crash("h4")

    give_up(world, ("h5", "h6"))

    assert str(lease.address) not in allocate_all(world, "h1", "h5")
    assert leased(answer(world, "h5", Allocate(ANN, None, 5_000))).address == lease.address


def test_a_user_keeps_the_address_if_its_owner_comes_with_an_empty_disk() -> None:
    """Then a host of that name is a member of the ring that stays, but brings nothing."""
    world, lease = two_rings()
    world.run_for(5_000)
    world.crash("h4")
    world.lose_disk(world.hosts["h4"], parse_init("observer", ("h1:6783",)))
    for other in ("h5", "h6"):
        world.cut("h4", other)
    world.restart("h4")
    world.run_for(10_000)
    world.network.mend_all()

    give_up(world, ("h5", "h6"))

    assert str(lease.address) not in allocate_all(world, *STAYS)


def test_a_machine_that_has_a_namesake_in_the_other_ring_keeps_the_address() -> None:
    world, _ = two_rings()
    for host, mac, address in (("h1", "02:00:5e:10:00:01", "10.0.0.20"), ("h4", "02:00:5e:10:00:02", "10.0.0.21")):
        assert answer(world, host, PutMachine("m1", mac)) is None
        leased(answer(world, host, ClaimAddress("machine:m1", parse_address(address), 27, 8_000)))
    world.run_for(2_000)

    give_up(world)
    world.run_for(20_000)

    found = [change.lease for change in world.hosts["h1"].disk.durable.register.values() if change.held]
    holders = {str(lease.address): lease.id for lease in found}
    assert holders["10.0.0.20"] == "machine:m1"
    assert holders["10.0.0.21"] == "m1.02-00-5e-10-00-02"


def test_users_keep_their_addresses_though_only_one_other_host_can_be_reached() -> None:
    """The former peer of the host that comes is still a member, and cannot store anything."""
    world = World(
        hosts=2,
        address_range="10.0.0.0/27",
        init="consensus=2",
        copies=2,
        checked=False,
        dial=lambda name: [] if name == "h1" else ["h1"],
    )
    assert isinstance(answer(world, "h1", Allocate("first", None, 20_000)), Leased)
    world.run_for(8_000)
    world.cut("h1", "h2")
    lose_disk(world, "h1", parse_init("alone", ()), run_ms=8_000)
    users = [leased(answer(world, "h1", ClaimAddress(f"user:{at}", at, 27, 9_000))) for at in FAR]
    world.network.mend_all()

    give_up(world, ["h1"])
    world.run_for(60_000)
    issued = allocate_all(world, "h2")

    assert not {str(lease.address) for lease in users} & issued.keys()


@pytest.mark.parametrize("drop_leases", [False, True])
def test_a_host_does_not_leave_with_the_last_record_of_a_user(drop_leases: bool) -> None:
    """The ring that stays does not manage the address, so it cannot store the lease."""
    world, _ = two_rings()
    answer(world, "h4", AddRange(parse_cidr("10.9.0.0/28"), 10_000))
    leased(answer(world, "h4", Allocate("user:bob", parse_cidr("10.9.0.0/28"), 10_000)))
    world.run_for(5_000)
    give_up(world, ["h5"])

    refusal(world, "h5", Leave(10_000, drop_leases), RequestError, "user:bob has 10.9.0.1 from another ring")

    answer(world, "h5", Leave(10_000, drop_leases=True))


def test_the_address_of_a_brought_user_is_not_issued_when_its_other_holder_ends() -> None:
    """Ann's former owner h4 has not come yet. h5 has, and knows her. The container in the ring that stays ends."""
    world, lease = two_rings()
    leased(answer(world, "h1", ClaimAddress("container", lease.at, 27, 5_000)))
    world.run_for(5_000)
    give_up(world, ["h5"])

    answer(world, "h1", Release("container"))
    world.run_for(60_000)

    assert str(lease.address) not in allocate_all(world, *STAYS), "ann has it, and h5 knows that"


def test_a_host_that_changes_its_ring_twice_still_knows_the_users_of_the_first() -> None:
    side = {"h1": ["h2"], "h2": ["h1"], "h3": [], "h4": []}
    world = World(
        hosts=list(side),
        init=lambda name: "consensus=2" if side[name] else "alone",
        address_range="10.0.0.0/27",
        copies=1,
        checked=False,
        dial=side.__getitem__,
    )
    for host in ("h1", "h3", "h4"):
        leased(answer(world, host, Allocate(f"first-on-{host}", None, 10_000)))
    user_outside(world)
    for host, to in (("h4", "h3"), ("h4", "h1"), ("h3", "h1")):
        answer(world, host, Connect(f"{to}:6783"))
        world.run_for(3_000)
        answer(world, host, Rejoin())
        world.run_for(10_000)
    assert len({one.disk.durable.meta["cluster"] for one in world.hosts.values()}) == 1

    answer(world, "h1", AddRange(EXTRA, 10_000))
    world.run_for(30_000)

    refusal(world, "h1", ClaimAddress("c", ip("10.9.0.1"), 28, 10_000, is_new=True), InUseError)


def test_a_release_does_not_say_that_a_brought_user_outside_the_ranges_has_no_address() -> None:
    world, _ = two_rings()
    bob = user_outside(world)
    world.run_for(5_000)
    give_up(world)

    refusal(world, "h5", Release("user:bob"), NotReadyError, f"has {bob.address} from another ring: add its range")

    answer(world, "h1", AddRange(EXTRA, 10_000))
    world.run_for(10_000)
    assert not any("range add" in str(answer(world, host, ShowStatus())) for host in GIVEN_UP)
    assert isinstance(answer(world, "h5", Release("user:bob")), LeaseList)


def test_the_range_that_status_asks_for_gives_nobody_the_address_of_a_brought_user() -> None:
    world, _ = two_rings()
    bob = user_outside(world)
    world.run_for(5_000)
    give_up(world, ["h5", "h6"])
    assert "ringipam range add" in str(answer(world, "h5", ShowStatus()))

    answer(world, "h1", AddRange(EXTRA, 10_000))
    container = leased(answer(world, "h1", Allocate("container", EXTRA, 10_000)))

    assert container.address != bob.address


@pytest.mark.parametrize("dry_run", [True, False])
def test_a_host_gives_up_its_ring_only_if_the_other_one_accepts_its_iprange(dry_run: bool) -> None:
    """Otherwise it is in no ring although `rejoin` has succeeded, and `range add` lets others issue its addresses."""
    world = World(hosts=1, init="alone", address_range="10.0.0.0/27", checked=False, dial=lambda _: [])
    other = world.add_host("h2", "alone", [], address_range="10.9.0.0/28")
    world.restart("h2")
    leased(answer(world, "h1", Allocate("first", None, 10_000)))
    lease = leased(answer(world, "h2", Allocate("old", None, 10_000)))
    ring = other.disk.durable.meta["cluster"]
    answer(world, "h2", Connect("h1:6783"))
    world.run_for(3_000)

    refusal(
        world,
        "h2",
        Rejoin(dry_run=dry_run),
        RequestError,
        "manages 10.0.0.0/27: restart this host without --iprange 10.9.0.0/28",
    )

    assert other.disk.durable.meta["cluster"] == ring

    world.crash("h2")
    other.settings = replace(other.settings, ranges=())
    world.restart("h2")
    world.run_for(3_000)
    give_up(world, ["h2"])
    answer(world, "h1", AddRange(parse_cidr("10.9.0.0/28"), 10_000))
    assert leased(answer(world, "h1", Allocate("new", lease.block, 10_000))).address != lease.address


def test_a_user_that_was_released_in_a_conflict_is_not_brought_again() -> None:
    world, lease = two_rings()
    leased(answer(world, "h1", ClaimAddress("container", lease.at, 27, 5_000)))
    give_up(world, ["h5"])
    assert isinstance(answer(world, "h5", Release(ANN)), LeaseList)

    give_up(world, ["h4", "h6"])
    world.run_for(700_000)

    assert answer(world, "h1", Leases(ANN, cluster=True)) == LeaseList(())


def test_a_user_in_conflict_is_not_dropped_with_the_containers_of_a_host() -> None:
    world, lease = two_rings()
    leased(answer(world, "h1", ClaimAddress("container", lease.at, 27, 5_000)))
    give_up(world, ["h5"])
    world.network.cut_between(["h5"], STAYS)
    world.run_for(12_000)
    answer(world, "h1", RemovePeers((world.hosts["h5"].settings.peer,), 10_000, off=True))
    world.network.mend_all()
    world.run_for(12_000)

    answer(world, "h5", Rejoin(drop_leases=True))
    world.run_for(1_000)

    assert ANN in str(answer(world, "h5", Leases(ANN)))
    refusal(world, "h5", Leave(5_000, drop_leases=True), RequestError)


def test_a_new_machine_does_not_get_the_address_of_a_brought_one_with_its_name() -> None:
    world, _ = two_rings()
    metal = Plan(pool={"metal": Pool("10.0.0.16/29")})
    for host in ("h1", "h4"):
        answer(world, host, Apply(metal))
    assert answer(world, "h4", PutMachine("m1", MAC)) is None
    brought = leased(answer(world, "h4", AddressMachine("m1", "metal", 8_000)))
    world.run_for(5_000)
    give_up(world)
    assert answer(world, "h1", ShowMachines())["machines"] == [], "the name looks free"

    refusal(world, "h1", PutMachine("m1", OTHER), InUseError, f"a machine m1 has {brought.address}")
    refusal(world, "h1", AddressMachine("m1", "metal", 8_000), NotFoundError)


def test_the_range_that_status_asks_for_gives_no_claim_the_address_of_a_brought_user() -> None:
    world, _ = two_rings()
    bob = user_outside(world)
    world.run_for(5_000)
    give_up(world, ["h5"])

    answer(world, "h1", AddRange(EXTRA, 10_000))

    refusal(world, "h1", ClaimAddress("c", bob.at, 28, 10_000, is_new=True), InUseError)


def second_ring(before: Verb, address: str) -> World:
    """h1 loses its disk, founds a second ring in which ann gets `address`, and returns as "Two rings" says."""
    world = World(
        hosts=3,
        address_range="10.0.0.0/26",
        init="consensus=3",
        copies=2,
        checked=False,
        dial=lambda name: [] if name == "h1" else ["h1", "h2", "h3"],
    )
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    world.run_for(5_000)
    leased(answer(world, "h1", before))
    world.run_for(8_000)
    former = world.hosts["h1"].settings.peer
    world.network.cut_between(["h1"], ["h2", "h3"])
    lose_disk(world, "h1", parse_init("alone", ()), run_ms=8_000)
    leased(answer(world, "h1", ClaimAddress(ANN, ip(address), 26, 9_000)))
    world.network.mend_all()
    answer(world, "h1", Connect("h2:6783"))
    world.run_for(3_000)
    answer(world, "h1", Rejoin())
    world.run_for(30_000)
    assert before.id in leases_on(world, "h1")
    answer(world, "h1", RemovePeers((former,), 10_000, off=True))
    world.run_for(60_000)
    return world


def test_a_brought_user_inside_a_restored_block_is_a_conflict() -> None:
    world = second_ring(AllocateBlock("net", 29, parse_cidr("10.0.0.8/29"), 5_000), "10.0.0.10")

    assert "10.0.0.10" in str(answer(world, "h2", Leases(ANN, cluster=True)))
    assert any(in_doubt(world, host) for host in world.hosts), "the block and ann both have 10.0.0.10"


def test_a_brought_user_keeps_the_address_of_a_restored_container() -> None:
    address = ip("10.0.0.10")
    world = second_ring(ClaimAddress("container", address, 26, 5_000), "10.0.0.10")
    shown = str(answer(world, "h1", ShowConflicts()))

    answer(world, "h1", Release("container"))
    answer(world, "h1", Resolve(address, address + 1))
    world.run_for(70_000)

    assert "10.0.0.10" not in allocate_all(world, "h1")
    assert leased(answer(world, "h2", Allocate(ANN, None, 5_000))).at == address
    assert ANN in shown


@pytest.mark.parametrize("mac", [MAC, OTHER], ids=["the same hardware", "other hardware"])
def test_a_name_that_a_cut_off_host_gives_to_a_machine_takes_no_address_from_a_brought_one(mac: str) -> None:
    world, _ = two_rings()
    assert answer(world, "h4", PutMachine("m1", MAC)) is None
    brought = leased(answer(world, "h4", ClaimAddress("machine:m1", ip("10.0.0.17"), 27, 8_000)))
    world.network.cut_between(["h3"], ["h1", "h2", *GIVEN_UP])
    give_up(world, ["h4"])

    assert answer(world, "h3", PutMachine("m1", mac)) is None
    world.network.mend_all()
    world.run_for(25_000)
    holder = world.hosts["h1"].disk.durable.register[brought.at].lease

    expected = ("machine:m1", {"mac": MAC}) if mac == MAC else ("m1.02-00-5e-10-00-01", {RENAMED: "1"})
    assert (holder.id, holder.labels) == expected


@pytest.mark.parametrize("address", ["10.0.0.20", "10.0.0.21"], ids=["one address", "two addresses"])
def test_machines_of_two_rings_that_are_given_up_stay_two_although_they_have_one_name(address: str) -> None:
    """Each host was launched on its own. The ring that stays has no machine of that name."""
    world = World(hosts=3, init="alone", address_range="10.0.0.0/27", copies=1, checked=False, dial=lambda _: [])
    leased(answer(world, "h1", Allocate("first", None, 10_000)))
    for host, mac, claimed in (("h2", MAC, "10.0.0.20"), ("h3", OTHER, address)):
        assert answer(world, host, PutMachine("m1", mac)) is None
        leased(answer(world, host, ClaimAddress("machine:m1", ip(claimed), 27, 8_000)))
    for host in "h2", "h3":
        answer(world, host, Connect("h1:6783"))
        world.run_for(3_000)
        answer(world, host, Rejoin())
        world.run_for(15_000)
    if address != "10.0.0.20":
        confirm_renamed(world)

    assert answer(world, "h1", RemoveMachine("m1")) is None
    world.run_for(35_000)

    assert address not in allocate_all(world, "h1", "h2", "h3"), "the machine from h3 has it"


def test_a_host_that_makes_no_copies_brings_the_users_too() -> None:
    world, lease = two_rings()
    world.run_for(5_000)
    for host in GIVEN_UP:
        world.crash(host)
    world.hosts["h5"].settings = replace(world.hosts["h5"].settings, copies=0)
    world.restart("h5")

    give_up(world, ["h5"])
    world.run_for(30_000)

    assert str(lease.address) not in allocate_all(world, *STAYS)


def test_a_brought_machine_is_not_taken_for_other_hardware_that_got_its_name_and_address_meanwhile() -> None:
    world, _ = two_rings()
    claim = ClaimAddress("machine:m1", ip("10.0.0.25"), 27, 8_000)
    assert answer(world, "h4", PutMachine("m1", MAC)) is None
    leased(answer(world, "h4", claim))
    world.network.cut_between(["h2", "h3"], ["h1", *GIVEN_UP])
    give_up(world, ["h4"])
    assert answer(world, "h3", PutMachine("m1", OTHER)) is None
    leased(answer(world, "h3", claim))
    world.network.mend_all()
    world.run_for(30_000)

    assert answer(world, "h3", RemoveMachine("m1")) is None
    for host in "h3", "h4":
        answer(world, host, Resolve(claim.address, claim.address + 1), may_fail=RequestError)
    world.run_for(90_000)

    assert "10.0.0.25" not in allocate_all(world, *STAYS), "the machine from h4 has it"


@pytest.mark.parametrize("end", [RemoveMachine("m1"), Release("machine:m1")], ids=["remove", "release"])
def test_a_brought_machine_does_not_end_with_other_hardware_that_has_just_got_its_name(end: Verb) -> None:
    """Its owner makes a device of it only some seconds later."""
    world, _ = two_rings()
    assert answer(world, "h4", PutMachine("m1", MAC)) is None
    leased(answer(world, "h4", ClaimAddress("machine:m1", ip("10.0.0.17"), 27, 8_000)))
    world.network.cut_between(["h3"], ["h1", "h2", *GIVEN_UP])
    give_up(world, ["h4"])
    assert answer(world, "h3", PutMachine("m1", OTHER)) is None
    world.network.mend_all()
    until(world, lambda: "machine/m1" in world.hosts["h4"].disk.durable.documents, 10_000)

    answer(world, "h4", end, may_fail=NotFoundError)  # the release finds nothing of that machine
    world.run_for(35_000)

    assert "10.0.0.17" not in allocate_all(world, "h1", "h4")


def test_a_host_of_the_ring_that_stays_returns_to_it_with_an_empty_disk_although_the_other_ring_dials_it() -> None:
    world, _ = two_rings()
    answer(world, "h4", Connect("h1:6783"))
    world.run_for(3_000)
    for other in ("h2", "h3"):
        world.cut("h1", other)
    lose_disk(world, "h1")

    world.run_for(4_000)
    world.network.mend_all()
    world.run_for(15_000)

    assert world.hosts["h1"].disk.durable.meta["cluster"] == world.hosts["h2"].disk.durable.meta["cluster"]
    assert "first-on-h1" in str(answer(world, "h1", Leases()))


def test_many_users_are_asked_for_without_pauses_and_status_counts_them() -> None:
    world = World(hosts=2, init="alone", address_range="10.0.0.0/22", copies=1, checked=False, dial=lambda _: [])
    leased(answer(world, "h1", ClaimAddress("first", parse_address("10.0.3.200"), 22, 5_000)))
    users = [leased(answer(world, "h2", Allocate(f"user:u{number}", None, 5_000))) for number in range(700)]
    answer(world, "h2", Connect("h1:6783"))
    world.run_for(3_000)
    answer(world, "h2", Rejoin())

    stays = world.hosts["h1"].disk
    until(world, lambda: bool(stays.durable.register), 10_000)
    assert "of users, machines or devices from a former ring" in str(answer(world, "h2", ShowStatus()))
    world.run_for(2_000)

    assert stays.durable.register.keys() == {user.at for user in users}
    assert "of users, machines or devices from a former ring" not in str(answer(world, "h2", ShowStatus()))


def test_two_rings_that_are_given_up_at_once_keep_their_users_in_the_ring_of_a_third_host() -> None:
    world = World(hosts=3, init="alone", address_range="10.0.0.0/27", copies=1, checked=False, dial=lambda _: [])
    ann = leased(answer(world, "h1", Allocate(ANN, None, 5_000)))
    leased(answer(world, "h2", ClaimAddress("web", FAR[0], 27, 5_000)))
    answer(world, "h1", Connect("h2:6783"))
    world.run_for(3_000)
    for host in ("h1", "h2"):
        submit(world, host, Rejoin())
    world.run_for(15_000)
    assert "`ringipam connect` one" in str(answer(world, "h1", ShowStatus()))

    answer(world, "h3", Prime(5_000))
    for host in ("h1", "h2"):
        answer(world, host, Connect("h3:6783"))
    world.run_for(30_000)

    assert not {str(ann.address), "10.0.0.20"} & allocate_all(world, "h3").keys()
    assert leased(answer(world, "h2", Allocate(ANN, None, 5_000))).address == ann.address


def test_a_block_gets_its_free_addresses_from_each_of_their_owners() -> None:
    world, _ = two_rings()
    block = parse_cidr("10.0.0.24/29")
    for host, address in ("h1", ip("10.0.0.28")), ("h2", ip("10.0.0.29")):
        leased(answer(world, host, ClaimAddress("old", address, 27, 5_000)))
        answer(world, host, Release("old"))
    leased(answer(world, "h4", AllocateBlock("net", 29, block, 20_000)))
    leased(answer(world, "h4", Allocate("c1", block, 5_000)))

    give_up(world)

    assert in_doubt(world, "h4") == ["10.0.0.1"], "only the first containers of both rings"
    assert leased(answer(world, "h4", Allocate("c2", block, 40_000))).at in block.range


OTHER_RANGE = parse_cidr("10.1.0.0/24")


def user_outside_the_ranges() -> tuple[World, Lease]:
    """A ring was given up, and the one that stays lacks the range of a user."""
    world, _ = two_rings()
    answer(world, "h4", AddRange(OTHER_RANGE, 9_000))
    answer(world, "h4", Release("first-on-h4"))
    lease = lease_for(world, "h4", Allocate("user:bob", OTHER_RANGE, 9_000))
    give_up(world)
    return world, lease


def test_status_asks_for_the_range_of_a_user_only_for_the_time_after_the_last_host() -> None:
    """The containers of the hosts that have not come yet are known to nobody in this ring."""
    world, _ = user_outside_the_ranges()

    assert "until all hosts of the other ring have joined. Then add a range" in str(answer(world, "h4", ShowStatus()))


def test_a_range_that_is_added_for_a_user_of_another_ring_gives_nobody_else_the_address() -> None:
    world, user = user_outside_the_ranges()

    answer(world, "h1", AddRange(OTHER_RANGE, 9_000))

    assert lease_for(world, "h1", Allocate("c1", OTHER_RANGE, 9_000)).at != user.at
    world.run_for(20_000)
    assert lease_for(world, "h2", Allocate(user.id, OTHER_RANGE, 9_000)).at == user.at
