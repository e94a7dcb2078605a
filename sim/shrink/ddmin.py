"""Delta debugging: finds a short part of a list that still fails.

Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input" (TSE 2002), without the step that tries each
part alone: a run rarely fails with one part of many, and leaving out large parts gets there sooner.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence


def ddmin[T](items: Sequence[T], first: Callable[[Iterable[tuple[T, ...]]], int | None]) -> tuple[T, ...]:
    """The items that remain when none can be left out.

    `items` must fail. `first` returns the index of the first candidate that fails, or None. If it is deterministic, the
    result fails too, and would not without any one of its items.
    """
    kept = tuple(items)
    size = len(kept)
    start = 0
    while kept and size:
        size = min(size, len(kept))
        starts = _from(start, range(0, len(kept), size))
        found = first(_without(kept, starts, size))
        if found is None:
            size //= 2
            start = 0
        else:
            start = starts[found]
            kept = kept[:start] + kept[start + size :]
    return kept


def _from(start: int, starts: range) -> list[int]:
    """Continue behind the part that was left out last, as the parts before it are most likely still needed."""
    return [at for at in starts if at >= start] + [at for at in starts if at < start]


def _without[T](kept: tuple[T, ...], starts: Sequence[int], size: int) -> Iterator[tuple[T, ...]]:
    for at in starts:
        yield kept[:at] + kept[at + size :]
