"""The tickets by which hosts share addresses through routes alone (docs/edge.md).

For each address, a host publishes a route to it, and a *ticket*: an IPv6 route that encodes the address and a number.
Routing daemons carry both to all hosts. They pass on only one route to the same address, but every ticket, as no two
are equal. So each host sees all tickets, and all decide alike (core/holders/kinds/routed.py).
"""

from hashlib import blake2b
from typing import NamedTuple, override

from ringipam.model.address import TICKETS, family_of

# The parts of a ticket that follow its prefix.
ADDRESS_BITS = 32
SECOND_BITS = 31
CHANCE_BITS = 32
NUMBER_BITS = 1 + SECOND_BITS + CHANCE_BITS
CANDIDATE = 1 << SECOND_BITS + CHANCE_BITS
"""The bit of a host that does not know yet whether it may keep the address."""


class Ticket(NamedTuple):
    address: int
    """All of an IPv4 address, or a hash of an IPv6 one. Two addresses with the same hash are not used at the same
    time."""
    number: int
    """The lowest wins: a holder before a candidate, then the earlier time. So the first holder keeps an address that
    hosts took while they were cut off from each other."""

    @property
    def route(self) -> int:
        """The IPv6 address that stands for this ticket."""
        return TICKETS.start | self.address << NUMBER_BITS | self.number

    @property
    def held(self) -> Ticket:
        """The ticket that replaces this one once the host may keep the address."""
        return Ticket(self.address, self.number & ~CANDIDATE)


def encoded(address: int) -> int:
    """Return what a ticket says of an address."""
    if family_of(address) == 4:
        return address & (1 << ADDRESS_BITS) - 1
    return int.from_bytes(blake2b(address.to_bytes(16), digest_size=ADDRESS_BITS // 8).digest())


def new_ticket(address: int, now_s: int, chance: int) -> Ticket:
    """Return the ticket of a candidate. `chance` are 32 random bits: two hosts with the same one would not notice."""
    return Ticket(encoded(address), CANDIDATE | (now_s & (1 << SECOND_BITS) - 1) << CHANCE_BITS | chance)


def read_ticket(route: int) -> Ticket | None:
    """Return the ticket that a route to this IPv6 address stands for, if any."""
    if route not in TICKETS.range:
        return None
    rest = route - TICKETS.start
    return Ticket(rest >> NUMBER_BITS, rest & (1 << NUMBER_BITS) - 1)


class Record(NamedTuple):
    """What a lease says of its ticket. The text is the value of a label."""

    ticket: Ticket
    """That of a host that has decided."""
    boot: str
    """The boot of the host in which the ticket was published."""
    settle_s: float
    """How long to wait for the routes of others."""

    @override
    def __str__(self) -> str:
        return f"{self.ticket.number:x} {self.boot} {self.settle_s:g}"


def read_record(address: int, text: str) -> Record:
    """Return what the lease of an address says of its ticket."""
    number, boot, settle_s = text.split(" ")
    return Record(Ticket(encoded(address), int(number, 16)), boot, float(settle_s))
