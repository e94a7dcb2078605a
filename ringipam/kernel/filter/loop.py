"""The loop that keeps rules in place while other programs change the firewall. Each user gives it a pace.

look ──▶ pause ──▶ wait for news of the daemon, a notice of the kernel, or the time to try again ──▶ look
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack, suppress
from math import inf
from typing import Literal, NamedTuple, Protocol

import trio

from ringipam.kernel.filter.changes import RuleChanges
from ringipam.kernel.netlink import Changes

type Look = Callable[[], Awaitable[bool]]
"""Puts the rules in place. Returns False to be called again although nothing changes."""


class News(Protocol):
    """The daemon's own reasons for a look: a `Watch` (node/watches.py)."""

    def take(self) -> bool: ...

    def until_changed(self, deadline_s: float) -> trio.CancelScope: ...


class Pace(NamedTuple):
    least_s: float
    most_s: float
    idle_share: float = 0
    """Within these bounds, the pause is this many times as long as the look. That limits the CPU on a busy host."""
    pause: Literal["after a look", "until news", "before a look"] = "after a look"
    """With "until news", only the kernel's notices wait for the end of the pause."""
    retry_s: float = 5.0
    """The longest wait after a look that has returned False."""
    backoff_s: float = 0
    """If set, such a look makes the pause this much longer, and the kernel's notices do not end the wait."""


async def keep_looking(look: Look, pace: Pace, news: News, changes: Callable[[], Sequence[Changes | None]]) -> None:
    """Look until cancelled. `changes` returns the sockets that are open by now, and `look` must take their notices."""
    while True:
        news.take()
        begun_s = trio.current_time()
        is_done = await look()
        pause_s = pace.idle_share * (trio.current_time() - begun_s)
        pause_s = min(pace.most_s, max(pace.least_s, pause_s))
        is_backing_off = not is_done and pace.backoff_s > 0
        if is_backing_off:
            pause_s += pace.backoff_s
        if pace.pause == "after a look":
            await trio.sleep(pause_s)
        with news.until_changed(inf if is_done else trio.current_time() + pace.retry_s):
            if pace.pause == "until news":
                await trio.sleep(pause_s)
            await _first_notice([] if is_backing_off else list(filter(None, changes())))
        if pace.pause == "before a look":
            await trio.sleep(pause_s)


async def follow_rules(look: Look, pace: Pace, news: News) -> None:
    """Like `keep_looking`, after each change of nftables."""
    with ExitStack() as stack:
        changes = None
        with suppress(OSError):  # the kernel has no nftables
            changes = stack.enter_context(RuleChanges())

        async def take_and_look() -> bool:
            if changes:
                changes.any()
            return await look()

        await keep_looking(take_and_look, pace, news, lambda: [changes])


async def _first_notice(sockets: Sequence[Changes]) -> None:
    async def end_at_notice(changes: Changes) -> None:
        await trio.lowlevel.wait_readable(changes)
        nursery.cancel_scope.cancel()

    if len(sockets) == 1:  # without a task, as each change of a network ends such a wait
        await trio.lowlevel.wait_readable(sockets[0])
        return
    async with trio.open_nursery() as nursery:
        for changes in sockets:
            nursery.start_soon(end_at_notice, changes)
        await trio.sleep_forever()
