"""Network namespaces, as `ip netns` keeps them, and functions that run in them."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from ringipam.kernel.netlink import Netlink, T, in_thread
from ringipam.kernel.shortage import process_directories

NAMED = Path("/run/netns")
"""Where `ip netns` keeps namespaces."""
OWN = Path("/proc/thread-self/ns/net")
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
CLONE_NEWNET = 0x40000000
MNT_DETACH = 0x2
NO_ID = 0xFFFFFFFF


def inside(namespace: str | Path, function: Callable[[], T]) -> T:
    """Call `function` in a thread that has entered a namespace, given by name or path. Raises OSError.

    Sockets that it opens and processes that it starts stay there.
    """
    from pyroute2 import netns

    def call() -> T:
        with open(NAMED / namespace, "rb") as file:
            netns.setns(file)
        return function()

    return in_thread(call)


def netlink_in(descriptor: int) -> Netlink:
    """Open a connection to the kernel in the namespace with this descriptor. Raises OSError."""

    def call() -> Netlink:
        _call("setns", descriptor, CLONE_NEWNET)
        return Netlink()

    return in_thread(call)


def own_identity() -> str:
    """Return a text that two threads share only if they are in one namespace of one machine. Raises OSError."""
    return f"{BOOT_ID.read_text().strip()} {OWN.stat().st_ino}"


def add_namespace(name: str) -> None:
    """Create a network namespace. Raises OSError, FileExistsError if it is there already."""
    from pyroute2 import netns

    def call() -> None:  # `netns.create` forks, which is not safe in a program with threads
        _call("unshare", CLONE_NEWNET)
        netns.attach(os.fsencode(NAMED / name), "thread-self")

    in_thread(call)


def remove_namespace(name: str) -> None:
    """Remove the name of a network namespace, which exists until its last process has ended. Raises OSError."""
    _call("umount2", os.fsencode(NAMED / name), MNT_DETACH)  # `netns.remove` hides why this fails
    (NAMED / name).unlink()


def processes(namespace: str | Path) -> list[int]:
    """Return the processes in a network namespace, given by name or path. Raises OSError."""
    wanted = os.stat(NAMED / namespace)
    found = []
    for process in process_directories():
        with suppress(OSError):  # it has ended
            if os.path.samestat(os.stat(process / "ns/net"), wanted):
                found.append(int(process.name))
    return found


def connected_namespaces(netlink: Netlink) -> Iterator[Path]:
    """Yield the namespaces to which an interface of this one leads, such as those of its containers."""
    seen = {OWN.stat().st_ino}
    running = (process / "ns/net" for process in process_directories())
    for path in (*NAMED.glob("*"), *running):
        with suppress(OSError), path.open("rb") as file:  # it has ended, or belongs to another user
            if (inode := os.fstat(file.fileno()).st_ino) not in seen:
                seen.add(inode)
                # The kernel numbers a namespace when it first tells of an interface that leads there.
                if netlink.pyroute2("get_netnsid", fd=file.fileno())["nsid"] != NO_ID:
                    yield path


def _call(function: str, *arguments: int | bytes) -> None:
    """Call a function of the C library. Python has `os.unshare` only since 3.12, and no `umount`."""
    c_function = getattr(ctypes.CDLL(None, use_errno=True), function)
    if c_function(*arguments) != 0:
        code = ctypes.get_errno()
        raise OSError(code, f"{function}: {os.strerror(code)}")
