"""A client's TCP connection. It can have several open questions, whose answers leave in any order (RFC 7766)."""

import math
from contextlib import suppress

import trio

from ringipam.features.dns.upstream import receive_message, send_message

IDLE_S = 3.0


class Connection:
    def __init__(self, stream: trio.SocketStream, scope: trio.CancelScope) -> None:
        """Cancelling `scope` closes the connection."""
        self._stream = stream
        self._scope = scope
        self._unanswered = 0
        self._receiving = trio.CancelScope()
        self._sending = trio.Lock()

    async def receive(self) -> bytes:
        """Return the next question, or nothing if the client has finished or is idle. Answer it with `send`."""
        self._receiving = trio.CancelScope(deadline=self._idle_deadline())
        with self._receiving, suppress(trio.BrokenResourceError):
            query = await receive_message(self._stream)
            self._unanswered += 1
            return query
        return b""

    async def send(self, answer: bytes) -> None:
        """Close the connection if the client does not take the answer."""
        try:
            with trio.fail_after(IDLE_S):
                async with self._sending:
                    await send_message(self._stream, answer)
        except trio.BrokenResourceError, trio.TooSlowError:
            self._scope.cancel()
        self._unanswered -= 1
        self._receiving.deadline = self._idle_deadline()

    def _idle_deadline(self) -> float:
        """A client that waits for an answer is not idle."""
        return math.inf if self._unanswered else trio.current_time() + IDLE_S
