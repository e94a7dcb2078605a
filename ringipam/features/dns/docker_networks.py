"""Finds the networks of Docker whose containers cannot reach our server."""

import socket
from collections.abc import Iterable
from contextlib import suppress
from http.client import HTTPException, HTTPResponse
from pathlib import Path

import msgspec

from ringipam.errors import RequestError
from ringipam.model.address import Cidr, enclosing, parse_interface

WAIT_S = 5.0
BODY_BYTES_MAX = 16 << 20
ON_A_PARENT = "macvlan", "ipvlan"
"""The packets of their containers do not pass through the host."""


class _Subnet(msgspec.Struct, rename="pascal"):
    subnet: str = ""


class _Ipam(msgspec.Struct, rename="pascal"):
    config: list[_Subnet] | None = None


class Network(msgspec.Struct, rename="pascal"):
    name: str
    driver: str = ""
    internal: bool = False
    ipam: _Ipam = msgspec.field(default_factory=_Ipam, name="IPAM")

    @property
    def subnets(self) -> list[Cidr]:
        found = []
        for config in self.ipam.config or ():
            with suppress(RequestError):
                found.append(enclosing(*parse_interface(config.subnet)))
        return found


def networks_at(api: Path) -> list[Network] | None:
    """Return None if Docker does not answer. Blocks."""
    with suppress(OSError, HTTPException, msgspec.DecodeError), socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(WAIT_S)
        connection.connect(str(api))
        connection.sendall(b"GET /networks HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\r\n")
        with HTTPResponse(connection) as response:
            response.begin()
            return msgspec.json.decode(response.read(BODY_BYTES_MAX), type=list[Network])
    return None


def cut_off(networks: Iterable[Network]) -> dict[str, str]:
    """Return the name of each such network, with the reason. An internal network asks no server anyway."""
    found = {}
    for network in networks:
        if network.internal:
            continue
        if network.driver in ON_A_PARENT:
            found[network.name] = f"uses {network.driver}"
        elif {subnet.family for subnet in network.subnets} == {6}:
            found[network.name] = "has only IPv6"
    return dict(sorted(found.items()))


def warnings(networks: dict[str, str]) -> list[str]:
    return [
        f"Docker's network {name} {why}, so its containers cannot reach ringipam's DNS server: start them with"
        " `--dns ADDRESS` of a name server that they reach"
        for name, why in networks.items()
    ]
