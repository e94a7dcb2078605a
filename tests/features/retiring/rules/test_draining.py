"""What hosts issue while a range is draining or retired, and when `retire` says that its addresses are free."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from msgspec import convert
from support.verbs import answer, refusal, restart, submit, until, warnings
from support.worlds import leases_on, world_of

from ringipam.api.cluster import AddRange, Apply
from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, Release
from ringipam.api.request import Verb, as_json
from ringipam.api.views import ShowStatus, ShowUsage, Why
from ringipam.core.unleased.address_reports import OWN
from ringipam.core.wire.gossip import CompareMembers, CompareRegister, Rumour
from ringipam.core.wire.leases import StoreLasting
from ringipam.errors import (
    InUseError,
    NoSpaceError,
    NotFoundError,
    NotReadyError,
    OutOfRangeError,
    RequestError,
    RingIpamError,
)
from ringipam.features.retiring.requests import (
    DrainRange,
    MarkRange,
    RangeStateReport,
    RestoreRange,
    RetireRange,
    ShowLeft,
)
from ringipam.features.routes.requests import FindRoutes
from ringipam.model.address import Cidr, parse_address, parse_cidr
from ringipam.model.closed import RETIRED
from ringipam.model.lease import VIA, gateway_id
from ringipam.model.plan import Plan, Pool
from sim.assembly import World

OLD, NEW, PART = map(parse_cidr, ("10.0.0.0/24", "10.1.0.0/24", "10.0.0.64/27"))


def perform(world: World, host: str, verb: Verb, before: Callable[[Verb], object] = lambda _: None) -> Any:
    """Carry out a request as a node does, with all requests that it combines."""

    async def ask(one: Verb) -> Any:
        before(one)
        request = world.ask(host, one)
        until(world, lambda: not request.open, 20_000)
        if isinstance(request.answer, RingIpamError):
            raise request.answer
        return convert(request.answer, RangeStateReport) if isinstance(one, MarkRange) else request.answer

    with pytest.raises(StopIteration) as done:
        verb.send(ask).send(None)
    return as_json(done.value.value)


def lease(world: World, host: str, verb: Verb) -> Any:
    found = answer(world, host, verb)
    assert isinstance(found, Leased), found
    return found.lease


def range_of(world: World, host: str, holder: str) -> Cidr:
    return lease(world, host, Allocate(holder, None, 5_000)).block


def two_ranges(world: World | None = None) -> World:
    """No lease lies in either range."""
    world = world or world_of(3, checked=False)
    if "first" in leases_on(world, "h1"):
        answer(world, "h1", Release("first"))
    answer(world, "h2", AddRange(NEW, 10_000))
    world.run_for(3_000)
    return world


def state(world: World, host: str) -> str:
    return perform(world, host, ShowStatus())["ranges"][0].get("state", "in use")


def routed(world: World, host: str) -> list[str]:
    found = perform(world, host, FindRoutes((parse_address(f"192.168.77.{host[1:]}"),)))
    return [str(one) for one in (*found.own, *(other.prefix for other in found.others)) if one.start in OLD.range]


# ── draining ─────────────────────────────────────────────────────────────────────────────────────


def test_after_a_drain_all_hosts_use_the_other_range_and_a_repeated_request_gets_its_old_lease() -> None:
    world = two_ranges()
    before = lease(world, "h2", Allocate("before", None, 5_000))

    done = perform(world, "h1", DrainRange(OLD))

    assert (done["state"], done["unconfirmed"]) == ("draining", [])
    assert [range_of(world, host, f"on-{host}") for host in world.hosts] == [NEW] * 3
    assert lease(world, "h3", AllocateBlock("net", 28, None, 5_000)).at in NEW.range
    assert lease(world, "h2", Allocate("before", None, 5_000)) == before
    assert perform(world, "h3", ShowStatus())["subnet"] == str(NEW)
    assert routed(world, "h1")


def test_a_draining_range_serves_claims_smaller_subnets_pools_and_existing_blocks() -> None:
    world = two_ranges()
    perform(world, "h1", Apply(Plan({"db": Pool("10.0.0.224/28")})))
    block = lease(world, "h2", AllocateBlock("net", 28, None, 5_000))
    perform(world, "h1", DrainRange(OLD))

    for host in world.hosts:
        assert lease(world, host, Allocate(f"part-{host}", PART, 5_000)).at in PART.range
        assert lease(world, host, Allocate(f"db-{host}", None, 5_000, pool="db")).at in OLD.range
    assert lease(world, "h3", ClaimAddress("fixed", parse_address("10.0.0.5"), 24, 5_000))
    assert lease(world, "h2", Allocate("inside", block.block, 5_000)).at in block.span
    assert lease(world, "h2", AllocateBlock("net", 28, None, 5_000)) == block


@pytest.mark.parametrize(
    "verb", [Allocate("a", OLD, 5_000), AllocateBlock("a", 28, OLD, 5_000), AllocateBlock("a", 29, PART, 5_000)]
)
def test_a_draining_range_refuses_requests_for_the_whole_range_and_new_blocks(verb: Verb) -> None:
    world = two_ranges()
    perform(world, "h1", DrainRange(OLD))

    with pytest.raises(OutOfRangeError, match=f"the range {OLD} is draining"):
        perform(world, "h2", verb)


def test_a_full_new_range_is_an_error_and_not_made_up_for_by_the_draining_one() -> None:
    world = two_ranges()
    perform(world, "h1", DrainRange(OLD))

    found = [answer(world, "h1", Allocate(f"c{number}", None, 5_000), may_fail=NoSpaceError) for number in range(255)]

    assert [one.lease.block for one in found[:254]] == [NEW] * 254
    assert f"no free address in {NEW}:" in str(found[254])


def test_a_request_that_waits_gets_an_address_of_a_range_that_is_restored_meanwhile() -> None:
    world = two_ranges()
    perform(world, "h1", DrainRange(NEW))
    world.network.cut_between(["h1"], ["h2", "h3"])
    for number in range(world.hosts["h1"].peer.space.count(*OLD.issuable)):
        range_of(world, "h1", f"c{number}")
    waiting = world.ask("h1", Allocate("waits", None, 10_000))

    submit(world, "h1", MarkRange(NEW, None))
    until(world, lambda: not waiting.open, 10_000)  # it first asks the other hosts for the older range

    assert waiting.answer.lease.block == NEW


def test_a_subnet_of_launch_inside_the_range_is_ignored_with_a_warning() -> None:
    world = two_ranges()
    world.hosts["h2"].settings = replace(world.hosts["h2"].settings, subnet=PART)
    restart(world, "h2", run_ms=4_000)
    assert range_of(world, "h2", "before") == PART

    perform(world, "h1", DrainRange(OLD))

    assert (range_of(world, "h2", "after"), range_of(world, "h2", "before")) == (NEW, PART)
    assert [text for text in warnings(world, "h2").splitlines() if text.startswith(f"--subnet {PART} is ignored")]


def test_usage_and_why_name_the_state_and_nobody_warns_that_the_range_is_full() -> None:
    world = two_ranges()
    range_of(world, "h2", "left")
    perform(world, "h1", DrainRange(OLD))
    world.run_for(30_000)

    old, new = perform(world, "h1", ShowUsage())["usage"]

    assert (old["state"], old["leased"], old["free"], "state" in new) == ("draining", 1, 0, False)
    assert perform(world, "h1", Why(parse_address("10.0.0.50")))["free"] == f"its range {OLD} is draining"
    assert [warnings(world, host) for host in world.hosts] == [""] * 3


def test_the_last_range_for_ordinary_requests_and_a_part_of_a_range_are_refused() -> None:
    world = two_ranges()
    perform(world, "h1", Apply(Plan({"lan": Pool(str(NEW), managed=False)})))

    with pytest.raises(RequestError, match="is the last IPv4 range"):
        perform(world, "h1", DrainRange(OLD))
    with pytest.raises(NotFoundError, match="only a whole range"):
        perform(world, "h1", DrainRange(PART))
    assert state(world, "h1") == "in use"


def test_a_host_that_is_cut_off_is_named_and_follows_when_it_is_back() -> None:
    world = two_ranges()
    world.network.cut_between(["h3"], ["h1", "h2"])

    assert perform(world, "h1", DrainRange(OLD))["unconfirmed"] == ["h3"]
    assert range_of(world, "h3", "meanwhile") == OLD

    world.heal()
    world.run_for(20_000)
    assert range_of(world, "h3", "later") == NEW


def test_two_operators_who_disagree_get_one_state_and_a_warning_until_one_repeats_the_command() -> None:
    world = two_ranges()
    perform(world, "h1", DrainRange(OLD))
    world.network.cut_between(["h3"], ["h1", "h2"])
    perform(world, "h3", RestoreRange(OLD))
    answer(world, "h1", MarkRange(OLD, RETIRED))
    world.heal()
    world.run_for(20_000)
    assert len({state(world, host) for host in world.hosts}) == 1
    assert [
        text for text in warnings(world, "h2").splitlines() if text.startswith("two operators have changed the range")
    ]

    perform(world, "h2", RestoreRange(OLD))

    assert [state(world, host) for host in world.hosts] == ["in use"] * 3
    assert "two operators" not in str([warnings(world, host) for host in world.hosts])


# ── gateways ─────────────────────────────────────────────────────────────────────────────────────


def test_a_cni_gateway_goes_once_it_is_alone_in_its_subnet_and_on_no_interface() -> None:
    world = two_ranges()
    gateway = lease(world, "h2", Allocate(gateway_id(OLD), OLD, 5_000, "static", {VIA: "cni"}))
    range_of(world, "h2", "pod")
    perform(world, "h1", DrainRange(OLD))

    def is_left_with(*on_interfaces: int) -> bool:
        submit(world, "h2", LookAround(needs=dict.fromkeys(on_interfaces, OWN)))
        world.run_for(3_000)
        return gateway.lease in world.hosts["h2"].peer.leases

    assert is_left_with()
    assert is_left_with(gateway.at)
    answer(world, "h2", Release("pod"))
    assert is_left_with(gateway.at)
    assert not is_left_with()


# ── retiring ─────────────────────────────────────────────────────────────────────────────────────


def test_retire_names_what_is_left_and_changes_nothing() -> None:
    world = two_ranges()
    perform(world, "h1", Apply(Plan({"db": Pool("10.0.0.224/28")})))
    left = lease(world, "h3", Allocate("web", None, 5_000))
    user = lease(world, "h2", Allocate("user:bob", None, 5_000))
    perform(world, "h1", DrainRange(OLD))

    with pytest.raises(InUseError, match=f"{user.address} of user:bob on h2, {left.address} of web on h3, the pool db"):
        perform(world, "h1", RetireRange(OLD))

    found = perform(world, "h1", ShowLeft(OLD))
    assert ([one["id"] for one in found["leases"]], found["plan"]) == (["user:bob", "web"], ["pool db"])
    assert [state(world, host) for host in world.hosts] == ["draining"] * 3


def test_retire_names_a_member_that_is_down_although_its_replica_shows_no_lease() -> None:
    world = two_ranges()
    world.crash("h3")

    with pytest.raises(NotReadyError, match="was not retired: no answer from h3"):
        perform(world, "h1", RetireRange(OLD))
    assert state(world, "h1") == "in use"


def test_a_lease_between_the_first_list_and_the_confirmation_fails_the_command_and_keeps_its_route() -> None:
    world, late = two_ranges(), []
    for host in world.hosts:
        routed(world, host)

    def allocate(verb: Verb) -> None:
        if verb == MarkRange(OLD, RETIRED):
            late.append(lease(world, "h3", Allocate("late", None, 5_000)))

    with pytest.raises(InUseError, match=r"is retired, but not free for other use yet, as it still has \S+ of late"):
        perform(world, "h1", RetireRange(OLD), allocate)
    routed(world, "h3")
    world.run_for(3_000)
    assert routed(world, "h1") == [f"{late[0].address}/32"]
    assert warnings(world, "h3") == f"the retired range {OLD} has leases again: see `ringipam range list {OLD}`"

    answer(world, "h3", Release("late"))
    assert perform(world, "h1", RetireRange(OLD))["state"] == "retired"


def test_retire_sees_the_lease_of_a_user_that_its_host_has_not_heard_of() -> None:
    world, address = two_ranges(world_of(5, copies=2, checked=False)), parse_address("10.0.0.100")
    perform(world, "h1", DrainRange(OLD))
    lease(world, "h2", ClaimAddress("early", address, 24, 5_000))  # h2 owns the address from now on
    answer(world, "h2", Release("early"))
    world.run_for(1_000)
    for other in "h2", "h3", "h4", "h5":
        world.cut("h1", other)
    lease(world, "h2", ClaimAddress("user:u", address, 24, 5_000))
    world.network.unsaid = {Rumour, CompareRegister, StoreLasting}
    world.network.mend_all()

    with pytest.raises(InUseError, match="100 of user:u on h2"):
        perform(world, "h1", RetireRange(OLD))
    assert not world.hosts["h1"].peer.register.of("user:u")


def test_retire_is_refused_while_only_other_hosts_know_a_new_member() -> None:
    world = two_ranges()
    newcomer = world.add_host("h4", "observer", ["h2", "h3"])
    world.cut("h4", "h1")
    for other in "h2", "h3":
        world.cut(other, "h1", both=False)
    newcomer.start()
    world.run_for(300)
    world.network.unsaid = {Rumour, CompareMembers}
    for other in "h2", "h3":
        world.cut("h4", other)
        world.mend(other, "h1")

    with pytest.raises(NotReadyError, match="h2, h3 may have leases there"):
        perform(world, "h1", RetireRange(OLD))


@pytest.mark.feature("names")
def test_a_set_of_names_is_left_in_a_range_also_without_its_pool() -> None:
    from ringipam.features.names.pattern import parse_pattern
    from ringipam.features.names.requests import AddNames, RemoveNames

    world = two_ranges()
    perform(world, "h1", Apply(Plan({"db": Pool(str(PART))})))
    perform(world, "h1", AddNames("db", parse_pattern("db-[0-9]"), "db", 10_000))
    perform(world, "h1", Apply(Plan()))

    with pytest.raises(InUseError, match="it still has the set db"):
        perform(world, "h1", RetireRange(OLD))
    perform(world, "h1", RemoveNames("db", 10_000))
    assert perform(world, "h1", RetireRange(OLD))["state"] == "retired"


def test_if_two_operators_drain_both_ipv4_ranges_a_request_is_refused_and_gets_no_ipv6_address() -> None:
    world = two_ranges()
    answer(world, "h2", AddRange(parse_cidr("fd00::/120"), 10_000))
    world.run_for(3_000)
    for host, whole in ("h1", OLD), ("h2", NEW):
        submit(world, host, MarkRange(whole, "draining"))
    world.run_for(5_000)

    refusal(world, "h3", Allocate("web", None, 5_000), OutOfRangeError, "is draining")


def test_a_retired_range_gives_nothing_to_anybody_until_it_is_restored() -> None:
    world, claim = two_ranges(), ClaimAddress("a", parse_address("10.0.0.5"), 24, 5_000)

    perform(world, "h1", RetireRange(OLD))

    plan = Apply(Plan({"db": Pool(str(PART))}))
    for verb in claim, Allocate("a", PART, 5_000), AllocateBlock("a", 27, PART, 5_000), plan, DrainRange(OLD):
        with pytest.raises(RequestError, match="retired"):
            perform(world, "h2", verb)
    assert [routed(world, host) for host in world.hosts] == [[]] * 3

    perform(world, "h3", RestoreRange(OLD))

    assert (range_of(world, "h2", "b"), lease(world, "h2", claim).block) == (OLD, OLD)
    assert routed(world, "h1")


def test_a_host_that_knows_no_closed_ranges_keeps_the_range_from_being_retired() -> None:
    world = two_ranges()
    world.hosts["h3"].peer.receipts.kinds.clear()

    assert perform(world, "h2", DrainRange(OLD))["reason"] == "an earlier release runs on h3 (upgrade it)"
    with pytest.raises(NotReadyError, match="was not retired: an earlier release runs on h3"):
        perform(world, "h2", RetireRange(OLD))
