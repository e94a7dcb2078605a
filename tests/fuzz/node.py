"""A real daemon on loopback for fuzzing from outside, with access to its durable data."""

import socket
import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "daemon"))

from process import Daemon

PATIENCE_S = 20.0


CHANGED_WITHOUT_REQUESTS = {"boots", "published", "sums"}
"""Tables that a node changes without requests: its starts, positions told to others, and checksums."""


@dataclass
class Node:
    port: int
    """The port of its HTTP API."""
    database: Path
    daemon: Daemon

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def durable(self) -> dict[str, list[object]]:
        return rows(self.database)

    @property
    def peer_port(self) -> int:
        """The port for other hosts."""
        return int(self.daemon.log.partition("listening on 127.0.0.1:")[2].split()[0])

    def says(self, request: bytes, port: int | None = None) -> bytes:
        """Send these bytes, and return everything until the connection is closed. Raises TimeoutError if it stays
        open."""
        with closing(socket.create_connection(("127.0.0.1", port or self.port), timeout=PATIENCE_S)) as client:
            said = b""
            try:
                client.sendall(request)
                client.shutdown(socket.SHUT_WR)
                while data := client.recv(65_536):
                    said += data
            except ConnectionResetError, BrokenPipeError:
                pass  # the daemon closed the connection early
            return said


def rows(database: Path) -> dict[str, list[object]]:
    """The rows of all tables except `CHANGED_WITHOUT_REQUESTS`."""
    with closing(sqlite3.connect(f"file:{database}?mode=ro", uri=True)) as db:
        tables = {
            name for (name,) in db.execute("SELECT name FROM sqlite_schema WHERE type = 'table'")
        } - CHANGED_WITHOUT_REQUESTS
        return {table: db.execute(f"SELECT * FROM {table} ORDER BY 1").fetchall() for table in sorted(tables)}


@contextmanager
def a_node(directory: Path, address_range: str) -> Iterator[Node]:
    """A daemon with a ring of its own and two leases. At the end of the block, it must still serve."""
    with closing(socket.create_server(("127.0.0.1", 0))) as free:
        port = free.getsockname()[1]
    file = directory / "node.toml"
    file.write_text("quarantine_s = 86400\n")  # so that no row expires during a comparison
    options = ("--listen", "127.0.0.1:0", "--http", f"127.0.0.1:{port}", "--config", str(file))
    daemon = Daemon(directory, address_range, options)
    client = daemon.start()
    try:
        client.allocate("c1")
        client.allocate("c2")
        yield Node(port, daemon.data / "ringipam.db", daemon)
        assert client.status()["serving"]  # not the state "ready", as it may be refusing foreign rings
        assert "Traceback" not in daemon.log, daemon.log
    finally:
        client.close()
        daemon.kill()
