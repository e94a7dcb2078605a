"""Keeps the free and resting addresses that a peer possesses, and chooses which of them to issue or to grant.

    free ── issued or granted ──▶ not in the space ── released ──▶ resting ── the rest ends ──▶ free

A resting address is chosen only if no address is free. An address in a strict rest is never chosen.
"""

from collections.abc import Iterator, Sequence
from itertools import chain, islice

from ringipam.core.ring.freeranges import FreeRanges
from ringipam.core.ring.intervals import difference, total_size
from ringipam.core.ring.quarantine import NO_ROWS, Quarantine, Resting, Rows
from ringipam.model.address import Range

__all__ = ["Resting", "Rows", "Space"]

FRAGMENTS_MAX = 1_000
"""To save time, at most this many fragments are counted for a grant.

If the grant is too small as a result, the peer asks again.
"""


class Space:
    """Addresses that a peer can issue. Each address is free or resting, and resting addresses are issued last.

    Invariants, checked by `check`: no address is both free and resting. The invariants of `FreeRanges` and `Quarantine`
    hold too.

    All operations work on ranges, so their cost depends on the number of fragments, not of addresses. Changes return
    the changed rows of the quarantine, which the caller must store. The free ranges are not stored, as they follow from
    the ring and the leases.
    """

    __slots__ = ("_quarantine", "free", "taken_total")

    def __init__(self) -> None:
        self.free = FreeRanges()
        self._quarantine = Quarantine()
        self.taken_total = 0
        """How many free addresses were taken out so far.

        A caller that counts the free addresses also notes this value. The count can have dropped by no more than this
        value has grown since.
        """

    @property
    def size(self) -> int:
        """The number of free and resting addresses. O(1)."""
        return self.free.size + self._quarantine.size

    @property
    def next_wake(self) -> int | None:
        """The time at which the next rest ends, or None."""
        return self._quarantine.next_wake

    # ── changes ──────────────────────────────────────────────────────────────────────────────────

    def add(self, start: int, end: int) -> None:
        """Add `[start, end)` as free. Addresses in it that are resting continue to rest."""
        self.free.add(start, end)
        for resting in self._quarantine.within(start, end):
            self.free.discard(resting.start, resting.end)

    def remove(self, start: int, end: int) -> Rows:
        """Remove `[start, end)`, as it was issued, granted or lost."""
        if self._take(start, end) == end - start:
            return NO_ROWS  # all were free, so none rests
        return self._quarantine.discard(start, end)

    def remove_all(self, leased: Sequence[Range]) -> None:
        """Remove many sorted ranges when a peer starts. Does not update `taken_total`, and returns no changed rows."""
        self.free.discard_all(leased)
        if self._quarantine.size:
            for start, end in leased:
                self._quarantine.discard(start, end)

    def rest(self, start: int, end: int, until: int, *, strict: bool = False) -> Rows:
        """Make `[start, end)` rest until `until`, whether it was free, resting or not in this space."""
        self._take(start, end)
        return self._quarantine.rest(start, end, until, strict)

    def wake(self, now: int) -> Rows:
        """Free the addresses whose rest has ended."""
        woken = self._quarantine.remove_expired(now)
        for resting in woken:
            self.free.add(resting.start, resting.end)
        return Rows(tuple(resting.start for resting in woken), ())

    def _take(self, start: int, end: int) -> int:
        """Remove `[start, end)` from the free addresses. Returns how many of them were free."""
        before = self.free.size
        self.free.discard(start, end)
        taken = before - self.free.size
        self.taken_total += taken
        return taken

    # ── queries ──────────────────────────────────────────────────────────────────────────────────

    def pick(self, lo: int, hi: int, barred: Sequence[Range] = ()) -> int | None:
        """Return the next address to issue in `[lo, hi)`: the lowest free address, or else the first to end its rest.

        The address is never `barred`, and never in a strict rest.
        """
        return self.pick_from(difference([(lo, hi)], barred) if barred else (Range(lo, hi),))

    def pick_from(self, pieces: Sequence[Range], preferred: tuple[int, int] | None = None) -> int | None:
        """Like `pick`, for several ranges in order.

        If none is free, addresses whose rest ends between the two `preferred` times come first.
        """
        for piece in pieces:
            free = self.free.first(*piece)
            if free is not None:
                return free
        if preferred is not None and (found := self._quarantine.first_between(pieces, *preferred)) is not None:
            return found
        rests = filter(None, (self._quarantine.first_due(*piece) for piece in pieces))
        return min(rests, default=(0, None))[1]

    def picks_from(self, pieces: Sequence[Range], preferred: tuple[int, int] | None = None) -> Iterator[int]:
        """What `pick_from` would return if one address after the other were taken."""
        while (address := self.pick_from(pieces, preferred)) is not None:
            yield address
            pieces = difference(pieces, [(address, address + 1)])

    def has_strict_rest(self, lo: int, hi: int, barred: Sequence[Range] = ()) -> bool:
        """Return whether `[lo, hi)` has addresses in a strict rest, which `pick` can return later. O(rests there)."""
        return any(rest.strict for piece in difference([(lo, hi)], barred) for rest in self._quarantine.within(*piece))

    def first_free_block(self, lo: int, hi: int, size: int, barred: Sequence[Range] = ()) -> int | None:
        """Return the start of the lowest free block of `size` in `[lo, hi)`. A block is aligned to its size."""
        for piece in difference([(lo, hi)], barred):
            start = self.free.first_block(*piece, size)
            if start is not None:
                return start
        return None

    def resting(self, lo: int, hi: int) -> Iterator[Resting]:
        """Return the rests in `[lo, hi)`, in order and clipped to it."""
        return self._quarantine.within(lo, hi)

    def count_free(self, lo: int, hi: int, at_most: int | None = None) -> int:
        """Count the free addresses in `[lo, hi)`, up to `at_most`."""
        return self.free.count(lo, hi, at_most)

    def count(self, lo: int, hi: int, at_most: int | None = None) -> int:
        """Count the free and the resting addresses in `[lo, hi)`, up to `at_most`."""
        free = self.free.count(lo, hi, at_most)
        if free == at_most or not self._quarantine.size:
            return free
        return free + total_size(self._quarantine.within(lo, hi), None if at_most is None else at_most - free)

    def block_to_grant(self, lo: int, hi: int, want: int, urgent: bool) -> Range | None:
        """Return the block in `[lo, hi)` to grant to a peer that wants `want` addresses, or None.

        Normally the result is a free, aligned block whose size is a power of two: the largest block that the peer needs
        and that has at most half of the free addresses here. Of several blocks, the highest is chosen.

        If the request is `urgent`, as a user is waiting (safety.md S17), resting addresses count for that half too, and
        even the last address is granted, a resting address if none is free. A prefetch gets less, or two peers with
        resting addresses would keep taking the last free address from each other.
        """
        if want < 1:
            return None
        wanted = _round_up_to_power_of_two(want)
        held = self._count_from_top(lo, hi, 2 * wanted, resting=urgent)
        limit = max(held // 2, int(urgent and held > 0))
        if not limit:
            return None
        block = self.free.last_block(lo, hi, min(wanted, _round_down_to_power_of_two(limit)))
        if block is None:
            resting = self._quarantine.first_due(lo, hi)
            return None if resting is None else Range(resting[1], resting[1] + 1)
        return block

    def check(self) -> None:
        """Assert the invariants of the class."""
        self.free.check()
        self._quarantine.check()
        for start, end, *_ in self._quarantine:
            assert not self.free.count(start, end), f"[{start}, {end}) is both resting and free"

    def _count_from_top(self, lo: int, hi: int, at_most: int, *, resting: bool) -> int:
        """Count the free addresses in `[lo, hi)`, up to `at_most`.

        With `resting`, addresses in a rest that is not strict count too. Only the highest `FRAGMENTS_MAX` fragments are
        counted. The lowest addresses are issued first, so the highest free ranges are the least fragmented.
        """
        rests = (rest for rest in self._quarantine.within(lo, hi) if not rest.strict) if resting else ()
        return total_size(islice(chain(self.free.within_reversed(lo, hi), rests), FRAGMENTS_MAX), at_most)


def _round_down_to_power_of_two(number: int) -> int:
    """Return the greatest power of two up to `number`, which must be at least 1."""
    return 1 << (number.bit_length() - 1)


def _round_up_to_power_of_two(number: int) -> int:
    """Return the smallest power of two that is not less than `number`, which must be at least 1."""
    return 1 << (number - 1).bit_length()
