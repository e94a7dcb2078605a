"""Reports the state of the daemon to the service manager (sd_notify(3))."""

from __future__ import annotations

import logging
import os
import socket

logger = logging.getLogger("ringipam")


def notify(*assignments: str) -> None:
    """Send `NAME=VALUE` lines in one datagram, if there is a service manager."""
    path = os.environ.get("NOTIFY_SOCKET")
    if not path:
        return
    address = "\0" + path[1:] if path.startswith("@") else path
    try:  # a manager that does not read must not block the event loop
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as manager:
            manager.sendto("\n".join(assignments).encode(), address)
    except OSError as error:
        logger.warning("cannot notify the service manager at %s: %s", path, error.strerror)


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
