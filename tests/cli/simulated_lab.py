"""Runs the real commands and the real HTTP API against simulated hosts, with the words of tests/hosts/lab.py.

No process starts. Time passes only while a request waits, and in `until` and `wait`.
The simulator's checkers do not watch, as they forbid the mistakes that these tests make, such as a second ring.
"""

import json
from collections.abc import Callable
from contextlib import ExitStack, redirect_stderr, redirect_stdout
from dataclasses import replace
from io import StringIO
from pathlib import Path
from typing import Any

from asking import daemon_at
from daemons import ask
from running import Done
from support.simulated_nodes import SimulatedNode
from support.verbs import OBSERVER, answer, cut_off

from ringipam.api.leases import Allocate
from ringipam.cli import main
from ringipam.errors import NoSpaceError
from ringipam.model.address import parse_cidr
from ringipam.model.forming import parse_init
from ringipam.node.identity import OLDER_RING_MS
from sim.assembly import World

COPIES = 2
LOOK_MS = 250
FILL_MAX = 1_000


class SimulatedHost:
    def __init__(self, lab: SimulatedLab, name: str, directory: Path) -> None:
        self.lab = lab
        self.name = name
        self.endpoint = f"{name}:6783"
        self.socket = directory / f"{name}.sock"
        self.node = SimulatedNode(lab.world, name)
        self.machine = lab.world.hosts[name]

    def launch(self, *peers: SimulatedHost, init: str | None = None, copies: int = COPIES) -> None:
        """Start with the settings of a real daemon, and the lab's ranges."""
        dial = tuple(peer.endpoint for peer in peers)
        self.machine.settings = replace(
            self.machine.settings,
            ranges=tuple(map(parse_cidr, self.lab.ranges)),
            dial=dial,
            init=parse_init(init, dial),
            copies=copies,
            older_ring_ms=OLDER_RING_MS,
            always_waits=True,
        )
        self.machine.start()

    def stop(self) -> None:
        self.lab.world.crash(self.name)

    def lose_disk(self) -> None:
        self.lab.world.lose_disk(self.machine, OBSERVER)

    def cut(self) -> None:
        """Cut this host off from all others."""
        cut_off(self.lab.world, self.name)

    def mend(self) -> None:
        for other in self.lab.others(self):
            self.lab.world.mend(self.name, other.name)

    @property
    def log(self) -> str:
        return "\n".join(text for _, host, _, text in self.lab.world.logged if host == self.name)

    # ── commands ─────────────────────────────────────────────────────────────────────────────────

    def run(self, *arguments: str) -> Done:
        with redirect_stdout(StringIO()) as out, redirect_stderr(StringIO()) as err:
            status = main([*arguments, "--socket", str(self.socket)])
        self.node.check()
        return Done(status, out.getvalue(), err.getvalue())

    def succeeds(self, *arguments: str) -> Done:
        done = self.run(*arguments)
        assert done.status == 0, done
        return done

    def cli(self, *arguments: str) -> str:
        """Run a command that must succeed. Returns its standard output."""
        return self.succeeds(*arguments).out

    def fails(self, *arguments: str) -> tuple[int, str]:
        """Run a command that should fail. Returns its exit status and standard error."""
        done = self.run(*arguments)
        return done.status, done.err.strip()

    # ── HTTP ─────────────────────────────────────────────────────────────────────────────────────

    def http(self, method: str, path: str, body: str = "") -> tuple[int, str]:
        found = ask(self.socket, method, path, body)
        self.node.check()
        return found

    def view(self, name: str) -> Any:
        status, text = self.http("GET", f"/v1/{name}")
        assert status == 200, text
        return json.loads(text)

    def allocate(self, holder: str, timeout_s: float = 30) -> str:
        """Returns ADDRESS/LEN."""
        status, text = self.http("POST", "/v1/leases", json.dumps({"id": holder, "timeout_s": timeout_s}))
        assert status in (200, 201), text
        lease = json.loads(text)
        return f"{lease['address']}/{lease['prefix_len']}"

    def fill(self) -> None:
        """Allocate until no address is free on any host. Addresses that were taken over rest for 30 s."""
        for number in range(FILL_MAX):
            verb = Allocate(f"fill-{number}", None, 40_000)
            if isinstance(answer(self.lab.world, self.name, verb, 60_000, may_fail=NoSpaceError), NoSpaceError):
                return
        raise AssertionError(f"more than {FILL_MAX} addresses are free")

    def leases(self) -> list[dict[str, Any]]:
        return list(self.view("leases")["leases"])

    @property
    def peer(self) -> str:
        """The peer id, `name.uid`."""
        return ".".join(self.view("status")["peer"].values())

    def state(self) -> str:
        return str(self.view("status")["state"])

    def alive(self) -> int:
        """The number of other hosts that it considers alive."""
        return int(self.view("status")["peers"]["alive"])

    def owned(self, peer: str) -> int:
        """The number of addresses that `peer` owns, according to this host."""
        return sum(token["size"] for token in self.view("ring")["tokens"] if token["owner"] == peer)


class SimulatedLab:
    """Hosts h1, h2, … that have not started. Their sockets exist until `stack` is closed."""

    def __init__(self, stack: ExitStack, directory: Path, hosts: int, *ranges: str) -> None:
        self.ranges = ranges or ("10.32.0.0/12",)
        """The ranges for hosts that are launched from now on; () if they are to learn them from others."""
        self.world = World(hosts=hosts, address_range=self.ranges, init=None, start=False, checked=False)
        self.hosts = [SimulatedHost(self, name, directory) for name in self.world.hosts]
        for host in self.hosts:
            stack.enter_context(daemon_at(host.socket, host.node))

    def others(self, host: SimulatedHost) -> list[SimulatedHost]:
        return [other for other in self.hosts if other is not host]

    def launch_all(self, copies: int = COPIES) -> None:
        """Launch every host with the addresses of the others, and wait until all have the ring and see each other."""
        for host in self.hosts:
            host.launch(*self.others(host), init=f"consensus={len(self.hosts)}", copies=copies)
        for host in self.hosts:
            host.cli("prime")
        self.until("all hosts have met", lambda: all(host.alive() == len(self.hosts) - 1 for host in self.hosts))

    def wait(self, seconds: float) -> None:
        self.world.run_for(round(seconds * 1000))

    def until(self, what: str, condition: Callable[[], Any], timeout_s: int = 20) -> Any:
        """Let time pass until the condition is true, and return its value."""
        end_ms = self.world.elapsed_ms + timeout_s * 1000
        while not (found := condition()):
            assert self.world.elapsed_ms < end_ms, f"not within {timeout_s} s: {what}"
            self.world.run_for(LOOK_MS)
        return found

    def rings_equal(self) -> bool:
        return len({json.dumps(host.view("ring")) for host in self.hosts}) == 1

    def assert_no_address_twice(self) -> int:
        """Check that no two leases have the same address. Returns the number of leases."""
        addresses = [lease["address"] for host in self.hosts for lease in host.leases()]
        assert sorted(addresses) == sorted(set(addresses))
        return len(addresses)


Simulate = Callable[..., SimulatedLab]
