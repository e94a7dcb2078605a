"""An old disk or a clone grants an address again, and both hosts give it to a user. Neither user is forgotten."""

import pytest
from support.holders import in_doubt, leased
from support.verbs import answer, answer_or_refusal, refusal
from support.worlds import world_of

from ringipam.api.cluster import RemovePeers, Resolve
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, Release
from ringipam.api.request import Verb
from ringipam.api.views import ShowConflicts
from ringipam.core.durable import Stored
from ringipam.errors import RequestError, RequestTimeoutError
from ringipam.features.machines.requests import PutMachine
from ringipam.model.address import Cidr, address_text
from sim.assembly import World

pytestmark = pytest.mark.long


def parted(first: str, second: str) -> tuple[World, int, Stored]:
    """`first`, h3 and h4 are on one side of a partition. Also returns an address of h3, and a copy of its disk."""
    world = world_of(hosts=5, copies=1, checked=False)
    donor = world.hosts["h3"]
    assert donor.peer is not None
    assert donor.peer.ring is not None
    address = next(iter(donor.peer.ring.ranges_of(donor.settings.peer)))[0] + 9
    earlier = donor.disk.read()
    world.network.cut_between([first, "h3", "h4"], [second, "h5"])
    world.run_for(15_000)
    return world, address, earlier


def swap_sides(world: World, earlier: Stored, first: str = "h1", second: str = "h2") -> None:
    """h3 gets its earlier disk, and starts on the other side."""
    world.crash("h3")
    world.went_back(world.hosts["h3"], earlier, "its disk was put back")
    world.network.mend_all()
    world.network.cut_between([first, "h4"], [second, "h3", "h5"])
    world.restart("h3")
    world.run_for(15_000)


def granted_apart(first: str, second: str) -> tuple[World, int, str]:
    """h3 grants an address to `first` for ann, and forgets that. Then it grants it to `second` for bob.

    The two cannot reach each other. Also returns the peer of h3.
    """
    world, address, earlier = parted(first, second)
    peer = world.hosts["h3"].settings.peer
    leased(answer(world, first, ClaimAddress("user:ann", address, 24, 20_000)))
    swap_sides(world, earlier, first, second)
    leased(answer(world, second, ClaimAddress("user:bob", address, 24, 20_000)))
    return world, address, peer


def granted_twice(first: str, second: str) -> tuple[World, int]:
    """The two sides meet, and the former peer of h3 is removed."""
    world, address, peer = granted_apart(first, second)
    world.network.mend_all()
    world.run_for(30_000)
    assert world.hosts["h3"].settings.peer != peer
    answer(world, "h3", RemovePeers((peer,), 20_000, off=True))
    world.run_for(10_000)
    return world, address


@pytest.mark.parametrize(("first", "second"), [("h1", "h2"), ("h2", "h1")])
def test_the_conflict_names_the_user_that_lost_its_lease_and_lasts_until_it_is_resolved_there(
    first: str, second: str
) -> None:
    world, address = granted_twice(first, second)
    shown, (lost, kept) = address_text(address), ("user:ann", "user:bob")[:: 1 if first == "h1" else -1]

    [conflict] = answer(world, "h1", ShowConflicts())["conflicts"]
    assert [lease["id"] for lease in conflict["leases"]] == [kept]
    assert conflict["advice"].startswith(f"{lost} ")
    assert in_doubt(world, "h2") == [shown], "the owner has not been told"

    def resolve(*hosts: str) -> None:
        for host in hosts:
            if in_doubt(world, host):
                answer(world, host, Resolve(address, address + 1, False), may_fail=RequestError)
        world.run_for(60_000)

    resolve("h2", "h3", "h4", "h5")
    assert in_doubt(world, "h2") == [shown]
    resolve("h1")
    assert in_doubt(world, "h1") == [shown], "nobody has said that the user has given it up"
    answer(world, "h1", Release(lost, address))
    resolve("h1")
    resolve("h2", "h3", "h4", "h5")
    assert not any(in_doubt(world, host) for host in world.hosts)


@pytest.mark.parametrize("meets", ["h3", "h5"])
def test_the_host_that_keeps_the_address_hears_of_both_grants_as_soon_as_any_host_has(meets: str) -> None:
    """The claim of h2 wins, so no rumour brings it the other one. Yet only h2 can still issue the address."""
    world, address, _ = granted_apart("h1", "h2")
    answer(world, "h2", Release("user:bob"))
    world.network.mend_all()
    world.network.cut_between(["h1", "h4"], [host for host in ("h2", "h3", "h5") if host != meets])
    disks = [host.disk for host in world.hosts.values()]
    for _ in range(3_000):
        if any(disk.durable.conflicts for disk in disks):
            break
        world.run_for(10)

    world.run_for(50)

    refusal(world, "h2", ClaimAddress("web", address, 24, 0), RequestTimeoutError)  # ann has it
    assert in_doubt(world, "h2") == [address_text(address)]


@pytest.mark.parametrize("is_released", [False, True])
def test_a_user_is_named_if_its_host_keeps_the_address_and_loses_the_lease(is_released: bool) -> None:
    """h1 has merged ranges since it gave the lease. So its claim is the latest, and that of its lease is not."""
    world, address, earlier = parted("h1", "h2")
    leased(answer(world, "h1", ClaimAddress("user:ann", address, 24, 20_000)))
    for at in range(address + 1, address + 5):
        leased(answer(world, "h4", ClaimAddress("short", at, 24, 20_000)))
        answer(world, "h4", Release("short"))
        leased(answer(world, "h1", ClaimAddress(f"web{at}", at, 24, 20_000)))
        world.run_for(12_000)
    swap_sides(world, earlier)
    leased(answer(world, "h2", ClaimAddress("short", address, 24, 20_000)))
    answer(world, "h2", Release("short"))
    leased(answer(world, "h5", ClaimAddress("user:bob", address, 24, 20_000)))
    if is_released:
        answer(world, "h5", Release("user:bob"))

    world.network.mend_all()
    world.run_for(60_000)

    assert not isinstance(answer_or_refusal(world, "h1", ClaimAddress("web", address, 24, 5_000)), Leased)
    assert "user:ann" in str(answer(world, "h1", ShowConflicts()))


@pytest.mark.parametrize("is_resolved", [False, True])
def test_a_claim_by_the_other_host_does_not_end_the_conflict_that_names_a_user(is_resolved: bool) -> None:
    world, address, earlier = parted("h1", "h2")
    leased(answer(world, "h1", ClaimAddress("user:ann", address, 24, 20_000)))
    leased(answer(world, "h4", ClaimAddress("short", address + 1, 24, 20_000)))
    answer(world, "h4", Release("short"))
    leased(answer(world, "h1", ClaimAddress("db", address + 1, 24, 20_000)))
    world.run_for(12_000)
    swap_sides(world, earlier)
    leased(answer(world, "h5", ClaimAddress("user:bob", address, 24, 20_000)))
    world.network.mend_all()
    world.run_for(60_000)
    answer(world, "h5", Release("user:bob"))
    if is_resolved:
        answer(world, "h5", Resolve(address, address + 1))
        world.run_for(60_000)

    refusal(world, "h5", ClaimAddress("web", address, 24, 5_000), RequestTimeoutError)
    assert "user:ann" in str(answer(world, "h1", ShowConflicts()))


def test_a_conflict_over_several_addresses_names_every_user_that_lost_its_lease() -> None:
    world, address, earlier = parted("h1", "h2")
    for at in address, address + 1:
        leased(answer(world, "h1", ClaimAddress(f"user:first{at}", at, 24, 20_000)))
    swap_sides(world, earlier)
    for at in address, address + 1:
        leased(answer(world, "h2", ClaimAddress(f"user:second{at}", at, 24, 20_000)))

    world.network.mend_all()
    world.run_for(60_000)

    shown = str(answer(world, "h1", ShowConflicts()))
    assert [at for at in (address, address + 1) if f"user:first{at}" not in shown] == []


@pytest.mark.parametrize("holders", [["machine:m1"], ["user:ann", "machine:m1"], ["machine:m1", "user:ann"]])
def test_the_advice_for_a_machine_that_lost_its_lease_says_that_dhcp_outlasts_it(holders: list[str]) -> None:
    world, address, earlier = parted("h1", "h2")
    assert answer(world, "h1", PutMachine("m1", "02:00:00:00:00:01")) is None
    for at, holder in enumerate(holders, address):
        leased(answer(world, "h1", ClaimAddress(holder, at, 24, 20_000)))
    swap_sides(world, earlier)
    for at, _ in enumerate(holders, address):
        leased(answer(world, "h2", ClaimAddress(f"user:bob{at}", at, 24, 20_000)))

    world.network.mend_all()
    world.run_for(60_000)

    [conflict] = answer(world, "h1", ShowConflicts())["conflicts"]
    assert conflict["advice"].startswith(f"{holders[0]} ")
    before_resolving, _ = conflict["advice"].split("Then run `ringipam conflicts resolve")
    assert "Restart machine:m1: an address from DHCP outlasts its lease" in before_resolving


@pytest.mark.parametrize("wait_ms", [300, 600, 900, 1_200])
def test_a_user_is_named_although_the_donor_was_removed_and_runs_again(wait_ms: int) -> None:
    world, address, peer = granted_apart("h1", "h2")
    leased(answer(world, "h3", ClaimAddress("service", address - 5, 24, 20_000)))
    world.crash("h3")
    world.network.mend_all()
    world.run_for(20_000 + wait_ms)
    answer(world, "h1", RemovePeers((peer,), 20_000, off=True))

    world.restart("h3")
    world.run_for(30_000)

    assert "user:ann" in str(answer(world, "h1", ShowConflicts()))


def test_a_removed_host_that_is_switched_on_does_not_report_a_user_that_was_released_since() -> None:
    world = world_of(checked=False)
    ann = leased(answer(world, "h2", Allocate("user:ann", None, 20_000)))
    world.crash("h2")
    world.run_for(20_000)
    answer(world, "h1", RemovePeers((world.hosts["h2"].settings.peer,), 20_000, off=True))
    answer(world, "h1", Release("user:ann"))
    world.run_for(40_000)
    leased(answer(world, "h1", ClaimAddress("user:bob", ann.at, 24, 20_000)))

    world.restart("h2")
    world.run_for(40_000)

    assert in_doubt(world, "h1") == []


@pytest.mark.parametrize("is_block", [True, False])
def test_s34_a_resolution_does_not_count_for_a_user_that_becomes_known_after_it(is_block: bool) -> None:
    world, address, earlier = parted("h1", "h2")
    start, former = address // 4 * 4, world.hosts["h3"].settings.peer

    def request(holder: str) -> Verb:
        block = AllocateBlock(holder, 30, Cidr(start, 30), 20_000)
        return block if is_block else ClaimAddress(holder, start + 1, 24, 20_000)

    leased(answer(world, "h1", request("short")))
    answer(world, "h1", Release("short"))
    world.run_for(5_000)
    swap_sides(world, earlier)
    leased(answer(world, "h2", request("db")))
    world.add_host("h6", "observer", ["h1", "h4"])
    world.network.cut_between(["h6"], ["h2", "h3", "h5"])
    if world.hosts["h6"].peer is None:
        world.restart("h6")
    world.run_for(15_000)
    world.network.mend_all()
    world.network.cut_between(["h1", "h6"], ["h2", "h3", "h4", "h5"])
    world.run_for(30_000)
    ann = leased(answer(world, "h1", ClaimAddress("user:ann", start + 1, 24, 20_000)))
    assert "h1" in answer(world, "h2", Resolve(start, start + 4, take=is_block))["waits_for"]

    world.network.mend_all()
    world.run_for(90_000)
    answer(world, "h3", RemovePeers((former,), 20_000, off=True))
    world.run_for(60_000)

    assert in_doubt(world, "h2"), f"db and user:ann both have {ann.address}"
