"""Containers with routes instead of a bridge, and packets between them."""

import json
import socket
import time
from collections.abc import Mapping
from contextlib import suppress
from itertools import groupby
from operator import itemgetter

from lab import Host

from ringipam.kernel.addresses import add_address
from ringipam.kernel.links import index_of
from ringipam.kernel.namespaces import inside
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import Route, put_route
from ringipam.model.address import parse_cidr

RANGES = ("10.32.0.0/12", "fd32::/64")
PORT = 7007
ROUNDS = 20
STATIC = 4
"""The protocol number of routes that an administrator added."""


def lease(host: Host, holder: str) -> tuple[str, str]:
    """Lease an address of each family."""
    status, text = host.http("POST", "/v1/leases/all", json.dumps({"id": holder, "subnets": RANGES}))
    assert status in (200, 201), text
    four, six = (one["address"] for one in json.loads(text)["leases"])
    return four, six


def connect(host: Host, addresses: tuple[str, str]) -> str:
    """Start a container, connected to its host as by the CNI plugin `ptp`: by a veth with a route on each side."""
    port = f"veth{len(host.containers)}"
    own, gateways = ([f"{four}/32", f"{six}/128"] for four, six in (addresses, lease(host, "gateway")))
    name = host.start_container(*own)
    with inside(host.namespace, Netlink) as outside, inside(name, Netlink) as within:
        device = index_of(within, "eth0")
        for address, gateway, everything in zip(own, gateways, ("0.0.0.0/0", "::/0"), strict=True):
            add_address(outside, port, gateway)
            put_route(outside, Route(parse_cidr(address), index_of(outside, port), protocol=STATIC, metric=1024))
            hop = parse_cidr(gateway)
            put_route(within, Route(hop, device))
            put_route(within, Route(parse_cidr(everything), device, hop.start))
    return name


def opened(address: str) -> socket.socket:
    """Open a socket that receives at `address`, or that only sends if that is `0.0.0.0` or `::`."""
    found = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM)
    found.setblocking(False)
    found.bind((address, 0 if address in ("0.0.0.0", "::") else PORT))
    return found


def unreached(senders: Mapping[str, socket.socket], receivers: Mapping[str, socket.socket]) -> set[tuple[str, str]]:
    """Send a packet from each sender to each receiver of its family. Returns the pairs for which none arrived."""
    missing = {
        (name, at) for name, sender in senders.items() for at, to in receivers.items() if sender.family == to.family
    }
    for _ in range(ROUNDS):
        for name, pairs in groupby(sorted(missing), itemgetter(0)):
            for _, address in pairs:
                with suppress(OSError):  # such as "no route to host"
                    senders[name].sendto(name.encode(), (address, PORT))
            for address, receiver in receivers.items():  # before its buffer is full
                with suppress(BlockingIOError):
                    while True:
                        missing.discard((receiver.recv(64).decode(), address))
        if not missing:
            break
        time.sleep(0.1)
    return missing
