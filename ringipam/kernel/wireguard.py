"""A WireGuard interface: of the kernel (linux/wireguard.h), or else of `wireguard-go` (wireguard.com/xplatform).

The private key exists only in the interface. Every function blocks, and raises OSError.
"""

__lazy_modules__ = ["cryptography.hazmat.primitives.asymmetric.x25519"]

import errno
import os
import re
import shutil
import socket
import struct
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple, override

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from ringipam.kernel import programs
from ringipam.kernel.links import add_link, link_name, links, remove_link
from ringipam.kernel.netlink import (
    DUMP,
    Netlink,
    attribute,
    each_attribute,
    family_number,
    ignoring,
    nested,
    number_in,
    pack_address,
    read_address,
    read_attributes,
)
from ringipam.model.address import Cidr, address_text, family_of, parse_address, parse_cidr
from ringipam.model.hostport import format_endpoint, parse_endpoint

PREFIX = "ringipam-"
"""Of the name of our interface. The daemon's port follows."""
KERNEL, PROGRAM = "kernel", "wireguard-go"
KINDS = "wireguard", "tun"
"""Of the link, with each of these."""
SOCKETS = Path("/run/wireguard")
KEY_BYTES = 32
WAIT_S = 5.0
MISSING = f"the kernel has no WireGuard: install {PROGRAM}"

NETLINK_GENERIC = 16
CONTROL = 16
GET_FAMILY = 3
FAMILY_ID = 1
FAMILY_NAME = 2

GET_DEVICE, SET_DEVICE = 0, 1

# The attributes of a device.
NAME = 2
PRIVATE_KEY = 3
PUBLIC_KEY = 4
PORT = 6
PEERS = 8

# The attributes of a peer.
KEY = 1
FLAGS = 3
ENDPOINT = 4
KEEPALIVE = 5
HANDSHAKE = 6
ALLOWED = 9

# The attributes of an allowed prefix.
FAMILY = 1
ADDRESS = 2
LENGTH = 3

REMOVE = 1
SHORT = struct.Struct("=H")
PREFIXES_MAX, MESSAGE_BYTES = 500, 32_000
"""An attribute holds 64 KiB. A message ends once it has this many bytes, and one more peer adds up to 20,100."""


class Endpoint(NamedTuple):
    address: int
    port: int
    device: int = 0
    """The interface of a link-local address."""

    @override
    def __str__(self) -> str:
        return format_endpoint(address_text(self.address) + (f"%{self.device}" if self.device else ""), self.port)


@dataclass(slots=True)
class Peer:
    endpoint: Endpoint | None = None
    handshake_s: int = 0
    """The Unix time of the last handshake, or 0."""
    allowed: set[Cidr] = field(default_factory=set)


class State(NamedTuple):
    key: bytes
    """The public key, or b"" for a new interface."""
    port: int
    peers: dict[bytes, Peer]


class Change(NamedTuple):
    """Makes a peer if it is new. A prefix belongs to one peer, so adding it takes it from any other."""

    key: bytes
    added: Collection[Cidr] = ()
    endpoint: Endpoint | None = None
    keepalive_s: int = 0
    """0 changes nothing."""
    is_removed: bool = False


class Device(ABC):
    backend: str

    def __init__(self, name: str) -> None:
        self.name = name

    @abstractmethod
    def read(self) -> State: ...

    @abstractmethod
    def start(self, port: int) -> None:
        """Give the interface a new key and its port."""

    @abstractmethod
    def change(self, changes: Sequence[Change]) -> None:
        """Carry out the changes in their order."""


def device(name: str, kind: str) -> Device:
    """Return the interface with this name, whose link is of this kind."""
    if kind not in KINDS:
        raise OSError(f"another program has an interface {name}")
    return _InKernel(name) if kind == "wireguard" else _InProgram(name)


def create(netlink: Netlink, name: str) -> None:
    """Make an interface, which is down and has no key. It outlasts this process."""
    with ignoring(errno.EOPNOTSUPP):
        add_link(netlink, name, "wireguard")
        return
    if (program := shutil.which(PROGRAM)) is None:
        raise OSError(MISSING)
    if not os.access("/dev/net/tun", os.R_OK | os.W_OK):
        raise OSError(f"{PROGRAM} may not open /dev/net/tun: run `ringipam setup --tunnels` to allow that")
    try:  # it goes into the background when the interface and the socket are there
        ended = programs.run([program, name], timeout_s=WAIT_S, variables={})
    except TimeoutError:
        raise OSError(f"{PROGRAM} does not start") from None
    if ended.status:
        said = (ended.errors + ended.output).strip().rpartition("\n")[2]
        raise OSError(f"{PROGRAM} does not start: {said}")


def is_in_kernel() -> bool:
    """Return whether the kernel has WireGuard. Asking for it loads the module."""
    with ignoring(errno.ENOENT, errno.EPROTONOSUPPORT), Netlink(NETLINK_GENERIC) as generic:
        return bool(_family(generic))
    return False


def check_port(port: int) -> None:
    """Raise OSError if another program has this UDP port. `wireguard-go` would only log that."""
    for family in socket.AF_INET, socket.AF_INET6:
        with ignoring(errno.EAFNOSUPPORT), socket.socket(family, socket.SOCK_DGRAM) as trial:
            try:
                trial.bind(("", port))
            except OSError as error:
                raise OSError(f"cannot open UDP port {port}: {error.strerror}") from None


def withdraw(netlink: Netlink) -> bool:
    """Remove the interfaces of all daemons. `wireguard-go` ends with its interface. Returns whether there was any."""
    tunnels = (link.number for link in links(netlink) if link.kind in KINDS)
    ours = [number for number in tunnels if re.fullmatch(rf"{PREFIX}\d+", link_name(netlink, number))]
    for number in ours:
        remove_link(netlink, number)
    return bool(ours)


class _InKernel(Device):
    backend = KERNEL

    @override
    def read(self) -> State:
        key = b""
        port = 0
        peers: dict[bytes, Peer] = {}
        for answer in self._ask(GET_DEVICE, [b""], DUMP):  # a peer can go on in the next answer
            attributes = read_attributes(answer, 4)
            key = attributes.get(PUBLIC_KEY, key)
            port = number_in(attributes, PORT) or port
            for _, entry in each_attribute(attributes.get(PEERS, b"")):
                of_peer = read_attributes(entry, 0)
                peer = peers.setdefault(of_peer[KEY], Peer())
                if HANDSHAKE in of_peer:
                    peer.handshake_s = struct.unpack_from("=q", of_peer[HANDSHAKE])[0]
                if ENDPOINT in of_peer:
                    peer.endpoint = _read_endpoint(of_peer[ENDPOINT])
                peer.allowed.update(_read_prefix(prefix) for _, prefix in each_attribute(of_peer.get(ALLOWED, b"")))
        return State(key, port, peers)

    @override
    def start(self, port: int) -> None:
        self._ask(SET_DEVICE, [attribute(PRIVATE_KEY, os.urandom(KEY_BYTES)) + attribute(PORT, SHORT.pack(port))])

    @override
    def change(self, changes: Sequence[Change]) -> None:
        bodies = [b""]
        for peer in (peer for change in changes for peer in _packed(change)):
            if len(bodies[-1]) > MESSAGE_BYTES:
                bodies.append(b"")
            bodies[-1] += peer
        self._ask(SET_DEVICE, [nested(PEERS, body) for body in bodies])

    def _ask(self, command: int, bodies: Iterable[bytes], flags: int = 0) -> list[bytes]:
        head = _head(command) + attribute(NAME, self.name.encode() + b"\0")
        with Netlink(NETLINK_GENERIC) as generic:
            family = _family(generic)
            return [answer for body in bodies for answer in generic.ask(family, head + body, flags)]


@lru_cache(maxsize=16_384)
def _read_prefix(prefix: bytes | str) -> Cidr:
    """The interface is read every few seconds, and its prefixes are mostly the same."""
    if isinstance(prefix, str):
        return parse_cidr(prefix)
    of_prefix = read_attributes(prefix, 0)
    return Cidr(read_address(of_prefix[ADDRESS]), of_prefix[LENGTH][0])


def _head(command: int) -> bytes:
    """Return a struct genlmsghdr, of version 1."""
    return bytes((command, 1, 0, 0))


def _family(generic: Netlink) -> int:
    (answer,) = generic.ask(CONTROL, _head(GET_FAMILY) + attribute(FAMILY_NAME, b"wireguard\0"))
    return number_in(read_attributes(answer, 4), FAMILY_ID)


def _packed(change: Change) -> Iterator[bytes]:
    """Yield the peer's attribute, several times if it has many prefixes."""
    settings = attribute(FLAGS, REMOVE) if change.is_removed else b""
    if change.endpoint is not None:
        settings += attribute(ENDPOINT, _pack_endpoint(change.endpoint))
    if change.keepalive_s:
        settings += attribute(KEEPALIVE, SHORT.pack(change.keepalive_s))
    prefixes = [
        attribute(FAMILY, SHORT.pack(family_number(prefix.start)))
        + attribute(ADDRESS, pack_address(prefix.start))
        + attribute(LENGTH, bytes([prefix.prefix_len]))
        for prefix in change.added
    ]
    for first in range(0, len(prefixes) or 1, PREFIXES_MAX):
        allowed = b"".join(nested(0, prefix) for prefix in prefixes[first : first + PREFIXES_MAX])
        yield nested(0, attribute(KEY, change.key) + (b"" if first else settings) + nested(ALLOWED, allowed))


def _pack_endpoint(endpoint: Endpoint) -> bytes:
    """Return a struct sockaddr_in or sockaddr_in6."""
    head = SHORT.pack(family_number(endpoint.address)) + endpoint.port.to_bytes(2)
    if family_of(endpoint.address) == 4:
        return head + pack_address(endpoint.address) + bytes(8)
    return head + bytes(4) + pack_address(endpoint.address) + struct.pack("=I", endpoint.device)


def _read_endpoint(packed: bytes) -> Endpoint:
    port = int.from_bytes(packed[2:4])
    if SHORT.unpack_from(packed)[0] == socket.AF_INET:
        return Endpoint(read_address(packed[4:8]), port)
    return Endpoint(read_address(packed[8:24]), port, struct.unpack_from("=I", packed, 24)[0])


class _InProgram(Device):
    backend = PROGRAM

    @override
    def read(self) -> State:
        key = b""
        port = 0
        peers: dict[bytes, Peer] = {}
        peer = Peer()
        for name, value in self._ask("get=1"):
            match name:
                case "private_key":
                    key = _public_key(bytes.fromhex(value))
                case "listen_port":
                    port = int(value)
                case "public_key":
                    peer = peers[bytes.fromhex(value)] = Peer()
                case "endpoint":
                    peer.endpoint = _parse_endpoint(value)
                case "last_handshake_time_sec":
                    peer.handshake_s = int(value)
                case "allowed_ip":
                    peer.allowed.add(_read_prefix(value))
                case _:
                    pass
        return State(key, port, peers)

    @override
    def start(self, port: int) -> None:
        self._ask("set=1", f"private_key={os.urandom(KEY_BYTES).hex()}", f"listen_port={port}")

    @override
    def change(self, changes: Sequence[Change]) -> None:
        lines = []
        for key, added, endpoint, keepalive_s, is_removed in changes:
            lines += [f"public_key={key.hex()}", *(f"allowed_ip={prefix}" for prefix in added)]
            lines += [f"endpoint={endpoint}"] if endpoint else []
            lines += [f"persistent_keepalive_interval={keepalive_s}"] if keepalive_s else []
            lines += ["remove=true"] if is_removed else []
        self._ask("set=1", *lines)

    def _ask(self, *lines: str) -> list[tuple[str, str]]:
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile() as answer:
            connection.settimeout(WAIT_S)
            connection.connect(str(SOCKETS / f"{self.name}.sock"))
            connection.sendall("\n".join((*lines, "\n")).encode())
            pairs = [line.strip().partition("=")[::2] for line in iter(lambda: answer.readline().strip(), "")]
        if (code := abs(int(dict(pairs).get("errno", errno.EPIPE)))) != 0:
            raise OSError(code, f"{PROGRAM}: {os.strerror(code)}")
        return pairs


def _parse_endpoint(text: str) -> Endpoint:
    """The device of a link-local address is a number as we have set it, or a name after the peer has roamed."""
    host, port = parse_endpoint(text)
    address, _, zone = host.partition("%")
    device = int(zone) if zone.isdecimal() else 0
    if zone and not device:
        with suppress(OSError):  # the device is gone
            device = socket.if_nametoindex(zone)
    return Endpoint(parse_address(address), port, device)


def _public_key(private: bytes) -> bytes:
    try:
        return X25519PrivateKey.from_private_bytes(private).public_key().public_bytes_raw()
    except (ImportError, AttributeError) as error:  # an upgrade may have replaced the library since the start
        raise OSError(errno.ELIBACC, f"cannot load the library cryptography ({error}): restart ringipam") from None
