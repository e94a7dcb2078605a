"""Lets simulated time pass for the calls that wait in an event loop.

    unsent ── the other tasks have had their turns ──▶ open ── answered, or lost ──▶ over ──▶ resumed

The call that has waited longest drives all of them, so no task runs in the background. Each of its steps begins when
the other tasks have had `QUIET_TURNS` turns in which no call began or ended. A step sends the new requests, lets time
pass until a call is over, and resumes that one call.

Only requests let time pass. A `sleep` waits until they or `advance` have done so. Otherwise a task that follows events
would run the clock for as long as the program waits for something real.

trio runs the tasks that are ready in a random order. So requests that are sent together are sorted, and calls resume
one by one. Requests for the same id on the same host go in the order of their calls under asyncio, and in the order in
which their tasks were started under trio. That order can differ from run to run if several tasks start tasks at once.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import override

import anyio
from anyio.lowlevel import checkpoint

from ringipam.api.request import Verb
from ringipam.errors import RequestError
from sim.play.site import ANSWER_MS_MAX
from sim.world.cluster import BareWorld
from sim.world.host import Host
from sim.world.listener import WorldListener
from sim.world.requests import Request

QUIET_TURNS = 10
"""Neither asyncio nor trio says when all tasks are blocked. A task needs a turn or two for each lock or nursery."""
STEP_MS_MAX = 1_000
"""After this much simulated time, the other tasks run again. They may cancel a call."""
IDLE_S_MAX = 30
"""How many real seconds a `sleep` waits while nothing lets time pass. The test would hang."""


def _task_number() -> int:
    """trio counts its tasks, but only under private names. Without them, as under asyncio, all tasks have 0."""
    task = getattr(anyio.get_current_task(), "_task", None)
    return getattr(task, "_counter", 0)


@dataclass(eq=False)
class _Call:
    woken: anyio.Event = field(default_factory=anyio.Event)
    task_number: int = field(default_factory=_task_number)
    request: Request | None = None
    is_resumed: bool = False


class Turns(WorldListener):
    """All asynchronous clients of a cluster share it."""

    def __init__(self, world: BareWorld) -> None:
        self.world = world
        self._calls: dict[_Call, None] = {}
        """All that wait, oldest first."""
        self._unsent: dict[_Call, tuple[str, Verb]] = {}
        self._open: dict[Request, _Call] = {}
        self._over: deque[_Call] = deque()
        self._changes = 0
        """Rises whenever a call begins or ends."""
        world.watch(self)

    async def ask(self, host: str, verb: Verb) -> Request:
        """Return the request once it is over. If the task is cancelled, the host learns that the caller has gone."""
        call = _Call()
        if not self._unsent:  # a blocking call, such as `advance`, may let time pass before the next step
            self.world.loop.after(0, self._send)
        self._unsent[call] = host, verb
        self._wake_driver()
        try:
            await self._wait(call)
        finally:
            self._unsent.pop(call, None)
            if call.request is not None:
                self._open.pop(call.request, None)
                self.world.cancel(call.request)
        assert call.request is not None
        return call.request

    async def sleep(self, ms: int) -> None:
        call = _Call()
        if ms:
            self.world.loop.after(ms, self._end_sleep, call)
        else:
            self._end_sleep(call)
        await self._wait(call)

    def _end_sleep(self, call: _Call) -> None:
        self._over.append(call)
        self._wake_driver()

    def _wake_driver(self) -> None:
        if self._calls:
            next(iter(self._calls)).woken.set()

    async def _wait(self, call: _Call) -> None:
        self._calls[call] = None
        self._changes += 1
        try:
            while not call.is_resumed:
                if call is not next(iter(self._calls)):
                    await call.woken.wait()
                elif self._unsent or self._open or self._over:
                    await self._let_others_run()
                    self._step()
                else:
                    await self._idle(call)
        finally:
            del self._calls[call]
            self._changes += 1
            self._wake_driver()

    async def _idle(self, driver: _Call) -> None:
        driver.woken = anyio.Event()
        with anyio.move_on_after(IDLE_S_MAX):
            await driver.woken.wait()
        if not driver.woken.is_set():
            raise RequestError(f"`events` has waited {IDLE_S_MAX} s for simulated time to pass: call `cluster.advance`")

    async def _let_others_run(self) -> None:
        quiet_turns = 0
        while quiet_turns < QUIET_TURNS:
            before = self._changes
            await checkpoint()
            quiet_turns = quiet_turns + 1 if self._changes == before else 0

    def _step(self) -> None:
        self._send()
        if self._open and not self._over:
            self._let_time_pass()
        while self._over:
            call = self._over.popleft()
            if call in self._calls:  # or else it was cancelled
                call.is_resumed = True
                call.woken.set()
                return

    def _send(self) -> None:
        for call in sorted(self._unsent, key=self._rank):
            host, verb = self._unsent.pop(call)
            call.request = self.world.ask(host, verb)
            if call.request.open:
                self._open[call.request] = call
            else:
                self._over.append(call)

    def _rank(self, call: _Call) -> tuple[str, str, int]:
        host, verb = self._unsent[call]
        holder_or_network = getattr(verb, "id", None) or getattr(verb, "name", "")
        return host, str(holder_or_network), call.task_number

    def _let_time_pass(self) -> None:
        has_ended_one = self.world.run_until(lambda: bool(self._over), STEP_MS_MAX)
        now_ms = self.world.loop.now
        if not has_ended_one:
            self._end_where(lambda request: now_ms - request.asked_ms >= ANSWER_MS_MAX)

    def _end_where(self, is_over: Callable[[Request], bool]) -> None:
        for request in list(filter(is_over, self._open)):
            self._over.append(self._open.pop(request))

    @override
    def answered(self, request: Request) -> None:
        if request in self._open:
            self._over.append(self._open.pop(request))

    @override
    def crashed(self, host: Host) -> None:
        self._end_where(lambda request: request.lost)
