"""Decides which addresses are swept, and when. A sweep deletes their tracked connections. It does no I/O.

A stream from the outside keeps its entry alive, so it would reach every later holder of the address.

    clean ── a guest or pod releases it ──▶ due ── a sweep, some seconds later ──▶ clean
    clean ── another holder releases it ──▶ doubtful ── a guest or pod gets it, and waits for a sweep ──▶ clean

A *pod* is any container of CNI or Docker, and the holder of any container's lease once something is wired (wired.py).
Whoever gets a *due* address waits for a sweep. A *doubtful* address may be a stranger's, whose connections must stay.

Rules of `portmap` go only for a new holder or owner. Until then their address stays due, as its pod may still run and
claim it again.

Nothing is stored. After a start every address is doubtful, until a *scan* of its range has found which addresses have
connections. Those that rest here become due. So do the free ones, but they are swept only for a new holder or owner.
The ranges are scanned again when a member has gone, as a removed host has released nothing.
"""

from collections.abc import Collection, Iterable
from math import inf

from ringipam.core.ring.intervals import Intervals, difference
from ringipam.model.address import ALL_ADDRESSES, Range

DELAY_S = 5.0
"""The longest time from a release to its sweep. Each sweep lists all connections, so releases share one."""
SETTLE_S = 1.0
"""The shortest such time, unless somebody waits. CNI plugins release an address before they remove its interface."""


class Unswept:
    def __init__(self) -> None:
        self._due: dict[int, float] = {}
        """Address → the time of its release, or infinity if it is not swept until somebody needs it."""
        self._doubtful = Intervals([ALL_ADDRESSES])
        self._urgent: set[int] = set()
        self._scanned: list[Range] = []

    @property
    def due(self) -> Collection[int]:
        return self._due.keys()

    @property
    def urgent(self) -> Collection[int]:
        return self._urgent

    def released(self) -> list[int]:
        """Return the due addresses that are swept even if nobody needs them."""
        return [address for address, ended_s in self._due.items() if ended_s < inf]

    # ── holders come and go ──────────────────────────────────────────────────────────────────────

    def note_release(self, address: int, now_s: float) -> None:
        """A guest or pod has released its address."""
        self._due[address] = now_s

    def note_other_release(self, span: Range) -> None:
        self._doubtful.add(*span)

    def spare(self, address: int) -> None:
        """The last holder still has the address, and keeps its connections."""
        self._due.pop(address, None)

    def needed_for(self, span: Range, *, is_wired: bool) -> set[int]:
        """Return the addresses for whose sweep a new holder must wait. `is_wired`: it is a guest or pod."""
        if span.size > 1:
            return {address for address in self._due if address in span}
        if span.start in self._due or (is_wired and span.start in self._doubtful):
            return {span.start}
        return set()

    def hurry(self, addresses: Iterable[int]) -> None:
        self._urgent.update(addresses)

    def is_urgent(self, addresses: Iterable[int]) -> bool:
        return not self._urgent.isdisjoint(addresses)

    # ── sweeps ───────────────────────────────────────────────────────────────────────────────────

    def next_sweep_s(self) -> float:
        return -inf if self._urgent else min(self._due.values(), default=inf) + DELAY_S

    def next_sweep(self, now_s: float) -> set[int]:
        """Return the addresses to sweep now."""
        if now_s < self.next_sweep_s():
            return set()
        return self._urgent.union(address for address, ended_s in self._due.items() if ended_s <= now_s - SETTLE_S)

    def note_sweep(self, addresses: Collection[int], begun_s: float, *, has_failed: bool) -> None:
        """After a failure, those who wait get their addresses all the same. The other addresses become doubtful."""
        for address in addresses:
            if has_failed and address not in self._urgent:
                self._doubtful.add(address, address + 1)
            else:
                self._doubtful.discard(address, address + 1)
            self._urgent.discard(address)
            if not begun_s < self._due.get(address, inf) < inf:  # else it was released again during the sweep
                self._due.pop(address, None)

    def note_still_mapped(self, address: int, begun_s: float) -> None:
        """A sweep has left the rules of `portmap`. Whoever has begun to wait meanwhile needs another sweep."""
        if self._due.get(address, inf) <= begun_s:
            self._due[address] = inf

    # ── scans ────────────────────────────────────────────────────────────────────────────────────

    def next_scan(self, ranges: Iterable[Range]) -> list[Range]:
        """Return the ranges to scan now. Each is returned once."""
        new = difference(ranges, self._scanned)
        self._scanned += new
        return new

    def forget_scans(self) -> None:
        self._scanned = []

    def note_scan(self, ranges: Iterable[Range], tracked: Iterable[int]) -> None:
        """Only the `tracked` addresses of these ranges have connections."""
        for span in ranges:
            self._doubtful.discard(*span)
        for address in tracked:
            self._doubtful.add(address, address + 1)
        self._urgent = {address for address in self._urgent if address in self._due or address in self._doubtful}

    def note_left_over(self, address: int, now_s: float, *, is_resting: bool) -> None:
        """The scan has found connections of an address that this host can issue."""
        self._due.setdefault(address, now_s if is_resting else inf)
