"""Says which `unreachable` routes keep packets for containers off the default route. It does no I/O.

A host may have no route to another host, an owner may be gone, and the kernel deletes the routes of an interface that
goes down. So *backstops* lie behind all routes: the fewest prefixes that cover the routed parts of the ranges.

A backstop replaces only the default route. It leaves out what this host needs to find its ring, and there is none
inside a route of another program.
"""

from collections.abc import Iterable, Iterator, Set

from ringipam.core.ring.intervals import difference
from ringipam.model.address import Cidr, Range, enclosing, prefixes_of


def backstops(routed: Iterable[Range], needed: Iterable[int], of_others: Set[Cidr]) -> frozenset[Cidr]:
    """`needed` are the addresses of hosts and name servers, and `of_others` the networks of other programs' routes."""
    spans = difference(routed, [(address, address + 1) for address in needed])
    prefixes = (prefix for span in spans for prefix in prefixes_of(span))
    return frozenset(prefix for prefix in prefixes if prefix not in of_others and of_others.isdisjoint(around(prefix)))


def around(prefix: Cidr) -> Iterator[Cidr]:
    """Yield the shorter prefixes that contain a prefix."""
    return (enclosing(prefix.start, length) for length in range(1, prefix.prefix_len))
