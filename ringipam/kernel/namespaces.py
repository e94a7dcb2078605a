"""Network namespaces, as `ip netns` keeps them, and functions that run in them."""

__lazy_modules__ = ["pyroute2"]

import ctypes
import errno
import os
import re
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from pyroute2 import netns

from ringipam.forks import hide_from_children
from ringipam.kernel.netlink import Netlink, ignoring
from ringipam.kernel.shortage import process_directories
from ringipam.kernel.threads import in_thread
from ringipam.model.guests import NAMESPACES

NAMED = NAMESPACES
OWN = Path("/proc/thread-self/ns/net")
MARK = "\0ringipam-mark-"
LOCK = "\0ringipam-lock-"
MNT_DETACH = 0x2
NO_ID = 0xFFFFFFFF


def inside[T](namespace: str | Path, function: Callable[[], T]) -> T:
    """Call `function` in a thread that has entered a namespace, given by name or path. Raises OSError.

    Sockets that it opens and processes that it starts stay there.
    """

    def call() -> T:
        with open(NAMED / namespace, "rb") as file:
            os.setns(file, os.CLONE_NEWNET)
        return function()

    return in_thread(call)


def inside_opened[T](descriptor: int, function: Callable[[], T]) -> T:
    """Like `inside`, for the namespace with this descriptor."""

    def call() -> T:
        os.setns(descriptor, os.CLONE_NEWNET)
        return function()

    return in_thread(call)


@contextmanager
def marking() -> Iterator[str]:
    """Leave a mark in the network namespace of this thread, and yield its name. Raises OSError.

    The mark is an abstract socket, so exactly the processes of this namespace see it. The boot id with the number of
    the namespace would not do: in a system container, a service with its own /proc sees another boot id.
    """
    name = os.urandom(16).hex()
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as mark:
        hide_from_children(mark).bind(MARK + name)
        yield name


def take_lock(name: str) -> socket.socket | None:
    """Take a lock in the network namespace of this thread, until the result is closed or the process ends.

    Returns None if it is taken. Raises OSError.
    """
    with ExitStack() as stack, ignoring(errno.EADDRINUSE):
        lock = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        hide_from_children(lock).bind(LOCK + name)
        stack.pop_all()
        return lock
    return None


def has_mark(name: str) -> bool:
    """Whether the network namespace of this thread has this mark of `marking`."""
    if not re.fullmatch("[0-9a-f]{32}", name):
        return False
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe:
        return probe.connect_ex(MARK + name) != errno.ECONNREFUSED


def add_namespace(name: str) -> None:
    """Create a network namespace. Raises OSError, FileExistsError if it is there already."""

    def call() -> None:  # `netns.create` forks, which is not safe in a program with threads
        os.unshare(os.CLONE_NEWNET)
        netns.attach(os.fsencode(NAMED / name), "thread-self")

    in_thread(call)


def remove_namespace(name: str) -> None:
    """Remove the name of a network namespace, which exists until its last process has ended. Raises OSError."""
    _unmount(NAMED / name)  # `netns.remove` hides why this fails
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


def _unmount(path: Path) -> None:
    """Python has no function for this."""
    if ctypes.CDLL(None, use_errno=True).umount2(os.fsencode(path), MNT_DETACH) != 0:
        code = ctypes.get_errno()
        raise OSError(code, f"umount2: {os.strerror(code)}")
