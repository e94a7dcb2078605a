"""Does blocking work in a worker thread, in the network namespace of the thread that asks.

trio shares its worker threads within a process. A program that runs a host may have moved one into a guest's namespace.
Work in that thread would see the guest's interfaces, and write the host's filter there. So whatever depends on the
namespace uses `in_worker`, and never `trio.to_thread` or trio's processes, which start from a worker thread.
"""

import os
from collections.abc import Callable
from contextlib import suppress

import trio

from ringipam.kernel.threads import Call


async def in_worker[*Ts, T](function: Callable[[*Ts], T], /, *arguments: *Ts, abandon_on_cancel: bool = False) -> T:
    """Like `trio.to_thread.run_sync`. The sockets and programs of `function` are in the caller's namespace."""
    ours = _namespace()

    def work() -> T:
        if _namespace() == ours:
            return function(*arguments)
        # A new thread is in the namespace of the thread that starts it. Unlike `setns`, that needs no rights.
        with trio.from_thread.run_sync(Call, lambda: function(*arguments)) as call:
            return call.result()

    return await trio.to_thread.run_sync(work, abandon_on_cancel=abandon_on_cancel)


def _namespace() -> str:
    """Return the network namespace of this thread, or "" without /proc."""
    with suppress(OSError):
        return os.readlink("/proc/thread-self/ns/net")
    return ""
