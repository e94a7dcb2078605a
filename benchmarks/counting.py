"""The process in which benchmarks.cost counts instructions: python counting.py "in process"|daemon DIRECTORY

It runs one host with one caller, and counts in all threads. These things would make the count vary, so they are fixed:

* The clocks stand still during a request. So no timer runs, and the disk counts as fast: commits run in trio's thread.
* trio does not shuffle its tasks, and the garbage collector is off.
* The daemon's client runs whenever the daemon would sleep. A request counts from one such moment to the next.
* The range is one that no host has on an interface, so no other devices are searched for.

Each figure is that of the median request, so work that only a few requests do is left out. This file uses only what
earlier commits have too, and its own instructions do not count.
"""

import gc
import json
import os
import random
import select
import socket
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Generator, Iterator
from functools import partial
from operator import getitem
from pathlib import Path
from types import CodeType
from typing import Any, NoReturn

RANGE = "240.0.0.0/12"
WARM_UP = 20
"""Allocations that do not count. After them, the store knows that the disk is fast."""
SAMPLES = 9
PAUSE_S = 0.006
"""Before each request to the daemon, so that it is a lone one (ringipam/node/turns.py)."""
VERBS = ("allocate", "lookup", "release", "claim")
NETWORK = {"cniVersion": "1.0.0", "name": "bench", "type": "bridge", "ipam": {"type": "ringipam", "subnet": RANGE}}

Epoll = select.epoll
clock_s = [1_800_000_000.25]


def stop_clocks() -> None:
    """Call this before trio and ringipam are imported. Like the originals, the replacements run no instructions."""
    now = partial(getitem, clock_s, 0)
    vars(time).update(time=now, perf_counter=now, clock_gettime=defaultdict(float).__getitem__)
    random.Random.random = staticmethod(partial(float, 0.5))  # type: ignore[method-assign]


class Instructions:
    """Counts the instructions of each request."""

    def __init__(self) -> None:
        self._counts: defaultdict[CodeType, int] = defaultdict(int)
        self._samples: defaultdict[str, list[dict[CodeType, int]]] = defaultdict(list)
        self._on = False

    def begin(self) -> None:
        """A request begins."""
        if not self._on:
            self._switch_on()
        self._counts.clear()

    def end(self, verb: str) -> None:
        self._samples[verb].append(self._counts.copy())

    def _switch_on(self) -> None:
        self._on = True
        gc.disable()
        tool, event = sys.monitoring.PROFILER_ID, sys.monitoring.events.INSTRUCTION
        sys.monitoring.use_tool_id(tool, "cost")
        sys.monitoring.register_callback(tool, event, self._instruction)
        sys.monitoring.set_events(tool, event)

    def _instruction(self, code: CodeType, offset: int) -> None:
        self._counts[code] += 1

    def report(self) -> NoReturn:
        """Print the median request of each kind by function, and end the process, which could not stop without time."""
        sys.monitoring.set_events(sys.monitoring.PROFILER_ID, 0)
        found = {
            verb: sorted(map(by_function, samples), key=Counter.total)[len(samples) // 2]
            for verb, samples in self._samples.items()
        }
        print(json.dumps(found), flush=True)
        os._exit(0)


def by_function(counts: dict[CodeType, int]) -> Counter[str]:
    roots = sorted(sys.path, key=len, reverse=True)
    found: Counter[str] = Counter()
    for code, count in counts.items():
        if (file := code.co_filename) != __file__:
            root = next((root for root in roots if file.startswith(f"{root}/")), None)
            found[f"{file.removeprefix(f'{root}/')}:{code.co_qualname}"] += count
    return found


def holder(kind: str, number: int) -> str:
    return f"{kind[:3]}-{number}-".ljust(64, "0")


def steps(verbs: tuple[str, ...]) -> list[tuple[str, str, str]]:
    """Return the verb, id and claimed address of each request. Look-ups and releases are for the allocated leases."""
    return [
        (verb, holder(verb if verb in ("claim", "CNI ADD") else "id", number), f"240.8.0.{100 + number}/12")
        for verb in verbs
        for number in range(SAMPLES)
    ]


async def in_process(config: Any, instructions: Instructions) -> None:
    from ringipam import open_node

    async with open_node(config) as node:
        for number in range(WARM_UP):
            await node.allocate(holder("warm", number))
        for verb, id_, address in steps(VERBS):
            method = getattr(node, verb)
            arguments = (id_, address) if verb == "claim" else (id_,)
            instructions.begin()
            await method(*arguments)
            instructions.end(verb)
        instructions.report()


def http_request(verb: str, id_: str, address: str = "") -> bytes:
    variables = {"COMMAND": "ADD", "CONTAINERID": id_, "IFNAME": "eth0", "NETNS": "/proc/self/ns/net"}
    call = "".join(f"CNI_{name}={value}\0" for name, value in (variables | {"NETNS_OVERRIDE": "1"}).items())
    line, body = {
        "allocate": ("POST /v1/leases", json.dumps({"id": id_})),
        "lookup": (f"GET /v1/leases?id={id_}", ""),
        "release": (f"DELETE /v1/leases/{id_}", ""),
        "claim": (f"PUT /v1/leases/{id_}/{address}", ""),
        "CNI ADD": ("POST /v1/cni", f"{call}\0{json.dumps(NETWORK)}"),
    }[verb]
    headers = "Connection: close\r\n" if verb == "CNI ADD" else ""
    headers += f"Content-Length: {len(body)}\r\n" if body else ""
    return f"{line} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n{body}".encode()


def exchanged(
    instructions: Instructions, sock: socket.socket, request: bytes, verb: str = ""
) -> Generator[None, None, bytes]:
    """Send a request, and return the response. It counts if it has a `verb`."""
    clock_s[0] += PAUSE_S
    sock.sendall(request)
    if verb:
        instructions.begin()
    while not select.select([sock], [], [], 0)[0]:
        yield
    if verb:
        instructions.end(verb)
    if not (response := sock.recv(65536)).startswith(b"HTTP/1.1 2"):
        print(request, response, file=sys.stderr, flush=True)
        os._exit(1)
    return response


def client(path: Path, instructions: Instructions) -> Iterator[None]:
    """Send the requests to the daemon. It yields to let the daemon work until that would sleep again."""

    def connect() -> socket.socket:
        sock = socket.socket(socket.AF_UNIX)
        sock.connect(str(path))
        return sock

    exchange = partial(exchanged, instructions)
    while not path.exists():
        yield
    with connect() as kept:
        for number in range(WARM_UP):
            yield from exchange(kept, http_request("allocate", holder("warm", number)))
        for verb, id_, address in steps(VERBS):
            yield from exchange(kept, http_request(verb, id_, address), verb)
    for verb, id_, _ in steps(("CNI ADD",)):
        yield
        with connect() as sock:
            yield from exchange(sock, http_request(verb, id_), verb)
    instructions.report()


class Idle:
    """Stands for an epoll object, and lets the client run where trio would sleep."""

    def __init__(self, turns: Iterator[None]) -> None:
        self._epoll = Epoll()
        self._turns = turns

    def __getattr__(self, name: str) -> Any:
        return getattr(self._epoll, name)

    def __enter__(self) -> Idle:
        return self

    def __exit__(self, *error: object) -> None:
        self._epoll.close()

    def poll(self, timeout: float, most: int = -1) -> list[tuple[int, int]]:
        while not (events := self._epoll.poll(0, most)) and timeout:
            next(self._turns)
            select.select([self._epoll], [], [], 0.002)  # for other threads
        return events


def main(place: str, directory: Path) -> None:
    stop_clocks()
    instructions = Instructions()
    import trio

    from ringipam import Config

    apart: dict[str, Any] = {"listen": "127.0.0.1:0", "routes": "off", "watch": ("none",)}
    config = Config(RANGE, name="bench", data_dir=directory / "data", socket=directory / "s", **apart)
    if place == "daemon":
        from ringipam import daemon

        vars(select)["epoll"] = partial(Idle, client(config.socket, instructions))
        daemon.run(config, lambda: config)
    else:
        trio.run(in_process, config, instructions)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
