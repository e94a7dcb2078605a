"""A server that only parses a request, appends it to a log, syncs and answers. No durable server in Python does less.

    python -m benchmarks.rivals.bare DIRECTORY

It serves `POST /v1/leases` at the socket `s` in that directory, one request per connection, with blocking calls.
"""

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Address
from itertools import count
from pathlib import Path

from benchmarks import lean
from benchmarks.worker import ROOT

FIRST_ADDRESS = IPv4Address("10.32.0.1")
LOG_SIZE = 1024 * 1024
"""The log is filled with zeros first. So a sync need not store a new length, just as in etcd's and SQLite's logs."""


@contextmanager
def running(directory: Path) -> Iterator[int]:
    """Run the server in a new directory. Yields its process id."""
    directory.mkdir()
    command = [sys.executable, "-m", "benchmarks.rivals.bare", str(directory)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, cwd=ROOT) as process:
        try:
            assert process.stdout is not None
            if not process.stdout.readline():
                raise SystemExit("the bare server does not start")
            yield process.pid
        finally:
            process.kill()


def serve(directory: Path) -> None:
    log = os.open(directory / "log", os.O_WRONLY | os.O_CREAT, 0o600)
    os.pwrite(log, bytes(LOG_SIZE), 0)
    os.fsync(log)
    listener = socket.create_server(str(directory / "s"), family=socket.AF_UNIX)
    print("ready", flush=True)
    for number in count():
        connection, _ = listener.accept()
        with connection:
            request = json.loads(lean.read_message(connection).partition(lean.HEAD_END)[2])
            lease = json.dumps({"id": request["id"], "address": str(FIRST_ADDRESS + number)}).encode()
            os.write(log, lease + b"\n")
            os.fdatasync(log)
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(lease), lease))


if __name__ == "__main__":
    serve(Path(sys.argv[1]))
