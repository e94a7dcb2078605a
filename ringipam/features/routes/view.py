"""The prefixes of all hosts. They follow the changes of the ring, at a cost that follows the size of each change."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice

from ringipam.core.ownership.possession import Possession
from ringipam.core.ring.intervals import difference, merged
from ringipam.features.routes.prefixes import Prefixes, Stretch
from ringipam.model.address import Cidr, Range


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
        for one in exceptions.keys() | self._exceptions.keys():
            if one in exceptions and one in self._exceptions:
                self._stale += [at[:2] for at in {*exceptions[one]} ^ {*self._exceptions[one]}]
            else:
                self._stale.append(one.range)
        if moved := {owner for owner, host in self._hosts.items() if host_of(owner) != host}:
            segments = (segment for one in exceptions for segment in self._possession.ring.segments(*one.range))
            self._stale += [(start, end) for start, end, claim in segments if claim.owner in moved]
            self._hosts = {owner: host_of(owner) for owner in self._hosts}
        self._exceptions, self._host_of = exceptions, host_of

    def update(self) -> set[Cidr]:
        """Return the prefixes that have come, gone, or got another peer."""
        missed, recent = self._possession.ring_changes - self._ring_changes, self._possession.recent_changes
        if missed > len(recent):
            self._stale += [one.range for one in self._exceptions]
        else:
            self._stale += [one[:2] for changes in islice(reversed(recent), missed) for one in changes]
        self._ring_changes = self._possession.ring_changes
        stale, self._stale = list(merged(self._stale)), []
        changed: set[Cidr] = set()
        for one in [*self._tables.keys() - self._exceptions.keys(), *self._exceptions] if stale else ():
            if one not in self._exceptions:
                routes = self._tables.pop(one).assign([Stretch(*one.range, "")])
            else:
                table = self._tables[one] = self._tables.get(one) or Prefixes(one, apart=self._me)
                routes = table.assign(self._stretches(one, filter(None, map(one.range.intersect, stale))))
            changed.update(routes)
            for prefix, peer in routes.items():
                if peer:
                    self.peers[prefix] = peer
                else:
                    del self.peers[prefix]
        return changed

    def _stretches(self, one: Cidr, spans: Iterable[Range]) -> list[Stretch]:
        """Return which peer has the containers at these addresses of a range: the owner, apart from the exceptions."""
        found: list[Stretch] = []
        for span in spans:
            touching = (at for at in self._exceptions[one] if at.start < span.end and span.start < at.end)
            exceptions = [Stretch(max(start, span.start), min(end, span.end), hop) for start, end, hop in touching]
            found += exceptions
            for piece in difference([span], [at[:2] for at in exceptions]):
                for start, end, claim in self._possession.ring.segments(*piece):
                    owner = claim.owner
                    if owner not in self._hosts:
                        self._hosts[owner] = self._host_of(owner)
                    found.append(Stretch(start, end, self._hosts[owner]))
        return sorted(found)
