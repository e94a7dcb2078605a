"""Lets the daemons in one network namespace notice each other, such as a trial beside the real one.

The kernel marks addresses and routes as ringipam's, but not as those of one daemon. So while another daemon is running,
an unknown address or route is no leftover, and stays.

Each daemon that takes addresses binds an abstract Unix socket. That belongs to the network namespace, and ends with its
process. Any user can bind such a name. That only keeps leftovers, whose addresses are then issued to nobody.
"""

import secrets
import socket
from contextlib import suppress
from pathlib import Path

import trio

from ringipam.forks import hide_from_children
from ringipam.kernel.netlink import WithSocket
from ringipam.kernel.shortage import SHORTAGES

PREFIX = b"ringipam-daemon-"
SOCKETS = Path("/proc/thread-self/net/unix")
"""Lists an abstract name with a leading `@` (proc(5))."""
RECHECK_S = 5.0
"""How long another daemon counts as running. A host can have thousands of sockets."""


class Presence(WithSocket):
    """This daemon, as the others in its network namespace see it."""

    def __init__(self) -> None:
        self._socket = hide_from_children(socket.socket(socket.AF_UNIX))
        self._name = PREFIX + secrets.token_hex(8).encode()
        self._shared_until_s = 0.0

    def show(self) -> None:
        """Let the other daemons see this one."""
        with suppress(OSError):  # a security policy may forbid it
            self._socket.bind(b"\0" + self._name)

    def is_alone(self) -> bool:
        """Return whether no other daemon that takes addresses is running here. False in a shortage."""
        now_s = trio.current_time()
        try:
            if now_s >= self._shared_until_s and b" @" + PREFIX in SOCKETS.read_bytes().replace(self._name, b""):
                self._shared_until_s = now_s + RECHECK_S
        except OSError as error:
            return error.errno not in SHORTAGES
        return now_s >= self._shared_until_s
