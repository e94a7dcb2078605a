"""Chooses the next size to play for a pool that was too small. A size is a number of doublings.

What a side owns follows from the shares of the core, from the pools and from the load before the split. No formula
repeats those rules here: a size is only guessed, and a play decides. The guess assumes that what a side owns doubles
with the size. A size is the smallest when it is enough and half of it is not.

For example, a side owns 100 and needs 700. Three doublings are played, and are enough. Two are played, and are not.
If a larger size changes little, an ample size comes next. If even that is too small, no size will do.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from math import ceil, inf, log2

BETTER = 0.75
"""A size has helped if at most this part of the refusals remains."""


@dataclass(frozen=True, slots=True)
class Result:
    """What one play has shown about one pool."""

    doublings: int
    refused: int
    fullness: float
    """What the worst side needed, divided by what it owned."""

    @property
    def guess(self) -> float:
        """The size at which the worst side would own what it needs."""
        if self.fullness in (0, inf):
            return inf if self.fullness else -inf
        return self.doublings + ceil(log2(self.fullness))


def is_hopeless(results: Sequence[Result], ample: int) -> bool:
    return any(result.refused and result.doublings >= ample for result in results)


def next_size(results: Sequence[Result], ample: int, plays_left: int) -> int:
    """Return the size to play. That is the smallest size, once it is known. With no play to spare, it is the safest."""
    failures = sorted((result for result in results if result.refused), key=lambda result: result.doublings)
    low = failures[-1].doublings if failures else -1
    larger = (result for result in results if result.doublings > low)
    enough = min(larger, key=lambda result: result.doublings, default=None)
    if enough is None:
        return _larger(failures, ample) if plays_left else ample
    high = enough.doublings
    if high - low == 1 or not plays_left:
        return high
    guess = enough.guess
    if guess <= low and not (failures and failures[-1].fullness > 1):  # no side explains the refusals
        guess = (low + high) // 2
    reach = 2 ** (plays_left - 1)
    if high - low <= 2 * reach:  # whatever this play shows, the other plays can then find the smallest size
        guess = _between(high - reach, guess, low + reach)
    return _between(low + 1, guess, high - 1)


def _larger(failures: Sequence[Result], ample: int) -> int:
    last = failures[-1]
    has_guessed_twice = len(failures) > 2
    has_helped_little = len(failures) == 2 and last.refused > BETTER * failures[0].refused
    if has_guessed_twice or has_helped_little:
        return ample
    guess = last.guess if last.fullness > 1 else (last.doublings + ample) // 2
    return _between(last.doublings + 1, guess, ample)


def _between(least: int, value: float, most: int) -> int:
    return int(min(most, max(least, value)))
