"""Tracks the addresses that may be held twice because of a mistake that no protocol can undo.

The mistakes are a wrong `--off` or `--force`, a disk restored to an earlier state, and a second host with a copy of the
disk (docs/operations/best-effort.md). Checkers excuse these addresses only, and only until the host has noticed
and all rings are equal again.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from ringipam.core.durable import Change, PutLease, PutRound, Stored
from ringipam.core.ring.intervals import Intervals, to_ranges
from ringipam.model.address import Range
from sim.world.host import Host, owned_by
from sim.world.loop import Loop

REVIEW_MS = 1_000


@dataclass(slots=True)
class Lapse:
    """A host whose disk was rolled back, and the first commit it has lost."""

    host: str
    peer: str
    since: int
    known: int
    """The host's last commit that is still on its disk. A peer that has heard of a later one reveals the loss."""
    why: str
    addresses: Intervals
    """What it can issue although somebody has it: what it had issued, released or given away since."""


@dataclass(slots=True, eq=False)
class Doubts:
    loop: Loop
    hosts: Mapping[str, Host]
    is_converged: Callable[[], bool]
    possession: Intervals = field(default_factory=Intervals)
    """Ranges that two hosts may possess at the moment."""
    leases: Intervals = field(default_factory=Intervals)
    """Ranges that may be leased twice."""
    forgotten: set[int] = field(default_factory=set)
    """Addresses of containers whose leases were lost with an old disk."""
    ever: Intervals = field(default_factory=Intervals)
    """Ranges that were ever in doubt. Conflicts over them stay until an operator resolves them."""
    lapses: list[Lapse] = field(default_factory=list)
    forgetful: set[str] = field(default_factory=set)
    """Peers whose disk was rolled back or was copied. Their count of starts repeats."""
    removed_alive: set[str] = field(default_factory=set)
    """Peers that were removed while they were alive."""
    copies: dict[str, str] = field(default_factory=dict)
    """Pairs of hosts that run from copies of one disk, in both directions."""
    copied_ms: int = 0
    """When that copy was made."""

    def over(self, start: int, end: int) -> None:
        """Put `[start, end)` in doubt."""
        self.possession.add(start, end)
        self.over_lease(start, end)

    def over_lease(self, start: int, end: int) -> None:
        """Allow two leases for an address in `[start, end)`."""
        if not self.leases.size:
            self.loop.after(REVIEW_MS, self._review)
        self.leases.add(start, end)
        self.ever.add(start, end)

    def _review(self) -> None:
        """End the excuses once every host has noticed, except for addresses that are leased by then."""
        unaware = self._at_large({*self.removed_alive, *(lapse.peer for lapse in self.lapses)})
        twins = self.copies and all(self.hosts[name].wanted for name in self.copies)
        if not unaware and not twins and self.is_converged():
            self.settled()
            disks = [host.disk.durable for host in self.hosts.values() if host.wanted]
            leased = {lease.at for disk in disks for lease in disk.leases.values()}
            self.leases = Intervals(to_ranges(sorted(address for address in leased if address in self.leases)))
        if self.leases.size:
            self.loop.after(REVIEW_MS, self._review)

    def _at_large(self, peers: set[str]) -> bool:
        """Whether one of these peers has not noticed yet."""
        return any(host.wanted and host.settings.peer in peers and not host.fenced for host in self.hosts.values())

    def excuses(self, start: int, end: int) -> bool:
        """Whether two hosts may possess any address of `[start, end)`."""
        return self.possession.count(start, end) == end - start

    def excuses_lease(self, address: int) -> bool:
        return address in self.leases or address in self.forgotten

    def excuses_conflict(self, start: int, end: int) -> bool:
        """Whether every address of `[start, end)` was ever in doubt."""
        return self.ever.count(start, end) == end - start

    def copied(self, original: Host, name: str) -> None:
        """A second host with this name runs from a copy of the disk of `original`."""
        self.copies.update({original.name: name, name: original.name})
        self.copied_ms = self.loop.now
        self.forgetful.add(original.settings.peer)
        for owned in owned_by(original.disk.durable, original):
            self.over(*owned)

    def goes_back(self, host: Host, earlier: Stored, why: str) -> None:
        """A host's disk is about to be rolled back. It forgets leases, and that it has given ranges away.

        Its claims to all that it has owned can contradict what others know, which is recorded as a conflict.
        """
        before = host.disk.durable
        given = Intervals(owned_by(earlier, host))
        given.discard_all(owned_by(before, host))
        for number in earlier.leases.keys() - before.leases.keys():
            given.add(*earlier.leases[number].span)  # it has these leases again, though they were released
        for number in earlier.leases.keys() & before.leases.keys():
            if earlier.leases[number].class_ != before.leases[number].class_:
                given.add(*earlier.leases[number].span)  # it was claimed, and `reconcile` can release it again
        forgotten = [before.leases[number].span for number in before.leases.keys() - earlier.leases.keys()]
        for address, change in before.register.items():
            if change.held and earlier.register.get(address) != change:
                forgotten.append(Range(address, address + 1))
        known = int(earlier.meta.get("commit", "0 0").split()[0])
        owned = [*owned_by(before, host), *owned_by(earlier, host)]
        self.forgotten.update(span.start for span in forgotten)
        addresses = Intervals(sorted([*given, *forgotten]))
        self.lapses.append(Lapse(host.name, host.settings.peer, self.loop.now, known, why, addresses))
        self.forgetful.add(host.settings.peer)
        for start, end in [*addresses, *owned]:
            self.over(start, end)

    def note(self, host: Host, changes: tuple[Change, ...]) -> None:
        """Notice changes that put addresses in doubt, before any checker sees them."""
        for change in changes:
            if type(change) is PutRound and change.round.done:
                self._removed(change)
            elif type(change) is PutLease and host.name in self.copies:
                self.over_lease(change.lease.at, change.lease.at + 1)
        if host.name in self.copies and host.peer is not None and host.peer.ring is not None:
            for start, end in host.peer.ring.ranges_of(host.settings.peer):
                self.over(start, end)

    def _removed(self, change: PutRound) -> None:
        """A takeover from a host that may come back."""
        alive = [
            host.settings.peer
            for host in self.hosts.values()
            if host.wanted and not host.stranger and host.settings.peer in change.round.targets
        ]
        self.removed_alive.update(alive)
        # A removed host is not asked, so it also loses the addresses that its former peers own.
        removed = (host for host in self.hosts.values() if host.settings.peer in self.removed_alive)
        former = {peer for host in removed for peer in host.disk.durable.meta.get("former", "").split()}
        if alive or self._at_large(self.removed_alive) or not former.isdisjoint(change.round.targets):
            for start, end in change.round.taken:
                self.over(start, end)

    @property
    def two_run_as_one(self) -> bool:
        """The other hosts keep a link to only one of the two."""
        return bool(self.copies) and all(self.hosts[name].up for name in self.copies)

    def settled(self) -> None:
        """All rings are equal and every host has noticed, so from now on nothing may be possessed twice."""
        self.possession = Intervals()
