"""Gives the link of a guest its published ports, in the caller's process. The host's program makes the rules."""

from __future__ import annotations

import errno
import re
import socket
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager

from ringipam.errors import InUseError, RequestError
from ringipam.kernel import ports
from ringipam.kernel.addresses import present_addresses
from ringipam.kernel.guests import GuestLink
from ringipam.kernel.netlink import Netlink, family_number
from ringipam.kernel.ports import PORTS_MAX, Port
from ringipam.model.address import address_text, number_of, parse_address
from ringipam.model.arguments import as_integer, wrong_type
from ringipam.model.public import Lease

Ports = Mapping[Port, int]
"""A port of the host → that of the guest."""
WRITTEN = re.compile(r"([0-9]{1,5})(?:/(tcp|udp))?")
NUMBERS = range(1, 65536)
EXAMPLE = '{8080: 80, "53/udp": 53}'
KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}
EVERYWHERE = parse_address("0.0.0.0"), parse_address("::")
PORT_FREED_S, LOOK_S = 0.5, 0.02
"""The kernel removes the link of a namespace that has ended a moment later. A new guest with its port waits for it."""


def ports_in(given: object) -> Ports | None:
    """Check the argument `ports`. Raises RequestError."""
    if given is None:
        return None
    if not isinstance(given, Mapping):
        raise wrong_type("ports", f"a dictionary such as {EXAMPLE}", given)
    if len(given) > PORTS_MAX:
        raise RequestError(f"a guest has at most {PORTS_MAX} published ports on one interface, not {len(given)}")
    found: dict[Port, int] = {}
    for outer, value in given.items():
        written = WRITTEN.fullmatch(str(outer))
        inner = as_integer("each value of ports", value)
        if not (written and int(written[1]) in NUMBERS and inner in NUMBERS):
            raise RequestError(f"ports is like {EXAMPLE}, with ports from 1 to 65535: not {outer!r:.40}: {inner}")
        port = Port(written[2] or "tcp", int(written[1]))
        if port in found:
            raise RequestError(f"ports names {port} twice")
        found[port] = inner
    return found


def check_free(host: Netlink, wanted: Ports | None, link: GuestLink | None) -> None:
    """Raises InUseError if a program, or another link than this one, has one of the ports."""
    end_s = time.monotonic() + PORT_FREED_S
    for port in wanted or ():
        while (refusal := _refusal(host, port, link)) is not None:
            if time.monotonic() >= end_s:
                raise refusal
            time.sleep(LOOK_S)


@contextmanager
def publishing(host: Netlink, link: GuestLink, leases: Sequence[Lease], wanted: Ports | None) -> Iterator[None]:
    """Claim the ports before the block. If it succeeds, the link has just these. None leaves them as they are.

    They lead to the first lease of each family. Raises InUseError, and OSError.
    """
    if wanted is None:
        yield
        return
    with ExitStack() as undo:
        for port in sorted(wanted):  # in one order, so that one of two concurrent calls gets all
            if ports.add_name(host, link.number, port.claim):
                undo.callback(ports.remove_name, host, link.number, port.claim)
            elif (claimant := ports.claimant(host, port)) != (link.number, link.name):
                raise _published(port, claimant[1] if claimant else None)
        yield
        undo.pop_all()
    first = {lease.address.version: number_of(lease.address) for lease in reversed(leases)}
    names = ports.names_for(link.name, wanted, first.values()) | {port.claim for port in wanted}
    present = ports.names_of(host, link.number)
    for name in sorted(present - names, key=len, reverse=True):  # a claim goes last
        ports.remove_name(host, link.number, name)
    for name in names - present:
        ports.add_name(host, link.number, name)


def _refusal(host: Netlink, port: Port, link: GuestLink | None) -> InUseError | None:
    if claimant := ports.claimant(host, port):
        number, name = claimant
        return None if link and link.number == number else _published(port, name)
    if _is_of_a_program(host, port):
        return InUseError(f"a program of this host has the port {port}: choose another one", port=str(port))
    return None


def _published(port: Port, link: str | None) -> InUseError:
    guest = f"the guest at {link}" if link else "another guest"
    message = f"the port {port} is published for {guest}: choose another one, or disconnect that guest"
    return InUseError(message, port=str(port), host_interface=link)


def _is_of_a_program(host: Netlink, port: Port) -> bool:
    """Docker has a socket for each of its ports. A socket at an address that is not translated does not count."""
    if not any(_is_bound(address, port) for address in EVERYWHERE):
        return False
    own = {present.interface.address for present in present_addresses(host)}
    return any(_is_bound(address, port) for address in own if ports.is_published_at(address))


def _is_bound(address: int, port: Port) -> bool:
    try:
        with socket.socket(family_number(address), KINDS[port.protocol]) as trial:
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, port.protocol == "tcp")  # passes TIME_WAIT
            trial.bind((address_text(address), port.number))
    except OSError as error:  # also if the host has no IPv6
        return error.errno == errno.EADDRINUSE
    return False
