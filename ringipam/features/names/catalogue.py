"""Keeps the sets up to date with their documents, and tells the rest of the host which name an address has."""

from shlex import quote

from ringipam.core.documents.kinds import NAME_SETS
from ringipam.core.ring.intervals import difference, merged
from ringipam.core.state import State
from ringipam.core.wire.gossip import DocumentVersion
from ringipam.errors import NotFoundError, NotReadyError, RingIpamError
from ringipam.features.names.requests import NameSetReport
from ringipam.features.names.sets import NameSet, read_set
from ringipam.model.address import Range


class Catalogue:
    def __init__(self, state: State) -> None:
        self._state = state
        self.sets: dict[str, NameSet] = {}
        """By name, in any state."""
        self._read(list(state.shared.of(NAME_SETS)))
        state.shared.on_news.append(self._note_news)

    def _note_news(self, news: list[DocumentVersion]) -> None:
        self._read(NAME_SETS.subjects(news))

    def _read(self, names: list[str]) -> None:
        for name in names:
            self.sets.pop(name, None)
            if name_set := read_set(name, self._state.shared.of(NAME_SETS).rivals(name)):
                self.sets[name] = name_set
        if names:
            self.sets = dict(sorted(self.sets.items()))
            self._state.address_names.set(self._name_at, {name: name_set.span for name, name_set in self.sets.items()})

    def _name_at(self, address: int) -> str:
        return next(filter(None, (name_set.name_at(address) for name_set in self.sets.values())), "")

    def missing(self, text: str, **details: object) -> RingIpamError:
        """Return the error for a set or name that this host does not know."""
        if self._state.knows_documents() or not self._state.members.others():
            return NotFoundError(f"{text}: `ringipam names list` shows all sets", **details)
        return NotReadyError(f"{text}, but this host has not heard the other hosts since its start: try again")

    def next_steps(self, name_set: NameSet) -> str:
        """Say how to go on with a set that is not active."""
        remove = f"`ringipam names remove {name_set.name}` removes it"
        if not (pool := name_set.pool_in(self._state.pools.all)):
            return remove
        add = f"ringipam names add {name_set.name} {quote(name_set.pattern.text)} --pool {pool}"
        return f"`{add}` makes it active, and {remove}"

    def leasable(self, name_set: NameSet) -> list[Range]:
        """Return the addresses whose names can be leased: those that the set's pool issues."""
        pool = self._state.pools.all.get(name_set.pool_in(self._state.pools.all))
        if pool is None or (span := pool.subnet.issuable.intersect(name_set.issuable)) is None:
            return []
        return difference([span], merged((*pool.excluded, *self._state.pools.foreign.excluded)))

    def report(self, name_set: NameSet) -> NameSetReport:
        pool = name_set.pool_in(self._state.pools.all)
        names = sum(span.size for span in self.leasable(name_set))
        return NameSetReport(
            name_set.name, name_set.pattern.text, str(name_set.cidr), pool or None, name_set.state, names
        )
