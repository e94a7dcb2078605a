"""Finds the links of leases without listing all links, so that a release costs the same beside any number of guests.

A link is named after its first lease. Its further leases were admitted together with that one, or with another lease
of the link. So the admissions, and the links at the start, tell all names that the link of a lease can have.
"""

from collections.abc import Collection, Iterable

from ringipam.kernel import guests
from ringipam.kernel.guests import GuestLink
from ringipam.kernel.netlink import Netlink
from ringipam.model.guests import name_for
from ringipam.model.lease import Lease


class LinkNames:
    def __init__(self, links: Iterable[GuestLink]) -> None:
        self._names = {number: frozenset([link.name]) for link in links for number in link.leases}
        """The number of a lease → the names that its link can have, beside the lease's own."""

    def note_admitted(self, leases: Collection[Lease]) -> None:
        if len(leases) > 1:
            own = frozenset(map(name_for, leases))
            names = own.union(*(self._names.get(lease.number, ()) for lease in leases))
            self._names |= {lease.number: names for lease in leases}

    def forget(self, lease: Lease) -> None:
        self._names.pop(lease.number, None)

    def of(self, leases: Iterable[Lease]) -> list[tuple[Lease, Collection[str]]]:
        return [(lease, self._names.get(lease.number, ())) for lease in leases]


def find_link(netlink: Netlink, lease: Lease, names: Iterable[str]) -> GuestLink | None:
    """The names find a link that is down, and so has no route."""
    if link := guests.link_of(netlink, lease):
        return link
    named = (guests.link_named(netlink, name) for name in names)
    return next((link for link in named if link and lease.number in link.leases), None)
