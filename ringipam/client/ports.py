"""Gives the link of a guest its published ports, in the caller's process. The host's program makes the rules."""

import errno
import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

from ringipam.client.link_choice import port_is_published
from ringipam.kernel import ports
from ringipam.kernel.addresses import present_addresses
from ringipam.kernel.guests import GuestLink
from ringipam.kernel.netlink import Netlink, family_number
from ringipam.model.address import address_text, number_of, parse_address
from ringipam.model.guests import Port, Ports
from ringipam.model.public import Lease

KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}
EVERYWHERE = parse_address("0.0.0.0"), parse_address("::")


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
            if ports.add_name(host, link.number, ports.claim_of(port)):
                undo.callback(ports.remove_name, host, link.number, ports.claim_of(port))
            elif (claimant := ports.claimant(host, port)) != (link.number, link.name):
                raise port_is_published(port, claimant[1] if claimant else None)
        yield
        undo.pop_all()
    first = {lease.address.version: number_of(lease.address) for lease in reversed(leases)}
    names = ports.names_for(link.name, wanted, first.values()) | {ports.claim_of(port) for port in wanted}
    present = ports.names_of(host, link.number)
    for name in sorted(present - names, key=len, reverse=True):  # a claim goes last
        ports.remove_name(host, link.number, name)
    for name in names - present:
        ports.add_name(host, link.number, name)


def is_of_a_program(host: Netlink, port: Port) -> bool:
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
