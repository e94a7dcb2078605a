"""Runs real daemons on one machine, each in a network namespace that is connected to a bridge.

All namespaces have a common prefix, and are removed at the end. Only processes that were started here are ended, by
their id.
"""

import itertools
import json
import os
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import warm
from daemons import ask, until
from warm_process import PASSWORD

from ringipam.kernel.addresses import add_address
from ringipam.kernel.links import add_bridge, add_veth, set_down, set_up
from ringipam.kernel.namespaces import add_namespace, inside, processes, remove_namespace
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import Route, put_route
from ringipam.model.address import parse_cidr

_serial = itertools.count()
START_S = 60.0
"""The limit for the start of a daemon on a machine that runs many tests."""
RINGIPAM = (sys.executable, "-m", "ringipam")
WITHOUT_WAIT = """
import dataclasses
from ringipam import daemon
daemon.ENVIRONMENT = dataclasses.replace(daemon.ENVIRONMENT, older_ring_ms=1)
"""
"""Makes a daemon skip its wait for an older ring. With 0, it would behave as a daemon on loopback."""


def run(*command: str, check: bool = True, input_text: str | None = None) -> str:
    """Run a command and return its output. If it fails, its errors are in the exception."""
    done = warm.run(command, input_text)
    if check and done.returncode:
        raise AssertionError(f"{' '.join(command)} exited {done.returncode}: {done.stderr.strip()}")
    return done.stdout


def entering(namespace: str) -> Sequence[str]:
    """The command prefix that runs a program in a network namespace."""
    return ("nsenter", f"--net=/run/netns/{namespace}", "--")


@dataclass
class Host:
    """A network namespace with a daemon, and a bridge for its containers."""

    lab: Lab
    number: int
    namespace: str
    directory: Path
    daemon: subprocess.Popen[str] | None = None
    containers: list[str] = field(default_factory=list)
    is_forked: bool = True
    """A fork has imported all of ringipam, and lacks its own command line in /proc (warm.py)."""
    waits_for_older_ring: bool = False
    """A host's first daemon does not wait, unless a test sets this. Later daemons do, as they may have lost a disk."""

    @property
    def name(self) -> str:
        return f"h{self.number}"

    @property
    def address(self) -> str:
        return f"192.168.77.{self.number}"

    @property
    def endpoint(self) -> str:
        return f"{self.address}:6783"

    @property
    def socket(self) -> Path:
        return self.directory / "s"

    @property
    def data(self) -> Path:
        return self.directory / "data"

    @property
    def log(self) -> str:
        return (self.directory / "log").read_text()

    @property
    def inside(self) -> Sequence[str]:
        """The command prefix that runs a program on this host."""
        return entering(self.namespace)

    def command(self, *options: str) -> list[str]:
        """The daemon watches no container engine of this machine, unless `options` name one."""
        return [
            *(*self.inside, *RINGIPAM, "launch", "--name", self.name),
            *(part for iprange in self.lab.ranges for part in ("--iprange", iprange)),
            *("--listen", self.endpoint),
            *(() if "--watch" in options else ("--watch", "none")),
            *("--data-dir", str(self.data), "--socket", str(self.socket), *options),
        ]

    def launch(self, *options: str, wait: bool = True) -> None:
        """Start the daemon and wait until it answers. It gets the lab's password, unless `options` have other
        credentials."""
        if any(option.startswith("consensus=") for option in options):
            self.waits_for_older_ring = True  # meanwhile the hosts meet. A majority would not wait for the last host
        self.spawn(*options)
        if wait:
            until(f"{self.name} answers: {self.log}", self.answers, START_S)

    def spawn(self, *options: str) -> None:
        if not any(option in ("--insecure", "--ca", "--password-file") for option in options):
            options = ("--password-file", str(self.lab.password), *options)
        command = self.command(*options)
        if warm.is_enabled and not self.waits_for_older_ring:
            command = warm.with_prelude(command, WITHOUT_WAIT)
        self.waits_for_older_ring = True
        start = warm.start if self.is_forked else subprocess.Popen
        with (self.directory / "log").open("a") as log:
            self.daemon = start(command, stdout=log, stderr=log, text=True)

    def answers(self) -> bool:
        if self.daemon is not None and self.daemon.poll() is not None:
            raise AssertionError(f"{self.name} exited {self.daemon.returncode}: {self.log}")
        return self.socket.exists() and self._listens()

    def _listens(self) -> bool:
        with suppress(OSError):
            return self.http("GET", "/healthz")[0] == 200
        return False

    def stop(self, how: signal.Signals = signal.SIGTERM) -> int:
        """End the daemon and return its exit status."""
        assert self.daemon is not None
        self.daemon.send_signal(how)
        status = self.daemon.wait(timeout=20)
        self.daemon = None
        return status

    def cli(self, *arguments: str, check: bool = True) -> str:
        return run(*RINGIPAM, arguments[0], "--socket", str(self.socket), *arguments[1:], check=check)

    def fails(self, *arguments: str) -> tuple[int, str]:
        """Run a command that should fail. Returns its exit status and standard error."""
        done = warm.run([*RINGIPAM, arguments[0], "--socket", str(self.socket), *arguments[1:]])
        return done.returncode, done.stderr.strip()

    def http(self, method: str, path: str, body: str = "") -> tuple[int, str]:
        """Send a request to the daemon's socket. Returns the status and the body."""
        return ask(self.socket, method, path, body)

    def json(self, *arguments: str) -> Any:
        return json.loads(self.cli(*arguments, "--json"))

    def view(self, name: str) -> Any:
        """Return `status`, `ring`, `peers`, `conflicts` or `leases` from the socket, which is faster than a command."""
        status, text = self.http("GET", f"/v1/{name}")
        assert status == 200, text
        return json.loads(text)

    def allocate(self, holder: str, timeout_s: float = 30) -> str:
        """Allocate over the socket. Returns ADDRESS/LEN."""
        status, text = self.http("POST", "/v1/leases", json.dumps({"id": holder, "timeout_s": timeout_s}))
        assert status in (200, 201), text
        lease = json.loads(text)
        return f"{lease['address']}/{lease['prefix_len']}"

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

    def in_doubt(self) -> set[str]:
        """The addresses in the output of `conflicts`. Of a range, only the first and the last."""
        found = self.view("conflicts")["conflicts"]
        return {end for conflict in found for end in (conflict["first"], conflict["last"])}

    # ── the network ──────────────────────────────────────────────────────────────────────────────

    def cut(self) -> None:
        """Cut this host off from all others."""
        with inside(self.lab.switch, Netlink) as switch:
            set_down(switch, f"p{self.number}")

    def part(self) -> None:
        """Part this host from all others. Its cable is still connected to a switch."""
        with inside(self.lab.switch, Netlink) as switch:
            with suppress(FileExistsError):
                add_bridge(switch, "br1")
            set_up(switch, "br1")
            set_up(switch, f"p{self.number}", "br1")

    def mend(self) -> None:
        with inside(self.lab.switch, Netlink) as switch:
            set_up(switch, f"p{self.number}", "br0")

    def ignore(self, other: Host) -> None:
        """Block the direct connection with another host. Both can still reach third hosts."""
        with inside(self.namespace, Netlink) as host:
            put_route(host, Route(parse_cidr(f"{other.address}/32")))

    def start_container(self, *interfaces: str, bridge: str = "") -> str:
        """Create a namespace with these addresses (`ADDRESS/LEN`), and return its name. Its `eth0` is connected to a
        port of this host, `veth0` for the first container, which can belong to a bridge."""
        port = f"veth{len(self.containers)}"
        name = f"{self.namespace}-c{len(self.containers)}"
        add_namespace(name)
        self.containers.append(name)
        with inside(self.namespace, Netlink) as host, inside(name, Netlink) as container:
            add_veth(host, port, "eth0", name)
            set_up(host, port, bridge)
            set_up(container, "lo")
            set_up(container, "eth0")
            for interface in interfaces:
                add_address(container, "eth0", interface)
        return name


class Lab:
    """Hosts h1, h2, … on one switch. They exist within the `with` block."""

    def __init__(self, directory: Path, hosts: int, *ranges: str, host_type: type[Host] = Host) -> None:
        self.ranges = ranges or ("10.32.0.0/12",)
        """The ranges for hosts that are launched from now on; () if they are to learn them from others."""
        self._prefix = f"ri{os.getpid()}x{next(_serial)}"
        self.switch = f"{self._prefix}-sw"
        self.password = directory / "password"
        self.password.touch(0o600)
        self.password.write_text(f"{PASSWORD}\n")
        self.hosts = [host_type(self, n, f"{self._prefix}-h{n}", directory / f"h{n}") for n in range(1, hosts + 1)]

    def __enter__(self) -> Self:
        try:
            self._build()
        except BaseException:
            self._remove()
            raise
        return self

    def _build(self) -> None:
        add_namespace(self.switch)
        with inside(self.switch, Netlink) as switch:
            add_bridge(switch, "br0")
            set_up(switch, "br0")
            for host in self.hosts:
                host.directory.mkdir(parents=True)
                add_namespace(host.namespace)
                add_veth(switch, f"p{host.number}", "eth0", host.namespace)
                set_up(switch, f"p{host.number}", "br0")
                with inside(host.namespace, Netlink) as inner:
                    add_bridge(inner, "br0")
                    set_up(inner, "eth0", "br0")
                    set_up(inner, "lo")
                    set_up(inner, "br0")
                    add_address(inner, "br0", f"{host.address}/24")

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._remove()

    def _remove(self) -> None:
        for host in self.hosts:
            if host.daemon is not None and host.daemon.poll() is None:
                host.daemon.kill()
                host.daemon.wait(timeout=20)
        for name in (self.switch, *(name for host in self.hosts for name in (*host.containers, host.namespace))):
            with suppress(FileNotFoundError):  # if `_build` failed
                for left in processes(name):  # such as the DHCP server of a daemon that was killed
                    os.kill(left, signal.SIGKILL)
                remove_namespace(name)

    def peers_of(self, host: Host) -> list[str]:
        return [other.endpoint for other in self.hosts if other is not host]

    def launch_all(self, *options: str) -> None:
        """Launch every host with the addresses of the others, and wait until all answer and have met."""
        for host in self.hosts:
            host.spawn(*options, *self.peers_of(host))
        for host in self.hosts:
            until(f"{host.name} answers: {host.log}", host.answers, START_S)
        until("all hosts have met", lambda: all(host.alive() == len(self.hosts) - 1 for host in self.hosts), START_S)


def rings_equal(hosts: Sequence[Host]) -> bool:
    return len({json.dumps(host.view("ring")) for host in hosts}) == 1


def leases_of(host: Host) -> list[dict[str, Any]]:
    leases: list[dict[str, Any]] = host.view("leases")["leases"]
    return leases


def copied_to(host: Host) -> dict[str, str]:
    """Holder → address, for the leases of other hosts that this host has on its disk."""
    with closing(sqlite3.connect(f"file:{host.data / 'ringipam.db'}?mode=ro", uri=True)) as data:
        return dict(data.execute("SELECT id, address FROM copies"))


def assert_no_address_twice(hosts: Sequence[Host]) -> int:
    """Check that no two leases have the same address. Returns the number of leases."""
    held: dict[str, str] = {}
    for host in hosts:
        for lease in leases_of(host):
            holder = f"{lease['id']} on {host.name}"
            assert lease["address"] not in held, f"{lease['address']} is held by {holder} and {held[lease['address']]}"
            held[lease["address"]] = holder
    return len(held)


def fill(host: Host) -> int:
    """Allocate on `host` until no address is free on any host. Returns their number."""
    for number in itertools.count():
        # Addresses that were taken over rest for 30 s, and callers wait for them.
        status, text = host.http("POST", "/v1/leases", json.dumps({"id": f"fill-{number}", "timeout_s": 40}))
        if status != 201:
            assert json.loads(text)["error"]["code"] == "no_space", text
            return number
    raise AssertionError("there is always an end")
