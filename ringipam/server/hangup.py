"""Detects clients that disconnect while their request is being handled.

The task of a connection cannot read from it while it handles a request, and a second task for each connection would
make every request slower. So all sockets are in one epoll set that reports only hang-ups, and one task waits for this
set.
"""

import select
import socket
from collections.abc import Callable
from contextlib import suppress

import trio


class HangupWatch:
    """Calls a function once when the client of a watched socket is gone."""

    def __init__(self) -> None:
        self._epoll = select.epoll()
        self._gone: dict[int, Callable[[], None]] = {}

    def watch(self, sock: socket.socket, gone: Callable[[], None], *, is_tcp: bool) -> None:
        """Call `gone` when the client disconnects, until `unwatch`.

        A client on the unix socket may close its sending side and wait for the answer. Over TCP this counts as a
        disconnect, because the two cannot be distinguished.
        """
        events = select.EPOLLRDHUP if is_tcp else select.EPOLLHUP
        self._gone[sock.fileno()] = gone
        self._epoll.register(sock.fileno(), events | select.EPOLLONESHOT)

    def unwatch(self, sock: socket.socket) -> None:
        """Stop watching a socket. Call this before closing `sock`.

        Closing alone is not enough: a child process that is just starting has a copy of the socket. The hang-up would
        then end the next connection that gets the same descriptor.
        """
        del self._gone[sock.fileno()]
        with suppress(OSError):  # a forked child has /dev/null at this descriptor (forks.py)
            self._epoll.unregister(sock)

    async def run(self) -> None:
        """Watch the sockets until cancelled."""
        while True:
            await trio.lowlevel.wait_readable(self._epoll.fileno())
            self.check()

    def check(self) -> None:
        """Call `gone` now for the clients that have disconnected."""
        for fd, _ in self._epoll.poll(0):
            if gone := self._gone.get(fd):
                gone()

    def close(self) -> None:
        """Call this after the last connection has ended."""
        self._epoll.close()
