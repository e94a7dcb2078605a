"""Ports of loopback for servers that a test starts a moment later."""

import os
import socket
from contextlib import suppress
from itertools import cycle

EACH = 200
# Below the ports that the kernel hands out, and apart for each worker, so that no other test takes one meanwhile.
_FIRST = 11_000 + EACH * (int(os.environ.get("PYTEST_XDIST_WORKER", "gw99")[2:]) % 100)
_ports = cycle(range(_FIRST, _FIRST + EACH))


def free_port() -> int:
    for _ in range(EACH):
        with suppress(OSError), socket.create_server(("127.0.0.1", port := next(_ports))):
            return port
    raise AssertionError(f"none of {EACH} ports from {_FIRST} on is free")
