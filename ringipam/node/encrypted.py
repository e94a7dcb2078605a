"""TLS on one connection to a peer.

`trio.SSLStream` takes three turns of the event loop to read a message, and three to write one. That is most of the work
of a daemon at rest. Here, reading takes one turn, and writing none unless the socket is full.
"""

import os
import ssl

import trio

CHUNK_BYTES = 64 << 10


class Encrypted:
    """Each method raises `trio.BrokenResourceError` if the connection fails, with the reason as its cause."""

    def __init__(self, stream: trio.SocketStream, context: ssl.SSLContext, *, server: bool) -> None:
        self._stream = stream
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=server)

    async def shake_hands(self) -> None:
        is_done = False
        while not is_done:
            try:
                self._tls.do_handshake()
                is_done = True
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLError as error:
                raise trio.BrokenResourceError from error
            if self._outgoing.pending:
                await self._stream.send_all(self._outgoing.read())
            if not is_done and not await self._fill():
                self._incoming.write_eof()

    async def receive_some(self) -> bytes:
        """Return b"" at the end. Frames have a length, so TLS does not need to mark the end of the connection."""
        while not self._incoming.pending or not (data := self._decrypt()):
            if not await self._fill():
                return b""
        return data

    def _decrypt(self) -> bytes:
        """Return the text of all complete records."""
        parts = []
        try:
            while self._incoming.pending:
                if not (part := self._tls.read(CHUNK_BYTES)):  # that is more than a record has
                    raise ssl.SSLZeroReturnError
                parts.append(part)
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            raise trio.BrokenResourceError from error
        return b"".join(parts)

    async def _fill(self) -> bool:
        """Wait for bytes from the socket. Returns False at the end of the connection."""
        descriptor = self._stream.socket.fileno()
        while True:
            await trio.lowlevel.wait_readable(descriptor)
            try:
                return self._incoming.write(os.read(descriptor, CHUNK_BYTES)) > 0
            except BlockingIOError:
                continue
            except OSError as error:
                raise trio.BrokenResourceError from error

    def encrypt(self, data: bytes) -> bytes:
        """Return the bytes for the socket. They must be sent in the order of the calls."""
        try:
            self._tls.write(data)
        except ssl.SSLError as error:
            raise trio.BrokenResourceError from error
        return self._outgoing.read()

    def send_some(self, encrypted: bytes) -> bytes:
        """Send as much as the socket takes at once, and return the rest."""
        try:
            return encrypted[os.write(self._stream.socket.fileno(), encrypted) :]
        except BlockingIOError:
            return encrypted
        except OSError as error:
            raise trio.BrokenResourceError from error
