"""Lets the daemons in one network namespace notice each other, such as a trial beside the real one.

The kernel marks an address as ringipam's, but not as that of one daemon. So while another daemon is running, a marked
address that this one does not know is no leftover, and stays.

Each daemon binds an abstract Unix socket. That belongs to the network namespace, and ends with its process. Any user
can bind such a name, but gains nothing: a virtual address ends by itself, and a socket keeps a spare one anyway.
"""

from __future__ import annotations

import secrets
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

PREFIX = b"ringipam-daemon-"
SOCKETS = Path("/proc/thread-self/net/unix")
"""Lists an abstract name with a leading `@` (proc(5))."""


@contextmanager
def announced() -> Iterator[None]:
    """Show this daemon to the others during the block."""
    with socket.socket(socket.AF_UNIX) as sign:
        with suppress(OSError):  # a security policy may forbid it
            sign.bind(b"\0" + PREFIX + secrets.token_hex(8).encode())
        yield


def is_alone() -> bool:
    """Return whether no other daemon is running here. The caller must be `announced`."""
    try:
        return SOCKETS.read_bytes().count(b" @" + PREFIX) <= 1
    except OSError:
        return True
