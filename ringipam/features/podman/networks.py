"""Podman's networks, as its command prints them and as it stores them."""

import os
from contextlib import suppress
from pathlib import Path

import msgspec

from ringipam.model.address import Cidr, parse_cidr
from ringipam.model.docker import OF_PODMAN
from ringipam.model.lease import BLOCK, Lease

DIRECTORY = Path("/etc/containers/networks")
"""Podman stores each network of root here, in a file that everybody can read."""
DAEMON_LABEL = "ringipam.socket"
"""Marks our networks with the socket of the daemon that has the lease, as a host can have a second daemon."""


class _Subnet(msgspec.Struct):
    subnet: str


class Network(msgspec.Struct):
    name: str
    subnets: list[_Subnet] | None = None
    labels: dict[str, str] | None = None
    dns_enabled: bool = False
    network_dns_servers: list[str] | None = None

    @property
    def blocks(self) -> list[Cidr]:
        return [parse_cidr(listed.subnet) for listed in self.subnets or ()]

    def is_of(self, socket: Path) -> bool:
        """Whether `ringipam podman create` has made it, with the daemon at this socket."""
        return (self.labels or {}).get(DAEMON_LABEL) == os.path.realpath(socket)

    def unleased(self, leases: list[Lease]) -> list[Cidr]:
        leased = {lease.block for lease in leases if lease.class_ == BLOCK and lease.id == OF_PODMAN + self.name}
        return [block for block in self.blocks if block not in leased]


def stored() -> list[Network]:
    """Return the networks in Podman's files. The daemon has neither the right to run Podman nor a socket to ask."""
    networks = []
    with suppress(OSError):
        for path in sorted(DIRECTORY.glob("*.json")):
            with suppress(OSError, msgspec.DecodeError):
                networks.append(msgspec.json.decode(path.read_bytes(), type=Network))
    return networks
