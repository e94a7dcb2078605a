"""Spare addresses: their states, and the policy that takes and gives them up (docs/spares.md)."""

import dataclasses
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import asdict, replace
from support.solo import Solo, ip
from support.verbs import answer, refusal, submit

from ringipam.api.cluster import Apply, Leave, Prime
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, Release
from ringipam.core.events import LeaseEnded
from ringipam.core.leases.repeated import merged
from ringipam.errors import NoSpaceError, NotFoundError, RequestError
from ringipam.features.spares.requests import KeepSpares, UseSpare
from ringipam.features.spares.rules import CONFIRM_S, RETRY_MS
from ringipam.model.address import Range, address_text, parse_address, parse_subnet
from ringipam.model.lease import ACTIVE, MARKED, RESERVED, STANDBY, STATE, UNALLOCATED, UNMANAGED
from ringipam.model.marks import bits_of, mark_of
from ringipam.model.plan import Plan, Pool, read_plan
from sim.assembly import World
from sim.features.spares.daemon import NEIGHBOURS, Interfaces, run

POOL = Pool("10.0.0.0/26", announce=("arp",), standby=1, test="10.0.0.254", release_after_s=60)


class Agent:
    """A host whose daemon does what the core says. Its kernel has every address that is configured."""

    def __init__(self, pool: Pool = POOL) -> None:
        self.solo = Solo()
        self.solo.answer(Apply(Plan(pool={"public": pool})))
        self.on: set[int] = set()
        self.history: list[str] = []

    def keep(self, **seen: Any) -> dict[int, str]:
        """Report to the core once, and lease what it wants. Returns the state of each address."""
        answer: Any = self.solo.answer(KeepSpares(frozenset(self.on), **{"used": frozenset(), **seen}))
        self.history += [one.lease.id for one in self.solo.effects if isinstance(one, LeaseEnded)]
        self.on = {first for first, *_ in answer.places}
        for holder, pool, _ in answer.wanted:
            self.solo.answer(
                Allocate(holder, None, 1_000, "spare", {STATE: RESERVED}, pool=pool), may_fail=NoSpaceError
            )
        return self.states

    @property
    def states(self) -> dict[int, str]:
        return {lease.at: lease.labels[STATE] for lease in self.solo.stored.leases.values()}

    def with_one(self, state: str) -> int:
        """Return an address in this state."""
        ((address, _),) = self.keep().items()
        if state != RESERVED:
            self.keep(confirmed=frozenset({address}))
        if state == ACTIVE:
            self.keep(used=frozenset({address}))
        return address


def test_an_address_stands_by_once_its_traffic_is_confirmed() -> None:
    agent = Agent()
    address = agent.with_one(RESERVED)

    assert agent.keep() == {address: RESERVED}
    assert agent.keep(confirmed=frozenset({address})) == {address: STANDBY}


def test_a_used_address_is_active_and_another_one_replaces_it() -> None:
    agent = Agent()
    address = agent.with_one(STANDBY)

    agent.keep(used=frozenset({address}))

    assert sorted(agent.keep(used=frozenset({address})).values()) == [ACTIVE, RESERVED]


def test_a_restarted_daemon_that_has_not_looked_yet_does_not_end_the_use() -> None:
    agent = Agent()
    address = agent.with_one(ACTIVE)
    agent.solo.restart()

    assert agent.keep(used=None)[address] == ACTIVE


def test_an_address_is_used_by_hand_until_that_is_ended() -> None:
    agent = Agent()
    address = agent.with_one(STANDBY)

    agent.solo.answer(UseSpare(address))
    assert agent.keep()[address] == ACTIVE

    agent.solo.answer(UseSpare(address, on=False))
    assert agent.keep()[address] == STANDBY


def test_only_a_spare_address_that_is_ready_can_be_used_by_hand() -> None:
    agent = Agent()
    address = agent.with_one(RESERVED)

    agent.solo.refusal(UseSpare(address), RequestError, "is reserved, and cannot become active at once")
    agent.solo.refusal(UseSpare(ip("10.0.0.200")), NotFoundError, "no spare address")


@pytest.mark.parametrize("state", [STANDBY, ACTIVE])
def test_nobody_else_releases_an_address_that_is_ready(state: str) -> None:
    agent = Agent()
    address = agent.with_one(state)

    agent.solo.refusal(Release("spare:public:1"), RequestError)

    assert agent.states[address] == state


def test_a_surplus_is_given_up_step_by_step() -> None:
    agent = Agent()
    old = agent.with_one(ACTIVE)
    (new,) = agent.keep(used=frozenset({old})).keys() - {old}
    agent.keep(confirmed=frozenset({new}), used=frozenset({old}))

    assert agent.keep() == {old: STANDBY, new: STANDBY}
    agent.solo.wait(int(POOL.release_after_s * 1000) - 1)
    assert agent.keep() == {old: STANDBY, new: STANDBY}
    agent.solo.wait(1)
    assert agent.keep() == {old: STANDBY, new: RESERVED}
    agent.on.add(new)
    assert agent.keep() == {old: STANDBY, new: RESERVED}, "the daemon has not removed it yet"
    assert agent.keep() == {old: STANDBY}


def test_an_address_whose_service_restarts_is_kept_for_a_while() -> None:
    agent = Agent()
    address = agent.with_one(ACTIVE)
    agent.solo.answer(Apply(Plan(pool={"public": replace(POOL, standby=0)})))
    agent.solo.wait(600_000)

    assert agent.keep()[address] == STANDBY
    agent.solo.wait(59_000)
    assert agent.keep()[address] == STANDBY
    assert agent.keep(used=frozenset({address}))[address] == ACTIVE


def test_a_surplus_ends_with_an_address_that_was_unused_for_long() -> None:
    agent = Agent()
    first = agent.with_one(ACTIVE)
    (second,) = agent.keep(used=frozenset({first})).keys() - {first}
    agent.keep(confirmed=frozenset({second}), used=frozenset({first}))
    both = frozenset({first, second})
    agent.keep(used=both)
    (third,) = agent.keep(used=both).keys() - both
    agent.keep(confirmed=frozenset({third}), used=both)
    agent.keep(used=frozenset({third}))
    assert agent.keep(used=frozenset({third})) == {first: STANDBY, second: STANDBY, third: ACTIVE}

    agent.solo.wait(59_000)
    assert agent.keep() == {first: STANDBY, second: STANDBY, third: STANDBY}
    agent.solo.wait(1_000)

    assert agent.keep() == {first: STANDBY, second: RESERVED, third: STANDBY}


def test_a_standby_address_that_its_pool_excludes_is_replaced() -> None:
    agent = Agent()
    old = agent.with_one(STANDBY)
    agent.solo.answer(Apply(Plan(pool={"public": replace(POOL, exclude=(address_text(old),))})))

    assert agent.keep().keys() - {old}
    assert agent.keep()[old] == STANDBY, "its service may be restarting"


@pytest.mark.parametrize("state", [STANDBY, ACTIVE])
def test_an_excluded_address_can_be_marked_only_if_it_is_in_use_already(state: str) -> None:
    agent = Agent()
    old = agent.with_one(state)
    agent.solo.answer(Apply(Plan(pool={"public": replace(POOL, exclude=(address_text(old),))})))

    assert isinstance(agent.solo.answer_or_refusal(UseSpare(old)), RequestError) == (state == STANDBY)


def test_no_use_begins_in_a_standby_block_with_an_excluded_address() -> None:
    pool = replace(POOL, block=28)
    solo = Agent(pool).solo
    first = solo.answer(
        AllocateBlock("spare:public:1", 28, None, 1_000, pool="public", labels={STATE: STANDBY})
    ).lease.at
    solo.answer(Apply(Plan(pool={"public": replace(pool, exclude=(address_text(first + 4),))})))

    solo.refusal(UseSpare(first + 6), RequestError, "choose another block")


def test_an_address_that_was_wanted_before_a_reload_is_looked_after() -> None:
    agent = Agent()
    late = agent.solo.answer(Allocate("spare:public:7", None, 1_000, "spare", {STATE: RESERVED}, pool="public"))

    agent.keep()

    assert late.lease.at in agent.on


def test_no_use_of_an_excluded_address_begins_in_an_active_block() -> None:
    pool = replace(POOL, block=28)
    solo = Agent(pool).solo
    verb = AllocateBlock("spare:public:1", 28, None, 1_000, pool="public", labels={STATE: STANDBY})
    first = solo.answer(verb).lease.at
    solo.answer(UseSpare(first + 4))
    solo.answer(Apply(Plan(pool={"public": replace(pool, exclude=(f"{address_text(first + 4)}/31",))})))

    assert [at for at in (4, 5, 6) if solo.answer_or_refusal(UseSpare(first + at)) is None] == [4, 6]


@pytest.mark.parametrize("state", [STANDBY, ACTIVE])
def test_an_excluded_address_returns_after_a_reboot_only_if_it_was_in_use(state: str) -> None:
    agent = Agent()
    old = agent.with_one(state)
    agent.solo.answer(Apply(Plan(pool={"public": replace(POOL, exclude=(address_text(old),))})))
    agent.on = set()
    agent.solo.restart()

    agent.keep(used=None)

    assert (old in agent.on) == (state == ACTIVE)


@pytest.mark.parametrize(
    "pools",
    [{"public": replace(POOL, exclude=("10.0.0.0/27",))}, {"devices": Pool(POOL.cidr, managed=False)}],
    ids=["its pool", "a pool for devices"],
)
def test_an_excluded_address_goes_at_once_if_it_was_unused_for_long(pools: dict[str, Pool]) -> None:
    agent = Agent()
    old = agent.with_one(STANDBY)
    agent.solo.wait(601_000)
    agent.solo.answer(Apply(Plan(pool=pools)))

    assert agent.keep()[old] == RESERVED
    assert old not in agent.keep()


@pytest.mark.parametrize("is_bound", [False, True])
def test_an_address_that_its_host_excludes_goes_at_once_unless_it_was_bound_during_the_restart(is_bound: bool) -> None:
    agent = Agent()
    old = agent.with_one(STANDBY)
    agent.solo.wait(61_000)
    agent.solo.settings = dataclasses.replace(agent.solo.settings, excluded=(Range(old, old + 1),))
    agent.solo.restart()

    assert agent.keep(used=None)[old] == STANDBY
    assert agent.keep(used=frozenset([old] if is_bound else []))[old] == (ACTIVE if is_bound else RESERVED)


def test_a_pool_that_has_moved_gets_new_addresses() -> None:
    agent = Agent()
    old = agent.with_one(STANDBY)
    agent.solo.answer(Apply(Plan(pool={"public": replace(POOL, cidr="10.0.0.64/26")})))

    new = agent.keep().keys() - {old}

    assert new
    assert all(address in parse_subnet("10.0.0.64/26").range for address in new)


@pytest.mark.parametrize(
    ("change", "why"),
    [
        ({"announce": ()}, "announce"),
        ({"test": "10.0.0.254:99999"}, "no port 99999"),
        ({"test": "fd00::1"}, "cannot test addresses"),
        ({"test": ""}, "needs a gateway"),
        ({"block": 20}, "no blocks of /20"),
        ({"block": 31}, "the smallest block is a /30"),
        ({"standby": 2_000}, "1 to 1024 spare addresses"),
        ({"cidr": "fd00::/48", "block": 64, "test": "fd00::1"}, "1 to 1024 spare addresses"),
        ({"release_after_s": float("inf")}, "release_after_s"),
        ({"release_after_s": float("nan")}, "release_after_s"),
    ],
)
def test_wrong_settings_are_refused(change: dict[str, Any], why: str) -> None:
    with pytest.raises(RequestError, match=why):
        read_plan({"pool": {"public": asdict(replace(POOL, **change))}})


def test_nobody_else_can_take_the_id_of_a_spare_address() -> None:
    with pytest.raises(RequestError, match="are for spare addresses"):
        Allocate.operation.parse({"id": "spare:public:1"})
    with pytest.raises(RequestError, match="are for spare addresses"):
        ClaimAddress.operation.parse({"id": "spare:public:1", "address": "10.0.0.9", "len_": "24"})


def test_a_reservation_that_is_not_confirmed_ends_and_the_next_one_waits() -> None:
    agent = Agent()
    agent.with_one(RESERVED)

    agent.solo.wait(1_000 * CONFIRM_S)
    agent.keep()
    assert agent.keep() == {}
    agent.solo.wait(RETRY_MS - 1)
    assert agent.keep() == {}
    agent.solo.wait(1)
    assert list(agent.keep().values()) == [RESERVED]


def test_an_address_that_another_host_uses_is_left_alone() -> None:
    agent = Agent()
    address = agent.with_one(RESERVED)

    states = agent.keep(foreign={address: "02:00:00:00:00:07"})

    assert states[address] == UNMANAGED
    assert address not in agent.on
    (lease,) = [lease for lease in agent.solo.stored.leases.values() if lease.at == address]
    assert lease.labels["used by MAC"] == "02:00:00:00:00:07"


def test_a_pool_with_blocks_keeps_whole_blocks() -> None:
    agent = Agent(Pool("10.0.0.0/26", announce=("arp",), standby=1, test="10.0.0.254", block=29))
    answer: Any = agent.solo.answer(KeepSpares())

    assert answer.wanted == [("spare:public:1", "public", 29)]


def with_a_large_block() -> tuple[Agent, int]:
    agent = Agent(POOL)
    agent.solo = solo = Solo("10.0.0.0/20")
    solo.answer(Apply(Plan(pool={"public": replace(POOL, cidr="10.0.4.0/22", block=22)})))
    solo.answer(KeepSpares(frozenset()))
    first = solo.answer(AllocateBlock("spare:public:1", 22, None, 1_000, {STATE: RESERVED}, "public")).lease.at
    agent.keep(confirmed=frozenset({first}))
    return agent, first


def test_the_mark_of_release_0_2_stands_for_any_address_of_a_block() -> None:
    agent, first = with_a_large_block()
    state = agent.solo.peer.state
    state.table.relabel(state.leases.at(first).changed({MARKED: "by hand"}))

    agent.solo.answer(UseSpare(first))
    agent.solo.answer(UseSpare(first, on=False))
    assert agent.keep()[first] == ACTIVE

    assert agent.solo.answer(UseSpare(first + 1, on=False)) is None
    assert agent.keep()[first] == STANDBY


@pytest.mark.parametrize(("one", "other"), [(0, 1), (1, 0), (1023, 5)])
def test_a_block_is_used_by_hand_until_that_is_ended_for_each_of_its_addresses(one: int, other: int) -> None:
    agent, first = with_a_large_block()
    solo = agent.solo

    for offset in (one, other):
        assert solo.answer(UseSpare(first + offset)) is None
    solo.answer(UseSpare(first + other, on=False))
    assert agent.keep()[first] == ACTIVE
    solo.refusal(UseSpare(first + other, on=False), RequestError, f"but {address_text(first + one)} of its block")

    solo.answer(UseSpare(first + one, on=False))
    assert agent.keep()[first] == STANDBY


def test_a_block_stays_leased_while_any_of_its_addresses_is_configured() -> None:
    solo = Agent(replace(POOL, block=30)).solo
    solo.answer(KeepSpares())
    block = solo.answer(AllocateBlock("spare:public:1", 30, None, 1_000, {STATE: RESERVED}, "public"))
    assert isinstance(block, Leased)
    solo.wait(CONFIRM_S * 1000)
    solo.answer(KeepSpares())  # it was not confirmed in time, and is given up

    solo.answer(KeepSpares(frozenset({block.lease.at + 3})))
    assert block.lease.lease in solo.stored.leases

    solo.answer(KeepSpares())
    assert block.lease.lease not in solo.stored.leases


def test_each_state_is_a_line_in_the_history_of_the_address() -> None:
    agent = Agent()
    agent.with_one(ACTIVE)

    assert agent.history == ["spare:public:1 (reserved)", "spare:public:1 (standby)"]


SEEN = st.fixed_dictionaries(
    {
        "confirmed": st.booleans(),
        "used": st.booleans() | st.none(),
        "foreign": st.booleans(),
        "ms": st.sampled_from([0, 1_000, 1_000 * CONFIRM_S, 60_000]),
        "by_hand": st.sampled_from([None, None, True, False]),
        "restart": st.booleans(),
    }
)


@pytest.mark.long
@given(st.lists(SEEN, max_size=12))
def test_whatever_happens_a_state_only_changes_to_a_neighbour(events: list[dict[str, Any]]) -> None:
    agent = Agent()
    before = agent.keep()
    for event in events:
        every = frozenset(agent.on)
        if event["restart"]:
            agent.solo.restart()
        if event["by_hand"] is not None:
            for address in every:
                agent.solo.answer(UseSpare(address, on=event["by_hand"]), may_fail=RequestError)
                before = _one_step(before, agent.states)
        agent.solo.wait(event["ms"])
        agent.keep(
            confirmed=every if event["confirmed"] else frozenset(),
            used=None if event["used"] is None else every if event["used"] else frozenset(),
            foreign=dict.fromkeys(every, "02:00:00:00:00:07") if event["foreign"] else {},
        )
        before = _one_step(before, agent.states)


def _one_step(before: dict[int, str], after: dict[int, str]) -> dict[int, str]:
    for address in before.keys() | after.keys():
        one, other = before.get(address, UNALLOCATED), after.get(address, UNALLOCATED)
        both_at_once = {one, other} == {RESERVED, UNMANAGED}  # by way of `unallocated`, in one commit
        assert one == other or frozenset((one, other)) in NEIGHBOURS or both_at_once
    return after


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_hosts_keep_their_spare_addresses_through_random_faults(seed: int) -> None:
    run(seed)


def test_an_address_that_a_service_has_claimed_stays_on_the_interface() -> None:
    solo = Solo()  # a new peer, whose interface still has the spare addresses of the former one
    leased = solo.answer(ClaimAddress("web", parse_address("10.0.0.9"), 24, 1_000))
    assert isinstance(leased, Leased)

    answer: Any = solo.answer(KeepSpares(frozenset({leased.lease.at, leased.lease.at + 1})))

    assert answer.claimed == [leased.lease.at]


def test_a_host_that_leaves_gives_a_used_address_away_only_once_it_is_off_the_interface() -> None:
    world = World(hosts=3, copies=1, checked=False, quarantine_ms=0)
    interfaces = Interfaces(world, world.stream("strangers"))
    interfaces.strangers.clear()
    answer(world, "h1", Prime(10_000))
    answer(world, "h1", Apply(Plan(pool={"public": POOL})))
    world.run_for(10_000)
    [address] = interfaces.used["h1"] = set(interfaces.on["h1"])
    world.run_for(5_000)
    interfaces.used["h1"] = set()
    answer(world, "h1", UseSpare(address))

    answer(world, "h1", Leave(20_000, drop_leases=True))

    assert not interfaces.on["h1"]


def test_a_host_whose_clock_was_set_back_gives_up_its_addresses_to_leave() -> None:
    world = World(hosts=3, copies=1, checked=False, quarantine_ms=0)
    interfaces = Interfaces(world, world.stream("strangers"))
    interfaces.strangers.clear()
    answer(world, "h1", Prime(10_000))
    answer(world, "h1", Apply(Plan(pool={"public": POOL})))
    world.run_for(10_000)
    world.crash("h1")
    world.hosts["h1"].clock.set(world.loop.now, step_ms=-7_200_000)
    world.restart("h1")
    world.run_for(10_000)
    assert interfaces.on["h1"]

    answer(world, "h1", Leave(20_000))


def test_a_host_that_is_leaving_does_not_promise_to_keep_an_address() -> None:
    world = World(hosts=3, copies=1, checked=False)
    interfaces = Interfaces(world, world.stream("strangers"))
    interfaces.strangers.clear()
    answer(world, "h1", Prime(10_000))
    answer(world, "h1", Apply(Plan(pool={"public": replace(POOL, standby=4)})))
    world.run_for(20_000)

    leaving = submit(world, "h1", Leave(20_000))
    world.run_for(100)

    assert leaving.open
    refusal(world, "h1", UseSpare(min(interfaces.on["h1"])), RequestError, "is leaving")


def test_a_block_that_a_replica_has_too_keeps_the_marks_of_both() -> None:
    block = Agent().solo.answer(AllocateBlock("spare:public:1", 29, None, 1_000, {STATE: ACTIVE})).lease
    own, copied = (block.changed({MARKED: mark_of(bits)}) for bits in (0b001, 0b100))

    assert bits_of(merged(own, copied, is_newer=True, was_asked_for=False).marked) == 0b101
