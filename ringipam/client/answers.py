"""Parses the daemon's answers, and checks whether an idle connection is still usable."""

import select

from httptools import HttpParserError, HttpResponseParser

from ringipam.errors import RingIpamError


class AnswerParser:
    """Parses the answers on one connection, one after another. Methods named `on_…` are called by the HTTP parser."""

    def __init__(self) -> None:
        self._parser = HttpResponseParser(self)
        self._begin()

    def _begin(self) -> None:
        self.complete = False
        self.reusable = False
        """Whether the connection can be used for another call. Valid once `complete` is set."""
        self.status = 0
        """The status code; 0 until the headers are complete."""
        self._body: list[bytes] = []

    def feed(self, data: bytes) -> None:
        """Parse received data. Call this until `complete` is set. Raises RingIpamError if it is not HTTP."""
        try:
            self._parser.feed_data(data)
        except HttpParserError as error:
            raise RingIpamError(f"the server does not speak HTTP, so it is not a ringipam daemon: {error}") from None

    def take(self) -> tuple[int, bytes]:
        """Return the status and body of the complete answer, and prepare for the next one."""
        taken = self.status, self.take_body()
        self._begin()
        return taken

    def take_body(self) -> bytes:
        """Return the part of the body that was received since the last call."""
        body = b"".join(self._body)
        self._body.clear()
        return body

    def on_headers_complete(self) -> None:
        status = self._parser.get_status_code()
        self.status = status if status >= 200 else 0  # a 1xx response precedes the final one (RFC 9110, 15.2)

    def on_body(self, part: bytes) -> None:
        self._body.append(part)

    def on_message_complete(self) -> None:
        self.complete = self.status != 0
        self.reusable = self._parser.should_keep_alive()


def is_stale(fd: int) -> bool:
    """Return whether the daemon has closed an idle connection. Nothing else can make an idle connection readable."""
    poll = select.poll()
    poll.register(fd, select.POLLIN)
    return bool(poll.poll(0))
