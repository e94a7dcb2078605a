"""Talks to the service manager: the state of the daemon (sd_notify(3)), and sockets that outlast a restart."""

import os
import socket
import struct
from collections.abc import Sequence
from contextlib import suppress

from ringipam.log import get_logger

FIRST_DESCRIPTOR = 3
"""Of those that the manager passes (sd_listen_fds(3))."""

logger = get_logger()


def notify(*assignments: str, sockets: Sequence[socket.socket] = ()) -> None:
    """Send `NAME=VALUE` lines in one datagram, if there is a service manager."""
    path = os.environ.get("NOTIFY_SOCKET")
    if not path:
        return
    address = "\0" + path[1:] if path.startswith("@") else path
    try:  # a manager that does not read must not block the event loop
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as manager:
            descriptors = b"".join(struct.pack("i", passed.fileno()) for passed in sockets)
            rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, descriptors)] if sockets else []
            manager.sendmsg(["\n".join(assignments).encode()], rights, 0, address)
    except OSError as error:
        logger.warning("cannot notify the service manager at %s: %s", path, error.strerror)


def keep_sockets(name: str, sockets: Sequence[socket.socket]) -> None:
    """Have the manager keep sockets open until the service is stopped, and pass them to its next daemon."""
    notify("FDSTORE=1", f"FDNAME={name}", sockets=sockets)


def take_sockets(name: str) -> list[socket.socket]:
    """Return the sockets that the manager has kept under this name. It keeps them no longer."""
    if os.environ.get("LISTEN_PID") != str(os.getpid()):
        return []
    found = []
    for descriptor, its_name in enumerate(os.environ.get("LISTEN_FDNAMES", "").split(":"), FIRST_DESCRIPTOR):
        if its_name == name:
            with suppress(OSError):  # it is no socket
                found.append(socket.socket(fileno=descriptor))
                found[-1].set_inheritable(False)
    if found:
        notify("FDSTOREREMOVE=1", f"FDNAME={name}")
    return found


def is_wanted() -> bool:
    return bool(os.environ.get("NOTIFY_SOCKET"))


def watchdog_s() -> float | None:
    """Return the maximum interval between two `WATCHDOG=1` in seconds, or None if this process has no watchdog."""
    try:
        interval_s = int(os.environ.get("WATCHDOG_USEC", "")) / 1_000_000
        watched = int(os.environ.get("WATCHDOG_PID", os.getpid()))
    except ValueError:
        return None
    return interval_s if interval_s > 0 and watched == os.getpid() else None
