"""An address of a group is used by nobody else, whatever happens to the plan, the ranges or the network."""

from dataclasses import replace
from typing import Any, Literal

import pytest
from group_daemons import Daemons
from group_worlds import WEB, Mode, ring_with_daemons
from support.holders import allocate_all, apply, in_doubt, leased
from support.solo import ip
from support.verbs import answer, answer_or_refusal, lose_disk, refusal, submit, until

from ringipam.api.cluster import AddRange, Apply, RemovePeers
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased
from ringipam.api.views import ShowStatus, Why
from ringipam.core.wire.leases import ChangeLasting
from ringipam.core.wire.links import Envelope
from ringipam.errors import InUseError, NotReadyError, RequestTimeoutError
from ringipam.features.virtual.requests import MoveGroup, ShowGroups
from ringipam.model.address import parse_cidr
from ringipam.model.lease import MODE, spare_id
from ringipam.model.plan import Group, Plan, Pool
from sim.assembly import World

pytestmark = pytest.mark.long


@pytest.mark.parametrize("holder", ["container", "user:ann"])
def test_a_group_that_is_up_takes_no_address_that_somebody_has(holder: str) -> None:
    world, daemons = ring_with_daemons(address_range="10.0.0.0/26")
    apply(world, "h1", web=Group(("10.0.0.20/26",), prefer="h1"))
    world.run_for(15_000)
    assert daemons.up(WEB) == ["h1"]
    held = answer(world, "h2", Allocate(holder, None, 5_000))
    assert isinstance(held, Leased)

    apply(world, "h1", web=Group(("10.0.0.20/26", held.lease.interface), prefer="h1"))
    world.run_for(15_000)

    assert daemons.up(held.lease.at) == [], f"{holder} has it"
    assert daemons.up(WEB) == ["h1"], "the group keeps what it has"


def test_a_new_range_gives_no_container_an_address_that_a_group_has() -> None:
    """The old range is full, so containers ask again as soon as there is a new one."""
    world, daemons = ring_with_daemons(address_range="10.0.0.0/29")
    apply(world, "h1", web=Group(("10.1.0.1/24",), prefer="h1"))
    world.run_for(15_000)
    assert daemons.up(ip("10.1.0.1")) == ["h1"]

    answer(world, "h2", AddRange(parse_cidr("10.1.0.0/24"), 10_000))
    found = answer(world, "h2", Allocate("container", parse_cidr("10.1.0.0/24"), 10_000))

    assert isinstance(found, Leased), found
    assert str(found.lease.address) != "10.1.0.1", "the group web is up there"


@pytest.mark.parametrize("mode", ["majority", "available"])
def test_a_group_that_is_deleted_keeps_its_address_until_the_host_that_has_it_knows_that(mode: Mode) -> None:
    """The group began on h1, which still owns its address, and has moved to h5."""
    world, daemons = ring_with_daemons(5, "10.0.0.0/26")
    daemons.shared.update([WEB] if mode == "available" else [])
    apply(world, "h1", web=Group(("10.0.0.20/26",), prefer="h1", mode=mode))
    world.run_for(75_000)
    assert answer(world, "h1", MoveGroup("web", "h5")) is None
    world.run_for(5_000)
    assert (daemons.up(WEB), world.owner_of("10.0.0.20")) == (["h5"], "h1")

    for host in ("h1", "h2"):
        for other in ("h3", "h4", "h5"):
            world.cut(host, other)
    apply(world, "h1")
    world.run_for(20_000)
    issued = allocate_all(world, "h1", "h2")

    assert daemons.up(WEB) == ["h5"], "that host cannot know that the group was deleted"
    assert "10.0.0.20" not in issued


@pytest.mark.parametrize("missing", ["off", "fenced"])
def test_why_names_the_host_that_holds_up_the_end_of_the_lease_of_a_group(missing: str) -> None:
    world, _ = ring_with_daemons(address_range="10.0.0.0/26")
    apply(world, "h1", web=Group(("10.0.0.20/26",), prefer="h1"))
    clone = world.copy_host(world.hosts["h3"], "clone")
    leased(answer(world, "h3", Allocate("unknown-to-the-clone", None, 5_000)))
    world.run_for(15_000)
    world.crash("h3")
    if missing == "fenced":
        clone.start()

    apply(world, "h1")
    world.run_for(100_000)

    assert bool(clone.fenced) == (missing == "fenced")
    assert [answer(world, host, Why(WEB, 2_000))["waits_for"] for host in ("h1", "h2")] == [["h3"], ["h3"]]


def test_a_clone_does_not_say_for_its_twin_that_an_address_is_down() -> None:
    """The original has the group up, and is linked with h4 only. The owner of the address asks the clone."""
    world, daemons = ring_with_daemons(4, "10.0.0.0/26")
    daemons.shared.add(WEB)
    apply(world, "h1", web=Group(("10.0.0.20/26",), prefer="h1", mode="available"))
    world.run_for(15_000)
    assert answer(world, "h1", MoveGroup("web", "h3")) is None
    world.run_for(5_000)
    assert (daemons.up(WEB), world.owner_of("10.0.0.20")) == (["h3"], "h1")
    clone = world.copy_host(world.hosts["h3"], "clone")
    world.network.cut_between(["h3"], ["h1", "h2", "clone"])
    world.cut("clone", "h4")
    clone.start()
    world.run_for(3_000)
    world.hosts["h3"].paused_until = world.loop.now + 120_000

    apply(world, "h1")
    world.run_for(100_000)

    refusal(world, "h1", ClaimAddress("container", WEB, 26, 5_000), InUseError)


def test_a_group_that_changes_to_majority_is_up_on_one_host_even_if_the_former_one_is_cut_off() -> None:
    world, daemons = ring_with_daemons(address_range="10.0.0.0/26")
    daemons.shared.add(WEB)  # until the change, it may be up on both sides
    apply(world, "h1", web=Group(("10.0.0.20/26",), prefer="h1", mode="available"))
    world.run_for(15_000)
    for other in ("h2", "h3"):
        world.cut("h1", other)

    apply(world, "h2", web=Group(("10.0.0.20/26",), prefer="h1", mode="majority"))
    world.run_for(20_000)

    assert daemons.up(WEB) == ["h1"], "it does not know of the change"


def test_nobody_can_claim_an_address_that_a_group_has_outside_the_ranges() -> None:
    """Clients of Weave's API can claim any address."""
    world, daemons = ring_with_daemons()
    apply(world, "h1", web=Group(("192.0.2.1/24",), prefer="h1"))
    world.run_for(15_000)
    assert daemons.up(ip("192.0.2.1")) == ["h1"]

    refusal(world, "h2", ClaimAddress("container", ip("192.0.2.1"), 24, 5_000, outside=True), InUseError)


def parted_as_a_range_is_added() -> tuple[World, Daemons]:
    """h1, h2 and h5 have agreed to a new range, and do not know that it was added."""
    world, daemons = ring_with_daemons(5, "10.0.0.0/28")
    submit(world, "h3", AddRange(parse_cidr("10.1.0.0/24"), 10_000))
    until(world, lambda: len(world.hosts["h3"].disk.durable.ranges) > 1, 10_000)
    for host in ("h3", "h4"):
        for other in ("h1", "h2", "h5"):
            world.cut(host, other)
    world.run_for(3_000)
    assert len(world.hosts["h1"].disk.durable.ranges) == 1
    return world, daemons


@pytest.mark.parametrize("then", ["nothing", "another range is tried", "a disk is lost"])
def test_a_group_does_not_come_up_in_a_range_that_was_perhaps_added(then: str) -> None:
    world, daemons = parted_as_a_range_is_added()
    if then == "another range is tried":
        world.run_for(12_000)
        for host in "h2", "h1":
            refusal(world, host, AddRange(parse_cidr("10.2.0.0/24"), 2_000), RequestTimeoutError)
        world.run_for(3_000)
    elif then == "a disk is lost":
        lose_disk(world, "h1", run_ms=10_000)

    apply(world, "h1", web=Group(("10.1.0.5/24",), prefer="h1", mode="majority" if then == "nothing" else "available"))
    world.run_for(15_000)

    assert daemons.up(ip("10.1.0.5")) == []


def test_a_group_that_is_up_where_somebody_else_has_the_address_is_a_conflict() -> None:
    """A release that knows no leases of groups brings it up, for example."""
    world, daemons = parted_as_a_range_is_added()
    for host in ("h1", "h2", "h5"):
        peer = world.hosts[host].peer
        assert peer is not None
        peer.state.ranges.may_contain = lambda _: False
    apply(world, "h1", web=Group(("10.1.0.5/24",), prefer="h1"))
    world.run_for(15_000)
    assert daemons.up(ip("10.1.0.5")) == ["h1"]
    assert isinstance(answer(world, "h3", ClaimAddress("c", ip("10.1.0.5"), 24, 5_000)), Leased)

    world.network.mend_all()
    world.run_for(60_000)

    assert in_doubt(world, "h1") == ["10.1.0.5"]
    assert in_doubt(world, "h3") == ["10.1.0.5"]


def test_a_group_takes_no_address_out_of_a_block_of_spare_addresses() -> None:
    """The host has the whole block on its interface."""
    world, daemons = ring_with_daemons()
    spares = answer(world, "h2", AllocateBlock(spare_id("public", 0), 29, parse_cidr("10.0.0.24/29"), 5_000))
    assert isinstance(spares, Leased)

    apply(world, "h1", web=Group(("10.0.0.27/29",), prefer="h1"))
    world.run_for(15_000)

    assert daemons.up(ip("10.0.0.27")) == []
    refusal(world, "h2", ClaimAddress("c", ip("10.0.0.28"), 29, 5_000), InUseError)


@pytest.mark.parametrize("mode", ["", "available"])
def test_a_group_without_a_mode_gets_a_majority_once_there_are_three_hosts(mode: Literal["", "available"]) -> None:
    world = World(hosts=3, copies=1, address_range="10.0.0.0/24", init="consensus=2", checked=False, start=False)
    daemons = Daemons(world)
    for host in ("h1", "h2"):
        world.hosts[host].start()
    assert isinstance(answer(world, "h1", Allocate("first", None, 20_000)), Leased)
    apply(world, "h1", web=Group(("10.0.0.9/24", "192.0.2.9/24"), prefer="h1", mode=mode))
    world.run_for(10_000)
    assert mode_of(world) == "available"
    addresses = ip("10.0.0.9"), ip("192.0.2.9")
    before = [daemons.up(at) for at in addresses]
    assert all(before)

    world.hosts["h3"].start()
    for _ in range(350):
        world.run_for(100)
        assert [daemons.up(at) for at in addresses] == before, "no client notices"
        shown: Any = answer(world, "h1", ShowGroups())
        assert shown["groups"][0]["mode"] == "available" or len(shown["voters"]) == 3

    assert mode_of(world) == (mode or "majority")


def mode_of(world: World) -> str:
    found: Any = answer(world, "h1", ShowGroups())
    return str(found["groups"][0]["mode"])


def test_status_names_the_host_that_may_still_bring_a_group_up_in_the_old_mode() -> None:
    world, daemons = ring_with_daemons(address_range="10.0.0.0/26")
    daemons.shared.add(WEB)
    apply(world, "h1", web=Group(("10.0.0.20/26",), prefer="h1", mode="available"))
    world.run_for(15_000)
    for other in ("h1", "h2"):
        world.cut("h3", other)

    apply(world, "h1", web=Group(("10.0.0.20/26",), prefer="h1", mode="majority"))
    world.run_for(20_000)

    assert daemons.up(WEB) == ["h1", "h3"]
    assert "web can be up twice until h3 has confirmed" in str(answer(world, "h1", ShowStatus()))
    world.network.mend_all()
    world.run_for(20_000)
    assert daemons.up(WEB) == ["h1"]
    assert "can be up twice" not in str(answer(world, "h1", ShowStatus()))


@pytest.mark.parametrize("mode", ["available", "majority"])
def test_with_verify_two_removed_hosts_that_are_switched_on_together_bring_up_no_group(mode: Mode) -> None:
    """Both were off when they were removed. They reach each other before they reach h1."""
    world, daemons = ring_with_daemons()
    apply(world, "h1", web=Group(("10.0.0.20/24",), mode=mode, prefer="h2"))
    world.run_for(30_000)
    rack = ["h2", "h3"]
    for name in rack:
        world.crash(name)
    world.run_for(15_000)
    peers = tuple(world.hosts[name].settings.peer for name in rack)
    answer(world, "h1", RemovePeers(peers, 10_000, off=True))
    apply(world, "h1")
    world.run_for(150_000)
    leased(answer(world, "h1", ClaimAddress("container", WEB, 24, 10_000, is_new=True)))

    world.network.cut_between(rack, ["h1"])
    for name in rack:
        world.hosts[name].settings = replace(world.hosts[name].settings, verify=True)
        world.restart(name)
    world.run_for(40_000)

    refusal(world, "h2", Allocate("waits", None, 2_000), NotReadyError)
    assert daemons.up(WEB) == [], "a container on h1 has it"


def test_a_renamed_group_does_not_become_available_while_the_old_one_is_up_elsewhere() -> None:
    world, daemons = ring_with_daemons(5, "10.0.0.0/26")
    daemons.shared.add(WEB)
    apply(world, "h1", web=Group(("10.0.0.20/26",), prefer="h1", mode="majority"))
    world.run_for(75_000)
    assert world.owner_of("10.0.0.20") == "h1"
    world.network.cut_between(["h1", "h2"], ["h3", "h4", "h5"])
    world.run_for(20_000)

    apply(world, "h1", db=Group(("10.0.0.20/26",), prefer="h1", mode="majority"))
    world.run_for(20_000)
    available = Apply(Plan(group={"db": Group(("10.0.0.20/26",), prefer="h1", mode="available")}))
    refusal(world, "h1", available, NotReadyError, "under a former name")
    world.run_for(20_000)

    assert len({daemons.group_of[host, WEB] for host in daemons.up(WEB)}) == 1


@pytest.mark.feature("by_routes")
@pytest.mark.parametrize("kind", ["routes", "claim"])
def test_nobody_takes_an_address_as_outside_in_a_range_that_was_perhaps_added(kind: str) -> None:
    from ringipam.features.by_routes.requests import RecordLease

    world, _ = parted_as_a_range_is_added()
    address = ip("10.1.0.1")
    first = leased(answer(world, "h3", Allocate("by-ring", parse_cidr("10.1.0.0/24"), 5_000)))
    assert first.at == address

    verbs = {
        "routes": RecordLease("", "c", address, 24, "container", {}),
        "claim": ClaimAddress("c", address, 24, 5_000, outside=True),
    }
    assert not isinstance(answer_or_refusal(world, "h1", verbs[kind]), Leased)


@pytest.mark.parametrize("new", ["192.0.2.2", "10.0.0.20"])
def test_a_group_that_changes_to_majority_brings_no_new_address_up_without_the_voters(new: str) -> None:
    """h3 has the group in the old mode, and learns of the new mode and of the new address at once."""
    world, daemons = ring_with_daemons()
    daemons.shared.add(ip("192.0.2.1"))
    world.network.cut_between(["h3"], ["h1", "h2"])
    world.run_for(10_000)
    apply(world, "h3", web=Group(("192.0.2.1/24",), prefer="h3", mode="available"))
    for prefer in ("h2", "h1"):  # the later change wins
        apply(world, "h1", web=Group((f"{new}/24",), prefer=prefer, mode="majority"))
    world.run_for(15_000)
    assert daemons.up(ip("192.0.2.1")) == ["h3"]

    world.network.mend_all()

    for _ in range(200):
        world.run_for(50)
        assert daemons.up(ip(new)) == ["h1"]


def test_a_change_to_majority_waits_for_all_although_the_one_to_available_was_not_confirmed_yet() -> None:
    world, daemons = ring_with_daemons(address_range="10.0.0.0/26", copies=2)
    daemons.shared.add(WEB)
    h1, h3 = world.hosts["h1"], world.hosts["h3"]
    majority = Group(("10.0.0.20/26",), prefer="h1", mode="majority")
    apply(world, "h1", web=majority)
    world.run_for(15_000)
    apply(world, "h1", web=Group(majority.addresses, prefer="h1", mode="available"))
    until(world, lambda: h3.disk.durable.register[WEB].lease.mode == "available", 9_000)
    for other in ("h1", "h2"):
        world.cut("h3", other)
    until(world, lambda: h1.peer is not None and not h1.peer.state.members.reachable(h3.settings.peer), 9_000)
    apply(world, "h1", web=majority)
    world.run_for(5_000)

    apply(world, "h1", db=majority)
    world.run_for(20_000)

    assert [daemons.group_of[host, WEB] for host in daemons.up(WEB)] == ["web"], "h3 still has the former group"


def test_addresses_are_outside_the_ranges_again_once_it_is_known_that_their_range_was_not_added() -> None:
    world, _ = ring_with_daemons()
    world.crash("h3")
    submit(world, "h1", AddRange(parse_cidr("10.1.0.0/24"), 5_000), may_fail=RequestTimeoutError)
    world.run_for(4_000)
    assert f"adding/{world.hosts['h1'].settings.peer}" in world.hosts["h1"].disk.durable.documents
    world.crash("h2")

    leased(answer(world, "h1", ClaimAddress("c1", ip("10.1.0.1"), 24, 5_000, outside=True)))


def test_a_late_change_to_majority_does_not_count_once_the_group_was_available_again() -> None:
    """All have confirmed the first step for h2. Its links fail before the second one, and are back for a moment."""
    world, daemons = ring_with_daemons(5, "10.0.0.0/26")
    daemons.shared.add(WEB)
    available = Group(("10.0.0.20/26",), prefer="h1", mode="available")
    majority = Group(available.addresses, prefer="h1", mode="majority")
    apply(world, "h1", web=available)
    world.run_for(15_000)
    assert answer(world, "h1", MoveGroup("web", "h2")) is None
    world.run_for(5_000)
    steps: list[str] = []

    def note(source: str, _: str, message: object, *__: object) -> None:
        if source == "h2" and isinstance(message, Envelope) and isinstance(message.body, ChangeLasting):
            steps.append(message.body.labels.get(MODE, ""))

    world.network.on_send = note
    apply(world, "h1", web=majority)
    until(world, lambda: "majority" in steps, 9_000)
    others = ["h1", "h4", "h5"]
    world.network.cut_between(["h2"], [*others, "h3"])
    apply(world, "h1", web=Group(available.addresses, prefer="h3", mode="available"))
    until(world, lambda: "h3" in daemons.up(WEB), 9_000)
    world.network.mend_all()
    world.network.cut_between(["h3"], [*others, "h2"])
    apply(world, "h1", db=majority)
    assert not world.run_until(lambda: world.hosts["h1"].disk.durable.register[WEB].lease.mode == "majority", 5_000)
    world.network.cut_between(["h2"], others)
    world.run_for(30_000)

    assert [daemons.group_of[host, WEB] for host in daemons.up(WEB)] == ["web"], "h3 still has the former group"


def test_groups_says_why_a_group_gets_no_lease() -> None:
    world, _ = ring_with_daemons(address_range="10.0.0.0/26")
    leased(answer(world, "h2", ClaimAddress("user:ann", WEB, 26, 5_000)))
    groups = {"db": Group(("10.0.0.40/26",), prefer="h1"), "web": Group(("10.0.0.20/26",))}
    answer(world, "h1", Apply(Plan(pool={"b": Pool("10.0.0.32/28", hosts=("h2",))}, group=groups)))
    world.run_for(15_000)

    shown: Any = answer(world, "h3", ShowGroups())

    db, web = (group["why"] for group in shown["groups"])
    assert db == "h1 cannot lease 10.0.0.40, as it is not in `hosts` of the pool b"
    assert web.startswith("10.0.0.20 is in use by user:ann")
