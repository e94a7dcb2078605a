"""The prefixes of all hosts. They follow the changes of the ring, at a cost that follows the size of each change."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice

from ringipam.core.ownership.possession import Possession
from ringipam.core.ring.intervals import difference, merged
from ringipam.features.routes.prefixes import Prefixes, Stretch
from ringipam.model.address import Cidr, Range


def parts_within(whole: Cidr, spans: Iterable[Range]) -> list[Range]:
    """Return the part of each span that lies in the range."""
    addresses = whole.range
    return [part for span in spans if (part := addresses.intersect(span))]


class View:
    def __init__(self, possession: Possession, me: str) -> None:
        self.peers: dict[Cidr, str] = {}
        """Prefix → the peer that has its containers."""
        self._possession, self._me = possession, me
        self._ring_changes = possession.ring_changes
        self._tables: dict[Cidr, Prefixes] = {}
        self._exceptions: Mapping[Cidr, Sequence[Stretch]] = {}
        self._host_of: Callable[[str], str] = str
        self._hosts: dict[str, str] = {}
        """The answers of `_host_of` that the prefixes rest on."""
        self._stale: list[tuple[int, int]] = []

    def reframe(self, exceptions: Mapping[Cidr, Sequence[Stretch]], host_of: Callable[[str], str]) -> None:
        """Take what the prefixes depend on beside the ring.

        `exceptions` has each routed range, and its addresses that are not behind their owner. `host_of` returns the
        peer that has the containers of an owner, or "".
        """
        for whole in exceptions.keys() | self._exceptions.keys():
            if whole in exceptions and whole in self._exceptions:
                self._stale += [at[:2] for at in {*exceptions[whole]} ^ {*self._exceptions[whole]}]
            else:
                self._stale.append(whole.range)
        if moved := {owner for owner, host in self._hosts.items() if host_of(owner) != host}:
            segments = (segment for whole in exceptions for segment in self._possession.ring.segments(*whole.range))
            self._stale += [(start, end) for start, end, claim in segments if claim.owner in moved]
            self._hosts = {owner: host_of(owner) for owner in self._hosts}
        self._exceptions, self._host_of = exceptions, host_of

    def update(self) -> set[Cidr]:
        """Return the prefixes that have come, gone, or got another peer."""
        missed = self._possession.ring_changes - self._ring_changes
        recent = self._possession.recent_changes
        if missed > len(recent):
            self._stale += [whole.range for whole in self._exceptions]
        else:
            self._stale += [change[:2] for changes in islice(reversed(recent), missed) for change in changes]
        self._ring_changes = self._possession.ring_changes
        stale, self._stale = list(merged(self._stale)), []
        changed: set[Cidr] = set()
        if not stale:
            return changed
        dropped = self._tables.keys() - self._exceptions.keys()
        for whole in [*dropped, *self._exceptions]:
            if whole not in self._exceptions:
                routes = self._tables.pop(whole).assign([Stretch(*whole.range, "")])
            else:
                table = self._tables[whole] = self._tables.get(whole) or Prefixes(whole, apart=self._me)
                routes = table.assign(self._stretches(whole, parts_within(whole, stale)))
            changed.update(routes)
            for prefix, peer in routes.items():
                if peer:
                    self.peers[prefix] = peer
                else:
                    del self.peers[prefix]
        return changed

    def _stretches(self, whole: Cidr, spans: Iterable[Range]) -> list[Stretch]:
        """Return which peer has the containers at these addresses of a range: the owner, apart from the exceptions."""
        found: list[Stretch] = []
        for span in spans:
            touching = (at for at in self._exceptions[whole] if at.start < span.end and span.start < at.end)
            exceptions = [Stretch(max(start, span.start), min(end, span.end), hop) for start, end, hop in touching]
            found += exceptions
            for piece in difference([span], [at[:2] for at in exceptions]):
                for start, end, claim in self._possession.ring.segments(*piece):
                    owner = claim.owner
                    if owner not in self._hosts:
                        self._hosts[owner] = self._host_of(owner)
                    found.append(Stretch(start, end, self._hosts[owner]))
        return sorted(found)
