"""Reads the API of a container engine: HTTP/1.1 over a unix socket, one request per connection.

Answers may be chunked (RFC 9112, 7.1) and, for `stream`, endless. All sizes are limited.
"""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager
from http import HTTPStatus
from pathlib import Path

import trio

from ringipam.client.answers import AnswerParser
from ringipam.errors import RingIpamError

TIMEOUT_S = 30.0
BODY_SIZE_MAX = 64 << 20
"""A list of 10,000 containers with many labels each takes about 30 MB."""
LINE_SIZE_MAX = 1 << 20
HEAD_SIZE_MAX = 64 << 10
RECEIVE_SIZE = 64 << 10


class ApiError(Exception):
    """The engine cannot be reached, or its answer is not valid. The message says why, in one line."""


class RefusedError(ApiError):
    """The engine answered with a status other than 200."""

    def __init__(self, status: int, said: str) -> None:
        super().__init__(f"it answered {status}: {said or 'nothing'}")
        self.status = status


class ApiClient:
    """The API at the unix socket `path`."""

    def __init__(self, path: Path) -> None:
        self.path = path

    async def get(self, target: str) -> bytes:
        """Return the body of the answer. Raises ApiError."""
        body = bytearray()
        try:
            with trio.fail_after(TIMEOUT_S):
                async with self._ask(target) as parts:
                    async for part in parts:
                        body += part
                        if len(body) > BODY_SIZE_MAX:
                            raise ApiError(f"its answer has more than {BODY_SIZE_MAX} bytes")
        except trio.TooSlowError:
            raise ApiError(f"no answer within {TIMEOUT_S:g} s") from None
        return bytes(body)

    @asynccontextmanager
    async def stream(self, target: str) -> AsyncIterator[AsyncIterator[bytes]]:
        """Yield the lines of the answer as they arrive, without empty ones. There is no timeout. Raises ApiError.

        The block begins when the request is sent, as Podman does not answer before it has a line.
        """
        async with self._ask(target) as parts, aclosing(_lines(parts)) as lines:
            yield lines

    @asynccontextmanager
    async def _ask(self, target: str) -> AsyncIterator[AsyncIterator[bytes]]:
        # Docker requires a Host header (RFC 9112, 3.2), but ignores its value.
        request = f"GET {target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode("ascii")
        try:
            stream = await trio.open_unix_socket(str(self.path))
        except (OSError, ValueError) as error:  # ValueError: no socket can have this path
            raise ApiError(f"cannot connect: {getattr(error, 'strerror', None) or error}") from None
        async with stream, aclosing(_parts(stream)) as parts:
            try:
                await stream.send_all(request)
            except trio.BrokenResourceError:
                raise ApiError("it closed the connection") from None
            yield parts


async def _parts(stream: trio.SocketStream) -> AsyncGenerator[bytes]:
    """Yield the body of the answer as it arrives."""
    answer = AnswerParser()
    head_size = 0
    refusal = b""
    while not answer.complete and len(refusal) <= HEAD_SIZE_MAX:
        try:
            data = await stream.receive_some(RECEIVE_SIZE)
        except trio.BrokenResourceError:
            data = b""
        if not data:
            raise ApiError("it closed the connection")
        try:
            answer.feed(bytes(data))
        except RingIpamError as error:
            raise ApiError(error.message) from None
        head_size += 0 if answer.status else len(data)
        if head_size > HEAD_SIZE_MAX:
            raise ApiError("the headers of its answer are too long")
        part = answer.take_body()
        if answer.status != HTTPStatus.OK:
            refusal += part
        elif part:
            yield part
    if answer.status != HTTPStatus.OK:
        said = " ".join(refusal[:200].decode(errors="replace").split())
        raise RefusedError(answer.status, said if said.isprintable() else ascii(said)[1:-1])


async def _lines(parts: AsyncIterator[bytes]) -> AsyncGenerator[bytes]:
    begun = b""
    async for part in parts:
        *lines, begun = (begun + part).split(b"\n")
        if max(map(len, [*lines, begun])) > LINE_SIZE_MAX:
            raise ApiError(f"a line of its answer has more than {LINE_SIZE_MAX} bytes")
        for line in lines:
            if stripped := line.strip():
                yield stripped
    if begun.strip():
        yield begun.strip()
