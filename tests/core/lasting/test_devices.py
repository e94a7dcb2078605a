"""Devices and machines outside the cluster's hosts keep their addresses until an operator ends that."""

import pytest
from support.absences import remove
from support.holders import allocate_all, in_doubt, leased
from support.solo import ip
from support.verbs import answer, answer_or_refusal, cut_off, lose_disk, refusal, submit
from support.worlds import SOON_MS, allocate, world_of

from ringipam.api.cluster import Apply, Leave, RemovePeers
from ringipam.api.leases import (
    AllLeased,
    Allocate,
    AllocateAll,
    AllocateBlock,
    ClaimAddress,
    Leased,
    LeaseList,
    Leases,
    Reconcile,
    Release,
)
from ringipam.core.wire.gossip import CompareRegister
from ringipam.core.wire.leases import CopyLeases, StoreLasting
from ringipam.errors import InUseError, NotFoundError, NotReadyError, RequestError
from ringipam.features.machines.requests import AddressMachine, AssociateMachine, PutMachine, RemoveMachine
from ringipam.model.address import parse_cidr
from ringipam.model.forming import parse_init
from ringipam.model.plan import Plan, Pool

pytestmark = pytest.mark.long


MAC = "02:00:5e:10:00:01"


def test_a_printer_keeps_its_address_when_the_host_on_which_it_was_claimed_is_removed() -> None:
    """As in docs/address-plan.md."""
    world = world_of()
    printers = Plan(pool={"printers": Pool("10.0.0.192/26", managed=False)})
    answer(world, "h1", Apply(printers))
    world.run_for(2_000)
    address = ip("10.0.0.200")
    assert isinstance(answer(world, "h3", ClaimAddress("laser1", address, 26, 5_000)), Leased)
    world.run_for(5_000)
    world.orders.kill(world.hosts["h3"])
    world.run_for(12_000)
    answer(world, "h1", RemovePeers((world.hosts["h3"].settings.peer,), 10_000, off=True))
    world.run_for(35_000)
    refusal(world, "h1", ClaimAddress("laser2", address, 26, 5_000), InUseError)


def test_a_host_releases_only_the_devices_that_were_claimed_there() -> None:
    """Two hosts can use one id, as Weave's clients do."""
    world = world_of()
    answer(world, "h1", Apply(Plan(pool={"printers": Pool("10.0.0.192/26", managed=False)})))
    world.run_for(2_000)
    for host, address in (("h1", "10.0.0.200"), ("h2", "10.0.0.201"), ("h3", "10.0.0.202")):
        assert isinstance(answer(world, host, ClaimAddress("printer", ip(address), 26, 5_000)), Leased)
    world.run_for(5_000)

    def held() -> list[str]:
        return sorted(str(lease.address) for lease in answer(world, "h1", Leases("printer")).leases)

    assert [one.class_ for one in answer(world, "h1", Release("printer")).leases] == ["static"]
    world.run_for(2_000)
    assert held() == ["10.0.0.201", "10.0.0.202"]
    refusal(world, "h1", Release("printer"), NotFoundError, "h2")
    assert isinstance(answer(world, "h1", Release("printer", address=ip("10.0.0.202"))), LeaseList)
    world.run_for(2_000)
    assert held() == ["10.0.0.201"]
    container = answer(world, "h1", Allocate("printer", None, 5_000))
    assert isinstance(container, Leased)
    assert container.new


def test_users_cannot_set_the_labels_by_which_ringipam_knows_who_uses_an_address() -> None:
    world = world_of()
    labels = {"ending": "1", "used by m1": "1", "team": "web"}

    leased = answer(world, "h1", Allocate("user:ann", None, 5_000, labels=labels))

    assert isinstance(leased, Leased), leased
    assert leased.lease.labels == {"team": "web"}
    assert isinstance(answer(world, "h1", Release("user:ann")), LeaseList)


def test_a_machine_whose_removal_is_not_confirmed_keeps_its_address() -> None:
    world = world_of(3, address_range="10.0.0.0/27", checked=False)
    answer(world, "h1", Apply(Plan(pool={"metal": Pool("10.0.0.0/28")})))
    assert answer(world, "h1", PutMachine("m1", MAC)) is None
    leased = answer(world, "h1", AddressMachine("m1", "metal", 5_000))
    assert isinstance(leased, Leased), leased
    for other in ("h2", "h3"):
        world.cut("h1", other)

    refusal(world, "h1", RemoveMachine("m1"), NotReadyError, "not confirmed")
    world.run_for(35_000)
    refusal(world, "h1", ClaimAddress("container", leased.lease.at, 28, 5_000), InUseError)


def test_a_floating_address_is_not_attached_while_its_owner_is_on_the_other_side_of_a_partition() -> None:
    world = world_of(5, copies=1, address_range="10.0.0.0/27", checked=False)
    floating = answer(world, "h1", Allocate("user:ann", None, 5_000))
    assert isinstance(floating, Leased)
    assert answer(world, "h1", PutMachine("m1", MAC)) is None
    world.run_for(3_000)
    for host in ("h1", "h2"):
        for other in ("h3", "h4", "h5"):
            world.cut(host, other)
    world.run_for(12_000)

    refusal(world, "h3", AssociateMachine("m1", floating.lease.at), NotReadyError, "is not confirmed")
    answer(world, "h1", Release("user:ann"))


def test_an_address_is_claimed_for_a_device_only_once_another_host_has_stored_that() -> None:
    """Otherwise it would be lost with the host on which it was claimed."""
    world = world_of(checked=False)
    answer(world, "h1", Apply(Plan(pool={"printers": Pool("10.0.0.192/26", managed=False)})))
    world.run_for(2_000)
    owner = world.owner_of("10.0.0.200")
    for other in {"h1", "h2", "h3", "h4"} - {owner}:
        world.cut(owner, other)
    world.run_for(12_000)

    refusal(world, owner, ClaimAddress("laser1", ip("10.0.0.200"), 26, 3_000), NotReadyError)
    world.network.mend_all()
    world.run_for(5_000)

    assert isinstance(answer(world, owner, ClaimAddress("laser1", ip("10.0.0.200"), 26, 5_000)), Leased)


def test_a_device_of_another_host_with_the_same_id_has_its_address_for_itself() -> None:
    world = world_of()
    answer(world, "h1", Apply(Plan(pool={"printers": Pool("10.0.0.192/26", managed=False)})))
    world.run_for(2_000)
    assert isinstance(answer(world, "h2", ClaimAddress("printer", ip("10.0.0.200"), 26, 5_000)), Leased)

    refusal(world, "h3", ClaimAddress("printer", ip("10.0.0.200"), 26, 5_000), InUseError)
    assert isinstance(answer(world, "h2", ClaimAddress("printer", ip("10.0.0.200"), 26, 5_000)), Leased)


def test_an_address_for_a_device_that_is_claimed_together_with_another_is_known_to_all_hosts() -> None:
    world = world_of()
    answer(world, "h1", Apply(Plan(pool={"printers": Pool("10.0.0.0/28", managed=False)})))
    both = ClaimAddress("laser1", ip("10.0.0.9"), 28, 5_000), Allocate("laser1", None, 5_000)

    assert isinstance(answer(world, "h1", AllocateAll(both, 5_000)), AllLeased)

    world.run_for(3_000)
    assert all(ip("10.0.0.9") in host.disk.durable.register for host in world.hosts.values())


def test_a_repeated_release_of_a_container_does_not_end_a_device_of_a_host_that_is_gone() -> None:
    world = world_of(checked=False)
    answer(world, "h1", Apply(Plan(pool={"p": Pool("10.0.0.192/26", managed=False)})))
    world.run_for(2_000)
    address = ip("10.0.0.200")
    leased(answer(world, "h3", ClaimAddress("db", address, 26, 5_000)))
    answer(world, "h3", Leave(20_000))
    world.run_for(10_000)
    allocate(world, "h1", ["db"])

    answer(world, "h1", Release("db"))
    refusal(world, "h1", Release("db"), NotFoundError, "was claimed on h3")

    refusal(world, "h1", ClaimAddress("other", address, 26, 5_000), InUseError)


@pytest.mark.parametrize("is_alone", [False, True])
def test_a_printer_outlives_a_host_that_leaves_right_after_it_has_got_a_pool(is_alone: bool) -> None:
    world, address = world_of(), ip("10.0.0.200")
    leased(answer(world, "h3", ClaimAddress("printer", address, 24, 5_000)))
    down = ["h1", "h2", "h4"] if is_alone else []
    for name in down:
        world.crash(name)
    world.run_for(30_000)
    answer(world, "h3", Apply(Plan(pool={"printers": Pool("10.0.0.192/26", managed=False)})))

    left = answer_or_refusal(world, "h3", Leave(20_000, drop_leases=True))

    assert ("no other host knows the device printer" if is_alone else "heirs") in str(left)
    for name in down:
        world.restart(name)
    world.run_for(20_000)
    refusal(world, "h1", ClaimAddress("other", address, 26, 5_000), InUseError)


def test_attaching_an_address_does_not_decide_which_of_two_machines_has_their_name() -> None:
    """Both sides of a partition gave the name to other hardware. The one that loses it would lose its address."""
    world = world_of(checked=False)
    floating = leased(answer(world, "h1", Allocate("user:ann", None, 5_000)))
    world.network.cut_between(["h1", "h2"], ["h3", "h4"])
    world.run_for(12_000)
    macs = {}
    for host, mac in (("h1", MAC), ("h3", "02:00:5e:10:00:02")):
        assert answer(world, host, PutMachine("m1", mac)) is None
        macs[leased(answer(world, host, Allocate("machine:m1", None, 8_000))).at] = mac
    world.network.mend_all()
    world.run_for(10_000)

    refusal(world, "h1", AssociateMachine("m1", floating.at), RequestError, "at the same time")
    world.run_for(25_000)

    assert {at: world.hosts["h1"].disk.durable.register[at].lease.mac for at in macs} == macs


def test_a_machine_is_not_told_the_address_of_other_hardware_that_got_its_name_at_the_same_time() -> None:
    """The request waits until its host is back. Without DHCP, the operator would configure what it answers."""
    world = world_of(checked=False)
    answer(world, "h1", Apply(Plan(pool={"metal": Pool("10.0.0.0/28")})))
    world.run_for(3_000)
    cut_off(world, "h4")
    world.run_for(12_000)
    for host, mac in (("h1", MAC), ("h4", "02:00:5e:10:00:02")):
        assert answer(world, host, PutMachine("m1", mac)) is None
    first = leased(answer(world, "h1", AddressMachine("m1", "metal", 8_000)))

    second = world.ask("h4", AddressMachine("m1", "metal", 30_000))
    world.network.mend_all()
    world.run_for(10_000)

    assert isinstance(second.answer, RequestError), second.answer
    assert "ringipam machine add m1" in second.answer.message
    assert answer(world, "h4", PutMachine("m1", MAC)) is None
    assert leased(answer(world, "h4", AddressMachine("m1", "metal", 8_000))).at == first.at


def test_a_removal_whose_caller_has_gone_ends_no_lease_that_the_machine_was_told_since() -> None:
    """It waits for the owner of a floating address, and the operator interrupts it."""
    world = world_of(checked=False)
    floating = leased(answer(world, "h3", Allocate("user:ann", None, 5_000)))
    answer(world, "h1", PutMachine("m1", MAC))
    own = leased(answer(world, "h1", Allocate("machine:m1", None, 5_000)))
    assert answer(world, "h1", AssociateMachine("m1", floating.at)) is None
    world.crash("h3")
    removal = world.ask("h1", RemoveMachine("m1"))
    world.run_for(1_000)

    world.cancel(removal)
    assert leased(answer(world, "h1", Allocate("machine:m1", None, 8_000))).at == own.at
    world.restart("h3")
    world.run_for(40_000)

    assert str(own.address) not in allocate_all(world, "h1")


@pytest.mark.parametrize("is_repeated", [False, True])
def test_a_machine_whose_removal_was_interrupted_keeps_its_floating_address_until_it_is_repeated(
    is_repeated: bool,
) -> None:
    """Only the note on the lease stops a release by a host that has not heard of the machine."""
    world = world_of()
    floating = leased(answer(world, "h3", Allocate("user:ann", None, 5_000)))
    answer(world, "h1", PutMachine("m1", MAC))
    assert answer(world, "h1", AssociateMachine("m1", floating.at)) is None
    world.run_for(2_000)
    world.network.slow("h1", "h3", 200)

    removal = world.ask("h1", RemoveMachine("m1"))
    world.run_for(100)
    world.cancel(removal)
    if is_repeated:
        assert answer(world, "h1", RemoveMachine("m1")) is None
    world.run_for(5_000)

    [lease] = answer(world, "h3", Leases("user:ann")).leases
    assert list(lease.used_by) == ([] if is_repeated else ["m1"])


def test_an_allocated_address_that_its_holder_has_claimed_is_kept_by_reconcile() -> None:
    world = world_of()
    [lease] = allocate(world, "h1", ["db"])
    leased(answer(world, "h1", ClaimAddress("db", lease.at, 24, 5_000)))

    assert [one.id for one in answer(world, "h1", Reconcile(frozenset(), 0)).leases] == ["first"]


def test_an_allocated_address_that_is_claimed_for_a_device_outlives_its_host() -> None:
    world = world_of(checked=False)
    [lease] = allocate(world, "h3", ["laser1"])
    answer(world, "h3", Apply(Plan(pool={"printers": Pool("10.0.0.128/28", managed=False)})))
    leased(answer(world, "h3", ClaimAddress("laser1", lease.at, 28, 5_000)))
    world.crash("h3")
    world.run_for(12_000)
    answer(world, "h1", RemovePeers((world.hosts["h3"].settings.peer,), 10_000, off=True))

    refusal(world, "h1", ClaimAddress("laser2", lease.at, 28, 5_000), InUseError)


def test_a_host_that_is_cut_off_does_not_tell_a_device_its_former_address_together_with_another() -> None:
    world, printers = world_of(checked=False), parse_cidr("10.0.0.192/26")
    answer(world, "h3", Apply(Plan(pool={"printers": Pool(str(printers), managed=False)})))
    lease = leased(answer(world, "h3", ClaimAddress("laser1", ip("10.0.0.200"), 26, 5_000)))
    former = world.hosts["h3"].settings.peer
    world.run_for(SOON_MS)
    lose_disk(world, "h3", down_ms=3_000, run_ms=15_000)
    remove(world, "h1", former)
    both = AllocateAll((Allocate("laser1", printers, 5_000), Allocate("laser1", None, 5_000)), 5_000)
    answer(world, "h3", Release("laser1", answer(world, "h3", both).leased[1].lease.at))
    cut_off(world, "h3")
    world.run_for(12_000)
    answer(world, "h1", Release("laser1", lease.at))
    leased(answer(world, "h1", ClaimAddress("laser2", lease.at, 26, 5_000)))

    refusal(world, "h3", both, NotReadyError)


def test_a_host_that_is_alone_answers_the_claim_of_an_allocated_address_for_a_device() -> None:
    world = world_of(1, checked=False)
    [lease] = allocate(world, "h1", ["laser1"])
    answer(world, "h1", Apply(Plan(pool={"printers": Pool("10.0.0.0/28", managed=False)})))

    assert leased(answer(world, "h1", ClaimAddress("laser1", lease.at, 28, 5_000))).class_ == "static"


def test_a_floating_address_is_not_released_while_it_is_being_attached() -> None:
    world = world_of(address_range="10.0.0.0/27", checked=False)
    floating = leased(answer(world, "h1", Allocate("user:ann", None, 5_000)))
    assert answer(world, "h1", PutMachine("m1", MAC)) is None
    world.run_for(3_000)

    submit(world, "h1", Release("user:ann"), may_fail=NotReadyError)
    answer(world, "h1", AssociateMachine("m1", floating.at))
    world.run_for(35_000)

    assert str(floating.address) not in allocate_all(world, "h1")


def test_a_block_is_restored_although_a_claim_in_it_lies_in_a_pool_that_is_not_managed() -> None:
    """If that claim became a device, it would look as if the block had ended before."""
    world = world_of(address_range="10.0.0.0/26", checked=False)
    block = leased(answer(world, "h2", AllocateBlock("net", 29, None, 5_000)))
    leased(answer(world, "h2", ClaimAddress("inside", block.at + 3, 29, 5_000)))
    for pools in {"net": Pool(str(block.subnet), managed=False)}, {}:
        answer(world, "h1", Apply(Plan(pool=pools)))
        world.run_for(5_000)
    former = world.hosts["h2"].settings.peer

    world.run_for(SOON_MS)
    lose_disk(world, "h2", down_ms=3_000, run_ms=15_000)
    remove(world, "h1", former)
    world.run_for(60_000)

    assert not [address for address in allocate_all(world, "h1") if ip(address) in block.span]


@pytest.mark.parametrize("unsaid", [(), (CompareRegister, StoreLasting)], ids=["register first", "replica first"])
def test_a_claim_that_became_a_device_is_in_no_conflict_with_its_own_old_replica(unsaid: tuple[type, ...]) -> None:
    world, address = world_of(checked=False), ip("10.0.0.200")
    claimed = leased(answer(world, "h2", ClaimAddress("laser", address, 26, 20_000)))
    world.run_for(5_000)
    world.network.unsaid = frozenset({CopyLeases})
    answer(world, "h1", Apply(Plan(pool={"printers": Pool("10.0.0.192/26", managed=False)})))
    world.run_for(10_000)
    assert address in world.hosts["h1"].disk.durable.register
    world.crash("h2")
    world.lose_disk(world.hosts["h2"], parse_init("observer", world.hosts["h2"].settings.dial))
    world.network.unsaid = frozenset(unsaid)
    world.restart("h2")
    world.run_for(10_000)
    world.network.unsaid = frozenset()
    world.run_for(30_000)

    assert in_doubt(world, "h2") == []
    assert [lease.lease for lease in answer(world, "h2", Leases("laser")).leases] == [claimed.lease]


def test_a_claim_is_for_a_device_while_a_pool_from_the_other_side_of_a_partition_overlaps() -> None:
    world = world_of()
    cut_off(world, "h1")
    answer(world, "h1", Apply(Plan(pool={"apps": Pool("10.0.0.128/25")})))
    answer(world, "h3", Apply(Plan(pool={"printers": Pool("10.0.0.240/28", managed=False)})))
    world.network.mend_all()
    world.run_for(20_000)

    answer(world, "h3", ClaimAddress("laser", ip("10.0.0.242"), 28, 5_000))
    world.run_for(5_000)

    assert [str(lease.address) for lease in answer(world, "h1", Leases("laser")).leases] == ["10.0.0.242"]
