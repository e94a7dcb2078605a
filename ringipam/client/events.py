"""Follows the events of a daemon by asking again and again, and reports those that it cannot deliver.

The daemon numbers its events from 1 and keeps the last 500. So a jump in the numbers is a gap. After a restart the
numbers begin anew, and the answer was to a question about the old ones: it is dropped, and all events are asked for.
"""

__lazy_modules__ = ["ringipam.results"]

import time
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any

from ringipam.api.events import ShowEvents
from ringipam.errors import DaemonUnreachableError, NotReadyError, RequestError
from ringipam.model.arguments import as_flag, as_integer, as_number
from ringipam.model.times import TIMEOUT_S_MAX, check_timeout
from ringipam.results import EventDict, EventsDict


class Events:
    """An asynchronous iterator. It needs no closing, and a cancelled wait loses no event."""

    def __init__(
        self,
        perform: Callable[..., Awaitable[Any]],
        sleep: Callable[[float], Awaitable[None]],
        after: int | None,
        follow: bool,
        interval: float,
        timeout: float,
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._now_s = now_s
        self._perform, self._sleep = perform, sleep
        self._last = None if after is None else as_integer("after", after)
        """The number of the last event that was taken. None to skip those of the first answer."""
        self._follow = as_flag("follow", follow)
        self._interval_s = as_number("interval", interval)
        self._timeout_s = check_timeout(as_number("timeout", timeout))
        if self._last is not None and self._last < 0:
            raise RequestError(f"after is the number of an event, or 0, not {after}")
        if not 0 < self._interval_s <= TIMEOUT_S_MAX:
            raise RequestError(f"an interval is above 0 and at most {TIMEOUT_S_MAX:.0f} seconds, not {interval}")
        self._run = ""
        """Names the daemon's start. Empty until the first answer."""
        self._due_s = 0.0
        """When to ask again."""
        self._away_s: float | None = None
        """Since when the daemon does not answer."""
        self._ready: deque[EventDict] = deque()

    def __aiter__(self) -> Events:
        return self

    async def __anext__(self) -> EventDict:
        while not self._ready:
            if self._run and not self._follow:
                raise StopAsyncIteration
            await self._sleep(max(0.0, self._due_s - self._now_s()))
            if (found := await self._ask()) is not None:
                self._take(found)
        return self._ready.popleft()

    async def _ask(self) -> EventsDict | None:
        """Return None while a daemon that has answered before may be restarting."""
        asked_s = self._now_s()
        try:
            found: EventsDict = await self._perform(ShowEvents, after=self._last if self._run else 0)
        except DaemonUnreachableError, NotReadyError:
            self._away_s = asked_s if self._away_s is None else self._away_s
            if not self._run or self._now_s() - self._away_s >= self._timeout_s:
                raise
            return None
        finally:
            self._due_s = asked_s + self._interval_s
        self._away_s = None
        return found

    def _take(self, found: EventsDict) -> None:
        events, before = found["events"], self._run
        self._run = found["run"]
        if before:
            has_restarted = before != self._run
        else:  # the first answer has all events
            newest = events[-1]["number"] if events else 0
            if self._last is None:
                self._last = newest
            elif self._last == 0 and events:  # what was dropped before the watch began is no gap
                self._last = events[0]["number"] - 1
            has_restarted = self._last > newest
        if has_restarted:
            self._note("restart", 0, found["started"], "the daemon has restarted, and its last events may be missing")
            self._last = 0
            if before:
                self._due_s = 0.0
                return
        last = self._last or 0
        if events := [event for event in events if event["number"] > last]:
            if missed := events[0]["number"] - last - 1:
                text = f"missed {missed} of the daemon's events, which it no longer has"
                self._note("gap", last + missed, events[0]["at"], text)
            self._ready += events
            self._last = events[-1]["number"]

    def _note(self, kind: str, number: int, at: str, text: str) -> None:
        self._ready.append({"number": number, "at": at, "level": "warning", "kind": kind, "text": text})
