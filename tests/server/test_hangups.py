"""A hang-up reaches only the connection whose client has gone."""

import socket
from contextlib import closing

from ringipam.server.hangup import HangupWatch


def test_a_hang_up_does_not_reach_the_next_connection_with_the_same_descriptor() -> None:
    """A child process has a copy of each socket until its `exec`, so closing the socket does not end its events."""
    gone = []
    first, client = socket.socketpair()
    descriptor = first.fileno()
    with closing(HangupWatch()) as hangups, first.dup():
        hangups.watch(first, lambda: gone.append("first"), is_tcp=False)
        client.close()
        hangups.unwatch(first)
        first.close()

        second, client = socket.socketpair()
        with second, client:
            assert second.fileno() == descriptor
            hangups.watch(second, lambda: gone.append("second"), is_tcp=False)
            hangups.check()

    assert gone == []
