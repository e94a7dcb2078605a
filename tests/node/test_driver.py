"""The driver with a scripted peer and a fake disk: when effects become visible, and which never do."""

import logging
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from itertools import count
from pathlib import Path
from typing import cast

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from ringipam.api.leases import Release
from ringipam.api.views import ShowStatus
from ringipam.core.durable import Change, PutMeta
from ringipam.core.events import (
    Asked,
    Cancelled,
    Close,
    DeadlinePassed,
    Dial,
    Effect,
    Event,
    Log,
    Persist,
    Rebuild,
    Received,
    Reply,
    Send,
)
from ringipam.core.peer import Peer
from ringipam.core.wire.links import Message, Refused
from ringipam.errors import NoSpaceError, NotReadyError, PeerError, RingIpamError, StoreError
from ringipam.features.machines.requests import AssociateMachine, RemoveMachine
from ringipam.node.clock import Clock
from ringipam.node.driver import Driver
from ringipam.node.past import PastLeases

STATUS: dict[str, object] = {"state": "ready"}
FACT = Persist((PutMeta("boots", "1"),))


class Script:
    """Answers each event with the effects that the test has set for its kind."""

    def __init__(self) -> None:
        self.deadline: int | None = None
        self.serves_groups = False
        self.seen: list[Event] = []
        self.answers: dict[type[Event], Callable[[Event], list[Effect]]] = {}

    def start(self, now: int) -> list[Effect]:
        return []

    def note_clock(self, behind_ms: int) -> None:
        """The real peer corrects the dates of new leases by this."""

    def step(self, event: Event, now: int) -> list[Effect]:
        self.seen.append(event)
        return self.answers.get(type(event), lambda _: [])(event)

    def on_ask(self, *effects: Effect, answer: object = STATUS) -> None:
        """Answer requests, but only after `effects`."""
        self.answers[Asked] = lambda event: [
            *effects,
            Reply(cast(Asked, event).request, cast("dict[str, object]", answer)),
        ]


class World:
    """The driver, with everything around it controlled by the test."""

    def __init__(self) -> None:
        self.script = Script()
        self.commits: list[tuple[Change, ...]] = []
        self.quick = False
        """Whether the disk commits in trio's thread."""
        self.broken: StoreError | None = None
        self._done: list[Callable[[StoreError | None], None]] = []
        self.carried: list[object] = []
        self.clock = Clock()
        self.driver = Driver(cast(Peer, self.script), self, self.clock, self, count(1), PastLeases(Path("/nowhere")))

    def commit_here(self, changes: tuple[Change, ...]) -> bool:
        assert trio.lowlevel.currently_ki_protected(), "an interrupt breaks no commit off"
        if self.quick:
            self.commits.append(changes)
            if self.broken:
                raise self.broken
        return self.quick

    def submit(self, changes: tuple[Change, ...], done: Callable[[StoreError | None], None]) -> None:
        self.commits.append(changes)
        self._done.append(done)

    def disk(self, error: StoreError | None = None) -> None:
        """End the oldest commit, with this error if there is one."""
        self._done.pop(0)(error)

    def dial(self, address: str) -> None:
        self.carried.append(("dial", address))

    def send(self, link: int, message: Message) -> None:
        self.carried.append(("send", link, message))

    def close(self, link: int, reason: str) -> None:
        self.carried.append(("close", link, reason))


class Caller:
    """Sends a request in a task of its own."""

    def __init__(self) -> None:
        self.scope = trio.CancelScope()
        self.answer: object = None
        self.error: RingIpamError | None = None

    async def ask(self, driver: Driver) -> None:
        with self.scope:
            try:
                self.answer = await driver.ask(ShowStatus())
            except RingIpamError as error:
                self.error = error


@asynccontextmanager
async def asking(world: World, callers: int = 1) -> AsyncIterator[list[Caller]]:
    asked = [Caller() for _ in range(callers)]
    async with trio.open_nursery() as nursery:
        for caller in asked:
            nursery.start_soon(caller.ask, world.driver)
        await wait_all_tasks_blocked()
        try:
            yield asked
        except AssertionError:
            while world.commits and world.driver.failure is None:
                world.disk(StoreError("the test failed"))
            raise


async def test_an_answer_waits_for_the_disk() -> None:
    world = World()
    world.script.on_ask(FACT)

    async with asking(world) as (caller,):
        assert caller.answer is None
        world.disk()

    assert caller.answer == STATUS


@pytest.mark.parametrize("serves_groups", [False, True])
async def test_only_a_host_that_serves_groups_never_commits_in_its_event_loop(*, serves_groups: bool) -> None:
    world = World()
    world.quick, world.script.serves_groups = True, serves_groups
    world.script.on_ask(FACT)

    async with asking(world) as (caller,):
        assert (caller.answer is None) is serves_groups
        if serves_groups:
            world.disk()

    assert caller.answer == STATUS


async def test_a_beat_that_becomes_due_during_a_commit_is_on_time(autojump_clock: trio.testing.MockClock) -> None:
    world = World()
    world.script.serves_groups = True
    world.script.on_ask(FACT)

    def beat(_: Event) -> list[Effect]:
        world.script.deadline = None
        return []

    world.script.answers[DeadlinePassed] = beat
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.driver.keep_time)
        async with asking(world):
            world.script.deadline = world.clock.now() + 100
            world.driver.handle(Cancelled(99))
            await trio.sleep(1)
            assert DeadlinePassed() in world.script.seen
            world.disk()
        nursery.cancel_scope.cancel()


async def test_a_commit_begins_although_the_first_answer_behind_it_passes() -> None:
    """That caller returns at once, so it cannot be the one who starts the commit."""
    world = World()
    world.script.on_ask(FACT)
    unrelated = Persist((PutMeta("copied to", ""),), passable=True)

    async with asking(world):
        world.script.answers[Asked] = lambda event: [unrelated, Reply(cast(Asked, event).request, STATUS, passes=True)]
        async with asking(world) as (renewal,):
            assert renewal.answer is None
            world.disk()

    assert renewal.answer == STATUS
    assert world.commits == [FACT.changes, unrelated.changes]


async def test_an_answer_that_changes_nothing_needs_no_disk() -> None:
    world = World()
    world.script.on_ask()

    assert await world.driver.ask(ShowStatus()) == STATUS


async def test_an_answer_that_is_an_error_is_raised() -> None:
    world = World()
    world.script.on_ask(answer=NoSpaceError("none left"))

    with pytest.raises(NoSpaceError, match="none left"):
        await world.driver.ask(ShowStatus())


async def test_all_who_ask_in_one_turn_share_a_commit() -> None:
    world = World()
    world.script.on_ask(FACT)

    async with asking(world, callers=5) as callers:
        assert [len(changes) for changes in world.commits] == [5]
        world.disk()

    assert all(caller.answer == STATUS for caller in callers)


async def test_requests_share_the_commit_that_follows_the_one_under_way() -> None:
    world = World()
    world.script.on_ask(FACT)

    async with asking(world) as (first,), asking(world, callers=4) as others:
        assert [len(changes) for changes in world.commits] == [1]
        world.disk()
        await wait_all_tasks_blocked()
        assert first.answer == STATUS
        assert all(caller.answer is None for caller in others)
        assert [len(changes) for changes in world.commits] == [1, 4]
        world.disk()

    assert all(caller.answer == STATUS for caller in others)


async def test_a_lone_caller_has_its_commit_made_at_once_by_a_disk_that_is_quick() -> None:
    world = World()
    world.script.on_ask(FACT, Send(1, Refused("after it")))
    world.quick = True

    assert await world.driver.ask(ShowStatus()) == STATUS

    assert (len(world.commits), world.carried) == (1, [("send", 1, Refused("after it"))])


async def test_of_several_callers_none_makes_the_others_wait_for_a_commit_of_its_own() -> None:
    """Several callers share a commit of the writer's thread. None of them commits in the event loop."""
    world = World()
    world.script.on_ask(FACT)
    world.quick = True

    async with asking(world, callers=2) as callers:
        assert [len(changes) for changes in world.commits] == [2]
        assert all(caller.answer is None for caller in callers)
        world.disk()

    assert all(caller.answer == STATUS for caller in callers)


async def test_what_a_peer_sends_is_never_committed_while_everybody_waits() -> None:
    """Changes from a peer's message are never committed in the event loop, which would block all others."""
    world = World()
    world.script.answers[Received] = lambda _: [FACT]
    world.quick = True

    world.driver.handle(Received(1, Refused("no")))

    world.disk()  # the commit was left to the writer's thread


async def test_a_caller_cancelled_while_it_starts_a_commit_still_gets_its_answer() -> None:
    """A caller that is cancelled while it starts a commit still gets its answer."""
    world = World()
    world.script.on_ask(FACT)

    async with trio.open_nursery() as nursery:
        caller = Caller()
        nursery.start_soon(caller.ask, world.driver)
        while not world.script.seen:
            await trio.lowlevel.checkpoint()
        caller.scope.cancel()
        await wait_all_tasks_blocked()
        world.disk()

    assert caller.answer == STATUS


async def test_nothing_leaves_before_what_precedes_it_is_durable() -> None:
    world = World()
    message = Refused("no")
    world.script.answers[Received] = lambda _: [
        Send(1, message), FACT, Dial("a:1"), Send(2, message), Close(2, "so")
    ]  # fmt: skip

    world.driver.handle(Received(1, message))
    assert world.carried == [("send", 1, message)]

    world.disk()
    assert world.carried[1:] == [("dial", "a:1"), ("send", 2, message), ("close", 2, "so")]


async def test_log_lines_reach_the_log(caplog: pytest.LogCaptureFixture) -> None:
    world = World()
    world.script.answers[Received] = lambda _: [Log("warning", "100 % odd", "host2.77c1", "odd")]

    world.driver.handle(Received(1, Refused("no")))

    assert caplog.record_tuples == [("ringipam", logging.WARNING, "100 % odd")]
    assert (vars(caplog.records[0])["peer"], vars(caplog.records[0])["kind"]) == ("host2.77c1", "odd")


# ── cancelled requests ────────────────────────────────────────────────────────────────────────────


async def test_a_caller_that_goes_away_undecided_withdraws_its_request() -> None:
    world = World()

    async with asking(world) as (caller,):
        caller.scope.cancel()

    assert caller.scope.cancelled_caught
    assert world.script.seen == [Asked(1, ShowStatus()), Cancelled(1)]


async def test_an_answer_on_its_way_through_the_disk_still_reaches_its_caller() -> None:
    world = World()
    world.script.on_ask(FACT)

    async with asking(world) as (caller,):
        caller.scope.cancel()
        world.disk()

    assert caller.answer == STATUS
    assert Cancelled(1) not in world.script.seen


async def test_a_caller_cancelled_beforehand_asks_nothing() -> None:
    world = World()

    with trio.CancelScope() as scope:
        scope.cancel()
        await world.driver.ask(ShowStatus())

    assert world.script.seen == []


# ── the disk fails ────────────────────────────────────────────────────────────────────────────────


async def test_a_failed_commit_ends_everything_behind_it() -> None:
    world = World()
    world.script.on_ask(FACT, Send(1, Refused("never seen")))

    async with asking(world, callers=3) as callers:
        world.disk(StoreError("no space left on device"))

    assert all(isinstance(caller.error, StoreError) for caller in callers)
    assert {str(caller.error) for caller in callers} == {"no space left on device"}
    assert len({id(caller.error) for caller in callers}) == 3, "an exception belongs to one task"
    assert world.carried == []
    assert len(world.commits) == 1, "what waited behind the failed commit is not tried"
    assert world.driver.failure is not None


async def test_a_commit_that_fails_at_once_ends_everything_behind_it_too() -> None:
    world = World()
    world.script.on_ask(FACT, Send(1, Refused("never seen")))
    world.quick, world.broken = True, StoreError("no space left on device")

    with pytest.raises(StoreError, match="no space left on device"):
        await world.driver.ask(ShowStatus())

    assert world.carried == []
    assert world.driver.failure is world.broken


async def test_after_a_failed_commit_nothing_is_taken_in() -> None:
    world = World()
    world.script.on_ask(FACT)
    async with asking(world):
        world.disk(StoreError("no space left on device"))
    steps = len(world.script.seen)

    world.driver.handle(Received(1, Refused("no")))
    with pytest.raises(StoreError, match="no space left on device"):
        await world.driver.ask(ShowStatus())

    assert len(world.script.seen) == steps


async def test_a_bug_in_the_core_goes_the_way_of_a_failed_commit(caplog: pytest.LogCaptureFixture) -> None:
    world = World()
    world.script.on_ask(FACT)

    def bug(_: Event) -> list[Effect]:
        raise AssertionError("two owners")

    async with asking(world) as (caller,):
        world.script.answers[Received] = bug
        world.driver.handle(Received(1, Refused("no")))
        world.disk()  # the commit ends when the driver has failed already

    assert isinstance(caller.error, StoreError)
    assert world.driver.failure is not None
    assert "two owners" in caplog.text


async def test_a_peer_error_is_raised_to_the_link_and_does_not_stop_the_driver() -> None:
    """A PeerError is raised for the link to handle. It does not stop the driver."""
    world = World()

    def refuse(_: Event) -> list[Effect]:
        raise PeerError("no such range")

    world.script.answers[Received] = refuse
    with pytest.raises(PeerError, match="no such range"):
        world.driver.handle(Received(1, Refused("no")))

    assert world.driver.failure is None


# ── shutdown ──────────────────────────────────────────────────────────────────────────────────────


async def test_at_the_end_what_is_decided_becomes_durable_and_the_rest_is_refused() -> None:
    world = World()
    world.script.on_ask(FACT)

    async with asking(world) as (first,), asking(world) as (second,):
        world.script.answers.clear()
        async with asking(world) as (waiting,), trio.open_nursery() as nursery:
            nursery.start_soon(world.driver.finish)
            await wait_all_tasks_blocked()
            world.disk()
            await wait_all_tasks_blocked()
            world.disk()

    assert first.answer == second.answer == STATUS
    assert isinstance(waiting.error, NotReadyError)


async def test_time_is_kept_no_longer_once_the_end_has_begun() -> None:
    """Otherwise a deadline that has passed keeps a processor busy until the last commit is done."""
    world = World()
    world.script.on_ask(FACT)
    done = False

    async def keep_time() -> None:
        nonlocal done
        await world.driver.keep_time()
        done = True

    async with asking(world), trio.open_nursery() as nursery:
        nursery.start_soon(world.driver.finish)
        world.script.deadline = world.clock.now()
        nursery.start_soon(keep_time)
        for _ in range(20):
            await trio.lowlevel.checkpoint()
        stopped = done
        world.disk()
        nursery.cancel_scope.cancel()

    assert stopped


# ── time ──────────────────────────────────────────────────────────────────────────────────────────


async def test_the_peer_is_woken_at_its_deadline_never_early(autojump_clock: MockClock) -> None:
    world = World()
    start = world.clock.now()
    world.script.deadline = start + 5_000
    woken: list[int] = []

    def wake(_: Event) -> list[Effect]:
        woken.append(world.clock.now() - start)
        world.script.deadline = start + 7_000 if len(woken) == 1 else None
        return []

    world.script.answers[DeadlinePassed] = wake
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.driver.keep_time)
        await trio.sleep(60)
        nursery.cancel_scope.cancel()

    assert [round(ms, -2) for ms in woken] == [5_000, 7_000]
    assert all(late >= due for late, due in zip(woken, (5_000, 7_000), strict=True))


async def test_an_event_can_bring_the_deadline_forward(autojump_clock: MockClock) -> None:
    world = World()
    start = world.clock.now()
    world.script.deadline = start + 50_000
    woken: list[float] = []

    def wake(_: Event) -> list[Effect]:
        woken.append(trio.current_time())
        world.script.deadline = None
        return []

    def hurry(_: Event) -> list[Effect]:
        world.script.deadline = start + 1_000
        return []

    world.script.answers = {DeadlinePassed: wake, Received: hurry}
    began = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.driver.keep_time)
        await wait_all_tasks_blocked()
        world.driver.handle(Received(1, Refused("no")))
        await trio.sleep(60)
        nursery.cancel_scope.cancel()

    assert woken == [pytest.approx(began + 1, abs=0.01)]


async def test_under_steady_load_a_deadline_that_is_brought_forward_is_kept(autojump_clock: MockClock) -> None:
    world = World()
    world.script.on_ask(FACT)
    world.script.deadline = world.clock.now() + 10_000
    due = world.clock.now() + 300
    woken: list[int] = []

    def wake(_: Event) -> list[Effect]:
        woken.append(world.clock.now())
        world.script.deadline = None
        return []

    async def call() -> None:
        with suppress(StoreError):
            while True:
                await world.driver.ask(ShowStatus())
                await trio.sleep(0.001)

    world.script.answers[DeadlinePassed] = wake
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.driver.keep_time)
        nursery.start_soon(call)
        await trio.sleep(0.005)
        nursery.start_soon(call)  # the commit of one call is always under way while the other call waits
        for turn in range(100):
            if turn == 10:
                world.script.deadline = due
            await trio.sleep(0.01)
            world.disk()
        world.driver.fail(StoreError("the test is over"))
        nursery.cancel_scope.cancel()

    assert woken
    assert woken[0] - due <= 10


@pytest.mark.parametrize("is_decided", [False, True], ids=["waiting", "refused in the last moment"])
@pytest.mark.parametrize(
    ("verb", "error"),
    [
        (Release("user:ann"), NotReadyError),
        (RemoveMachine("m1"), NotReadyError),
        (AssociateMachine("m1", 1, on=False), NotReadyError),
        (AssociateMachine("m1", 1), StoreError),
    ],
    ids=["release", "remove", "detach", "attach"],
)
async def test_after_a_rejoin_no_release_is_left_for_the_node_to_repeat(verb, error, is_decided: bool) -> None:
    """The node repeats what fails with StoreError. The holder may have asked for its address again since (S29)."""
    world = World()
    steps = [[FACT, Rebuild()], [Reply(1, NotReadyError("it was changed by another request"))] if is_decided else []]
    world.script.answers[DeadlinePassed] = lambda _: steps.pop(0)

    async def ask() -> None:
        with pytest.raises(error, match=r"rejoin has interrupted|becoming a new peer"):
            await world.driver.ask(verb)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(ask)
        await wait_all_tasks_blocked()
        world.driver.handle(DeadlinePassed())
        world.driver.handle(DeadlinePassed())
        world.disk()
