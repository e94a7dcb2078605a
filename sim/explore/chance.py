"""Replaces random numbers by names that never repeat and by choices that exploration controls."""

from typing import override

from ringipam.core.rng import Rng


class Chance(Rng):
    """The `Rng` of an explored peer.

    Numbers and identifiers count up, also over restarts, so that none is used twice. A choice is the first possibility
    or, with `high`, the last. `asked` tells whether there was a choice, so that the other one must be tried too.
    """

    __slots__ = ("_drawn", "_place", "asked", "high")

    def __init__(self, place: int) -> None:
        super().__init__(0)
        self._place = place
        self._drawn = 0
        self.high = False
        self.asked = False

    @override
    def bits64(self) -> int:
        """An even number, as callers halve it, that no other peer draws."""
        self._drawn += 1
        return (self._place << 24 | self._drawn) << 1

    @override
    def below(self, limit: int) -> int:
        self.asked = self.asked or limit > 1
        return limit - 1 if self.high else 0

    @override
    def between(self, low: int, high: int) -> int:
        return low + self.below(high - low + 1)

    @override
    def chance(self, per_mille: int) -> bool:
        return self.below(1000) < per_mille

    @override
    def token(self, length: int) -> str:
        self._drawn += 1
        return f"{self._place}-{self._drawn}"

    @override
    def number(self, now: int) -> str:
        return self.token(1)  # the time makes no difference

    @override
    def fork(self) -> Chance:
        """Returns itself, as a copy would repeat the numbers."""
        return self
