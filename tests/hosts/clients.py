"""Clients that ask virtual addresses every 10 ms which host has them: one on the switch, and one on each host.

The client on the switch finds out how long nobody answers. Those on the hosts find out whether an address is up twice,
as a host that has an address answers its own client, also when it is cut off from all others.
"""

import os
import selectors
import socket
import threading
import time
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import combinations
from pathlib import Path
from types import TracebackType
from typing import Self

from lab import Lab

from ringipam.kernel.addresses import add_address
from ringipam.kernel.namespaces import inside
from ringipam.kernel.netlink import Netlink

PORT = 7019
PERIOD_S = 0.01
SILENT_S = 0.1
"""An address without an answer for so long is on no host."""
SWITCH = "switch"


@dataclass
class _Asked:
    """What is known of one address. All times are those of `time.monotonic`."""

    by: str = ""
    """The host that answered last."""
    waiting_s: float | None = None
    """When the first request was sent to which there is no answer yet."""
    gaps: list[tuple[float, float]] = field(default_factory=list)
    """When nobody answered."""
    held: dict[str, list[tuple[float, float]]] = field(default_factory=dict)
    """Host → when it surely had the address."""


class Clients:
    """They ask within the `with` block."""

    def __init__(self, lab: Lab, *addresses: str) -> None:
        self._asked = {address: _Asked() for address in addresses}
        self._selector = selectors.DefaultSelector()
        self._clients: dict[str, socket.socket] = {}
        self._thread = threading.Thread(target=self._run)
        self._is_over = False
        with inside(lab.switch, Netlink) as switch:
            add_address(switch, "br0", "192.168.77.250/24")
        self._open(lab.switch, SWITCH)
        for host in lab.hosts:
            inside(host.namespace, _forward_nothing)
            self._open(host.namespace, host.name)
            server = inside(host.namespace, partial(_opened, PORT))
            self._selector.register(server, selectors.EVENT_READ, partial(_answer, server, host.name))

    def _open(self, namespace: str, name: str) -> None:
        client = self._clients[name] = inside(namespace, partial(_opened, 0))
        self._selector.register(client, selectors.EVENT_READ, partial(self._note, client, name))

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._is_over = True
        self._thread.join()
        for key in list(self._selector.get_map().values()):
            key.fileobj.close()  # type: ignore[union-attr]
        self._selector.close()

    # ── what they found ──────────────────────────────────────────────────────────────────────────

    def host_of(self, address: str) -> str:
        """Return the host that answers the client on the switch, or ""."""
        asked = self._asked[address]
        waiting_s = asked.waiting_s
        return "" if waiting_s is not None and time.monotonic() - waiting_s > SILENT_S else asked.by

    def hosts_with(self, address: str) -> set[str]:
        """Return all hosts that have the address now."""
        since_s = time.monotonic() - SILENT_S
        return {name for name, held in list(self._asked[address].held.items()) if held[-1][1] > since_s}

    def silence_s(self, address: str, since_s: float = 0.0) -> float:
        """Return the longest time in which nobody answered."""
        asked, now = self._asked[address], time.monotonic()
        gaps = [*asked.gaps, (now if asked.waiting_s is None else asked.waiting_s, now)]
        return max(end - max(begin, since_s) for begin, end in gaps if end >= since_s)

    def twice_s(self, address: str, since_s: float = 0.0) -> float:
        """Return for how long two hosts had the address."""
        return sum(
            max(0.0, min(one[1], other[1]) - max(one[0], other[0], since_s))
            for these, those in combinations(list(self._asked[address].held.values()), 2)
            for one in these
            for other in those
        )

    # ── the thread ───────────────────────────────────────────────────────────────────────────────

    def _run(self) -> None:
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), -10)  # other work would look like silence
        while not self._is_over:
            due_s = time.monotonic() + PERIOD_S
            for name, client in self._clients.items():
                for address, asked in self._asked.items():
                    now = time.monotonic()
                    if name == SWITCH and asked.waiting_s is None:
                        asked.waiting_s = now
                    with suppress(OSError):  # such as "no route to host"
                        client.sendto(f"{address} {now}".encode(), (address, PORT))
            left_s = PERIOD_S
            while left_s > 0:
                for key, _ in self._selector.select(left_s):
                    key.data()
                left_s = due_s - time.monotonic()

    def _note(self, client: socket.socket, name: str) -> None:
        """Note the answers that a client got."""
        with suppress(BlockingIOError):
            while True:
                by, address, sent = client.recv(100).decode().split()
                asked, now = self._asked[address], time.monotonic()
                if name == SWITCH:
                    if asked.waiting_s is not None and now - asked.waiting_s > 2 * PERIOD_S:
                        asked.gaps.append((asked.waiting_s, now))
                    asked.by, asked.waiting_s = by, None
                elif name == by:
                    held = asked.held.setdefault(name, [])
                    if held and now - held[-1][1] < SILENT_S:
                        held[-1] = held[-1][0], max(held[-1][1], float(sent))
                    else:
                        held.append((now, now))


def _forward_nothing() -> None:
    """Else the host that had an address before would forward requests to the host that has it now."""
    Path("/proc/sys/net/ipv4/ip_forward").write_text("0")


def _opened(port: int) -> socket.socket:
    found = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    found.setblocking(False)
    found.bind(("0.0.0.0", port))
    return found


def _answer(server: socket.socket, name: str) -> None:
    with suppress(BlockingIOError):
        while True:
            request, client = server.recvfrom(100)
            with suppress(OSError):  # the client cannot be reached any more
                server.sendto(f"{name} ".encode() + request, client)
