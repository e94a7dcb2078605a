"""Hosts that can have tunnels, and traffic between their containers.

    with tunnel_lab(directory, 2) as lab:
        found_ring(lab.hosts, "--tunnels")

The hosts use the kernel's WireGuard, or else `wireguard-go`, which ends with the lab.
"""

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import permutations
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from daemons import until, warnings
from lab import RINGIPAM, START_S, Host, Lab, entering, run
from reaching import RANGES, connect, lease

from ringipam.kernel.namespaces import inside
from ringipam.kernel.wireguard import SOCKETS

INTERFACE = "ringipam-6783"
LACKING = [name for name in ("wireguard-go", "wg", "iptables", "nft") if not shutil.which(name)]
MARKS = [pytest.mark.root, pytest.mark.feature("routes"), pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}")]
"""For the `pytestmark` of a file that uses these hosts."""
WAIT_S = 60.0
SECRET = b"for the containers only. "
SO_RCVBUFFORCE, ALL_PROTOCOLS = 33, 3


@dataclass
class TunnelHost(Host):
    """Its daemon listens on all addresses, as by default, and asks no container engine."""

    program: Sequence[str] = RINGIPAM

    @property
    def apart(self) -> Sequence[str]:
        """Like `inside`, with a /run/wireguard of its own: `wireguard-go` names its socket after the interface."""
        own = self.directory / "wireguard"
        for directory in own, SOCKETS:
            directory.mkdir(exist_ok=True)
        return *self.inside, "unshare", "--mount", "sh", "-c", f'mount --bind "$0" {SOCKETS} && exec "$@"', str(own)

    def command(self, *options: str) -> list[str]:
        return [
            *(*self.apart, *self.program, "launch", "--name", self.name),
            *(part for iprange in self.lab.ranges for part in ("--iprange", iprange)),
            *("--watch", "none", "--docker-plugin", "none", "--docker-api", "none"),
            *("--data-dir", str(self.data), "--socket", str(self.socket), "--cni-dir", str(self.directory / "cni")),
            *options,
        ]

    def run(self, command: str) -> str:
        """Run a command on this host. It is split at spaces."""
        return run(*self.inside, *command.split())

    def hide_iptables(self) -> None:
        """The next daemon finds only nftables."""
        programs = self.directory / "programs"
        programs.mkdir()
        for name in "nft", "wireguard-go":
            (programs / name).symlink_to(str(shutil.which(name)))
        self.program = "env", f"PATH={programs}", *RINGIPAM

    def tunnels(self) -> Any:
        return self.view("tunnels")

    def connected(self) -> set[str]:
        """The hosts with which it has shaken hands."""
        return {one["host"] for one in self.tunnels()["hosts"] if not one["problem"]}

    def key(self) -> str:
        return run(*self.apart, "wg", "show", INTERFACE, "public-key").strip()

    def peer_keys(self) -> list[str]:
        return sorted(run(*self.apart, "wg", "show", INTERFACE, "peers").split())

    def device_towards(self, address: str) -> str:
        words = run(*self.inside, "ip", "route", "get", address, check=False).split()
        return words[words.index("dev") + 1] if "dev" in words else ""


class Container(NamedTuple):
    namespace: str
    addresses: tuple[str, str]
    """Of IPv4 and of IPv6."""


@contextmanager
def tunnel_lab(directory: Path, hosts: int, *ranges: str) -> Iterator[Lab]:
    """Hosts that forward packets, and drop those whose way back is another. No daemon runs yet."""
    with Lab(directory, hosts, *ranges or RANGES, host_type=TunnelHost) as lab:
        for host in lab.hosts:
            host.run("sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv4.conf.all.rp_filter=1")
        yield lab


def found_ring(hosts: Sequence[TunnelHost], *options: str, at: str = "", joining: Sequence[str] = ()) -> None:
    """The first host founds a ring with `options`. The others join it at its address, or `at`, with `joining`."""
    first, *others = hosts
    first.launch("--init", "alone", *options)
    for host in others:
        host.launch(*joining, at or first.endpoint, wait=False)
    for host in hosts:
        until(f"{host.name} is ready", lambda host=host: host.answers() and host.state() == "ready", START_S)


def await_tunnels(hosts: Sequence[TunnelHost]) -> None:
    """Wait until each host has its addresses, and a tunnel to all others."""
    for host in hosts:
        others = {other.name for other in hosts} - {host.name}
        try:
            until("handshakes", lambda host=host, others=others: host.connected() >= others, WAIT_S)
            until("addresses", lambda host=host: len(host.tunnels()["addresses"]) == 2, WAIT_S)
        except AssertionError as error:
            raise AssertionError(f"{host.name}: {error}: {host.tunnels()}\n{warnings(host)}") from None


def start_container(host: Host, holder: str = "web") -> Container:
    """Start a container with an MTU of 1500."""
    addresses = lease(host, holder)
    return Container(connect(host, addresses), addresses)


def stretched(seconds: float) -> float:
    """Return a time limit of the product, longer by as much as this machine is overloaded."""
    running = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[0])
    return seconds * max(1.0, max(os.getloadavg()[0], running) / len(os.sched_getaffinity(0)))


# ── traffic ──────────────────────────────────────────────────────────────────────────────────────


def socket_in(namespace: str, address: str, kind: socket.SocketKind = socket.SOCK_DGRAM) -> socket.socket:
    """Open a socket for the family of `address`."""
    opened = inside(namespace, lambda: socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind))
    opened.settimeout(WAIT_S)
    return opened


def arrives(sender: str, receiver: str, address: str, *, size: int = 100, source: str = "", wait_s: float = 1) -> bool:
    """Return whether one datagram from one namespace arrives at `address` in another."""
    with socket_in(sender, address) as sending, socket_in(receiver, address) as receiving:
        receiving.bind((address, 0))
        receiving.settimeout(wait_s)
        if source:
            sending.bind((source, 0))
        with suppress(OSError):  # such as "no route to host"
            sending.sendto((SECRET * size)[:size], receiving.getsockname())
            return len(receiving.recv(size + 1)) == size
    return False


def pings(sender: str, address: str) -> bool:
    command = *entering(sender), "ping", "-c", "1", "-W", "1", address
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def await_answer(sender: str, *addresses: str, timeout_s: float = WAIT_S) -> None:
    until(f"{sender} reaches {addresses}", lambda: all(pings(sender, address) for address in addresses), timeout_s)


def await_all_pairs(containers: Sequence[Container]) -> None:
    for sender, receiver in permutations(containers, 2):
        await_answer(sender.namespace, *receiver.addresses)


@contextmanager
def connection(sender: str, receiver: str, address: str, source: str = "") -> Iterator[tuple[socket.socket, ...]]:
    """Yield both ends of a TCP connection."""
    with (
        socket_in(sender, address, socket.SOCK_STREAM) as client,
        socket_in(receiver, address, socket.SOCK_STREAM) as listener,
    ):
        listener.bind((address, 0))
        listener.listen()
        if source:
            client.bind((source, 0))
        client.connect(listener.getsockname())
        with listener.accept()[0] as server:
            server.settimeout(WAIT_S)
            yield client, server


def exchange(ends: Sequence[socket.socket]) -> None:
    """Send a megabyte in each direction."""
    data = SECRET * 40_000
    for sending, receiving in permutations(ends):
        with ThreadPoolExecutor(1) as pool, receiving.makefile("rb") as received:
            sent = pool.submit(sending.sendall, data)
            is_whole = received.read(len(data)) == data
            sent.result()
        assert is_whole


def transfer(sender: str, receiver: str, address: str, source: str = "") -> str:
    """Exchange data over a new connection. Returns the sender's address as the receiver sees it."""
    with connection(sender, receiver, address, source) as ends:
        exchange(ends)
        return str(ends[1].getpeername()[0])


@contextmanager
def recording(host: Host) -> Iterator[bytearray]:
    """After the block, the result has all frames that have passed the host's port of the switch."""
    frames = bytearray()
    with inside(host.lab.switch, lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW)) as tap:
        tap.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 2**27)
        tap.bind((f"p{host.number}", ALL_PROTOCOLS))
        yield frames
        with suppress(BlockingIOError):
            while len(frames) < 2**28:
                frames += tap.recv(2**17, socket.MSG_DONTWAIT)
