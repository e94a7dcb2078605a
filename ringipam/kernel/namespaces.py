"""Network namespaces, as `ip netns` keeps them, and functions that run in them."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from ringipam.kernel.netlink import NUMBER, Netlink, attribute, attributes

T = TypeVar("T")
NAMED = Path("/run/netns")
"""Where `ip netns` keeps namespaces."""
CLONE_NEWNET = 0x40000000
MS_BIND = 0x1000
MNT_DETACH = 0x2
GET_ID, ID, FILE, NO_ID = 90, 1, 3, 0xFFFFFFFF


def inside(namespace: str | Path, function: Callable[[], T]) -> T:
    """Call `function` in a thread that has entered a namespace, given by name or path. Raises OSError.

    Sockets that it opens and processes that it starts stay there.
    """

    def call() -> T:
        file = os.open(NAMED / namespace, os.O_RDONLY | os.O_CLOEXEC)
        try:
            _call("setns", file, CLONE_NEWNET)
        finally:
            os.close(file)
        return function()

    return _in_thread(call)


def add_namespace(name: str) -> None:
    """Create a network namespace. Raises OSError, FileExistsError if it is there already."""

    def call() -> None:
        _call("unshare", CLONE_NEWNET)
        NAMED.mkdir(exist_ok=True)
        (NAMED / name).touch(exist_ok=False)
        _call("mount", b"/proc/thread-self/ns/net", os.fsencode(NAMED / name), None, MS_BIND, None)

    _in_thread(call)


def remove_namespace(name: str) -> None:
    """Remove the name of a network namespace, which exists until its last process has ended. Raises OSError."""
    _call("umount2", os.fsencode(NAMED / name), MNT_DETACH)
    (NAMED / name).unlink()


def processes(namespace: str | Path) -> list[int]:
    """Return the processes in a network namespace, given by name or path. Raises OSError."""
    wanted = os.stat(NAMED / namespace)
    found = []
    for process in filter(str.isdecimal, os.listdir("/proc")):
        with suppress(OSError):  # it has ended
            if os.path.samestat(os.stat(f"/proc/{process}/ns/net"), wanted):
                found.append(int(process))
    return found


def connected_namespaces(netlink: Netlink) -> Iterator[Path]:
    """Yield the namespaces to which an interface of this one leads, such as those of its containers."""
    seen = {os.stat("/proc/thread-self/ns/net").st_ino}
    running = (Path("/proc", name, "ns/net") for name in os.listdir("/proc") if name.isdecimal())
    for path in (*NAMED.glob("*"), *running):
        with suppress(OSError), path.open("rb") as file:  # it has ended, or belongs to another user
            if (inode := os.fstat(file.fileno()).st_ino) not in seen:
                seen.add(inode)
                # The kernel numbers a namespace when it first tells of an interface that leads there.
                (answer,) = netlink.ask(GET_ID, bytes(4) + attribute(FILE, NUMBER.pack(file.fileno())))
                if NUMBER.unpack(attributes(answer, 4)[ID])[0] != NO_ID:
                    yield path


def _in_thread(function: Callable[[], T]) -> T:
    """Call `function` in a thread of its own, which ends after it, as it never returns to its first namespace."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(function).result()


def _call(function: str, *arguments: int | bytes | None) -> None:
    """Call a function of the C library. Python has `os.setns` and `os.unshare` only since 3.12, and no `mount`."""
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments) != 0:
        code = ctypes.get_errno()
        raise OSError(code, f"{function}: {os.strerror(code)}")
