"""Counts the addresses of a block in at most 1,024 cells, for the map. Each host counts its own leases."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import chain
from typing import override

from ringipam.core.part import Messages, Verbs
from ringipam.core.ring.intervals import Intervals
from ringipam.features.page.census import use_of
from ringipam.features.page.cluster_query import Book, ClusterQuery, Origins
from ringipam.features.page.messages import Cell, Tallies, Tally, TallyQuery
from ringipam.features.page.requests import CELL_BITS, CellReport, MapOwnerReport, MapReport, ShowMap
from ringipam.model.address import Cidr, Range
from ringipam.model.lease import BLOCK, SPARE


class Grid:
    """A block, divided into cells."""

    def __init__(self, view: Cidr) -> None:
        self.span = view.range
        self.shift = max(0, view.bits - view.prefix_len - CELL_BITS)
        self.cells = view.size >> self.shift

    def count(self, spans: Iterable[tuple[int, int]], addresses: Iterable[int] = ()) -> Counter[int]:
        """How many addresses each cell has of these ranges and single addresses."""
        (lo, hi), shift = self.span, self.shift
        counts = Counter((at - lo) >> shift for at in addresses if lo <= at < hi)
        for start, end in spans:
            first, last = max(start, lo) - lo, min(end, hi) - lo
            if first < last:
                for cell in range(first >> shift, ((last - 1) >> shift) + 1):
                    counts[cell] += min(last, (cell + 1) << shift) - max(first, cell << shift)
        return counts


def _leased_and_spare(grid: Grid, book: Book) -> tuple[Counter[int], Counter[int]]:
    lo, hi = grid.span
    singles: list[int] = []
    blocks: list[Range] = []
    spare_singles: list[int] = []
    spare_blocks: list[Range] = []
    for at, lease in book:
        if lease.class_ == BLOCK:
            if lease.id.startswith(SPARE):
                spare_blocks.append(lease.span)
            else:
                blocks.append(lease.span)
        elif lo <= at < hi:
            if lease.id.startswith(SPARE):
                spare_singles.append(at)
            else:
                singles.append(at)
    in_blocks = Intervals(sorted(blocks))  # a block counts as a whole, whatever is leased inside it
    outside = [at for at in singles if at not in in_blocks] if in_blocks else singles
    return grid.count(in_blocks, outside), grid.count(spare_blocks, spare_singles)


class Atlas(ClusterQuery[Tally]):
    @override
    def messages(self) -> Messages:
        return {TallyQuery: self._asked, Tallies: self.exchanges.answered}

    @override
    def verbs(self) -> Verbs:
        return {ShowMap: self._show}

    def _asked(self, sender: str, query: TallyQuery) -> None:
        self.effects.send(sender, Tallies(query.number, tuple(self._tallies(query.view, query.absent))))

    def _show(self, request: int, verb: ShowMap) -> None:
        question = partial(TallyQuery, view=verb.cidr)
        self.ask_all(request, question, partial(self._tallies, verb.cidr), partial(self._report, verb.cidr))

    def _tallies(self, view: Cidr, absent: Sequence[str]) -> Iterator[Tally]:
        grid = Grid(view)
        for source, leases in self.books(absent):
            book = list(leases)
            leased, spare = _leased_and_spare(grid, book)
            if source.peer == self.me:
                resting, doubt, strangers = self._not_issued(grid)
            else:
                resting = doubt = strangers = Counter[int]()
            used = sorted({*leased, *spare, *resting, *doubt, *strangers})
            cells = (Cell(at, leased[at], spare[at], resting[at], doubt[at], strangers[at]) for at in used)
            yield Tally(source, tuple(cells), use_of(grid.span, book))

    def _not_issued(self, grid: Grid) -> tuple[Counter[int], Counter[int], Counter[int]]:
        """The addresses that rest here, are in doubt, and are used by strangers."""
        strangers = (at for at in self.unleased.taken if at in grid.span and self.holders.stranger(at))
        return (
            grid.count(rest[:2] for rest in self.table.space.resting(*grid.span)),
            grid.count(self.possession.in_conflict.within(*grid.span)),
            grid.count((), strangers),
        )

    def _report(self, view: Cidr, tallies: list[Tally], origins: Origins) -> MapReport:
        grid = Grid(view)
        owned = self._owned(grid)
        cells = [CellReport(-1) for _ in range(grid.cells)]
        most = [0] * grid.cells
        for index, counts in enumerate(owned.values()):
            for at, count in counts.items():
                if count > most[at]:
                    cells[at].owner, most[at] = index, count
        lasting = grid.count((), (record.address for record in self.register.within(*grid.span) if record.held))
        of_all = (Cell(at, count, 0, 0, 0, 0) for at, count in lasting.items())
        for counted in chain(of_all, *(tally.cells for tally in tallies)):
            if counted.at < grid.cells:
                cell = cells[counted.at]
                # Two hosts may have an address that is in doubt.
                cell.leased = min(cell.leased + counted.leased, 1 << grid.shift)
                cell.spare += counted.spare
                cell.resting += counted.resting
                # Several hosts may know of the same ones.
                cell.doubt = max(cell.doubt, counted.doubt)
                cell.strangers = max(cell.strangers, counted.strangers)
        owners = [MapOwnerReport(self.members.title(peer), peer, counts.total()) for peer, counts in owned.items()]
        uses = [tally.use for tally in tallies if tally.use is not None]
        return MapReport(
            str(view),
            view.bits - grid.shift,
            owners,
            cells,
            *origins,
            containers=sum(use.containers for use in uses),
            in_blocks=min(view.size, sum(use.in_blocks for use in uses)),
        )

    def _owned(self, grid: Grid) -> dict[str, Counter[int]]:
        if not self.possession.cluster:
            return {}
        spans: dict[str, list[tuple[int, int]]] = {}
        for start, end, claim in self.possession.ring.segments(*grid.span):
            if claim.owner:
                spans.setdefault(claim.owner, []).append((start, end))
        return {peer: grid.count(spans[peer]) for peer in sorted(spans)}
