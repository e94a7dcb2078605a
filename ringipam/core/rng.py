"""Random numbers from a given seed, the same on every version of Python."""

from collections.abc import Iterator, Sequence

_MASK = (1 << 64) - 1
_GAMMA = 0x9E3779B97F4A7C15
_ALPHABET = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
"""Crockford's base 32: five bits a character, in the order of ASCII."""
_PAIRS = tuple(high + low for high in _ALPHABET for low in _ALPHABET)
_LENGTH = 16
_CHANCE_BITS = 35
_SKIPPED = 15 * _GAMMA


class Rng:
    """SplitMix64 (Steele, Lea and Flood, 2014)."""

    __slots__ = ("_last", "_state")

    def __init__(self, seed: int) -> None:
        self._state = seed & _MASK
        self._last = 0

    def bits64(self) -> int:
        self._state = (self._state + _GAMMA) & _MASK
        z = self._state
        z = ((z ^ (z >> 30)) * 0xBF58476D1CE4E5B9) & _MASK
        z = ((z ^ (z >> 27)) * 0x94D049BB133111EB) & _MASK
        return z ^ (z >> 31)

    def below(self, limit: int) -> int:
        """A number from 0 to `limit - 1`. The bias is below limit / 2**64."""
        return (self.bits64() * limit) >> 64

    def between(self, low: int, high: int) -> int:
        """A number from `low` to `high`, both included."""
        return low + self.below(high - low + 1)

    def chance(self, per_mille: int) -> bool:
        return self.below(1000) < per_mille

    def pick[T](self, choices: Sequence[T]) -> T:
        return choices[self.below(len(choices))]

    def shuffled[T](self, items: Sequence[T]) -> list[T]:
        """A copy in random order (Fisher and Yates)."""
        out = list(items)
        for i in range(len(out) - 1, 0, -1):
            j = self.below(i + 1)
            out[i], out[j] = out[j], out[i]
        return out

    def drawn[T](self, items: Sequence[T]) -> Iterator[T]:
        """Like `shuffled`, but lazy, for callers that need only a few items."""
        left = list(items)
        while left:
            chosen = self.below(len(left))
            left[chosen], left[-1] = left[-1], left[chosen]
            yield left.pop()

    def fork(self) -> Rng:
        """An independent generator, which further draws from this one do not influence."""
        return Rng(self.bits64())

    def token(self, length: int) -> str:
        """`length` characters of Crockford's base 32, five random bits each."""
        return "".join(_ALPHABET[self.bits64() >> 59] for _ in range(length))

    def continue_after(self, number: str) -> None:
        """Make all later results of the method `number` greater than this number, even if the clock was set back."""
        if len(number) == _LENGTH and set(number) <= set(_ALPHABET):  # release 0.1 had longer numbers
            known = sum(_ALPHABET.index(digit) << (5 * place) for place, digit in enumerate(reversed(number)))
            # An earlier process may have counted on from there, for leases that have ended or are stored elsewhere.
            self._last = max(self._last, known + (Rng(self._state).bits64() >> (64 - _CHANCE_BITS)))

    def number(self, now: int) -> str:
        """A unique id of 16 characters: the milliseconds since 1970, then random bits. Like a ULID, but shorter.

        Each id is greater than the previous id, so rows with successive ids are stored side by side.
        """
        drawn = self.bits64() >> (64 - _CHANCE_BITS)
        # Skip as many numbers as 16 random characters would take, so that recorded seeds still give the same runs.
        self._state = (self._state + _SKIPPED) & _MASK
        self._last = n = max(now << _CHANCE_BITS | drawn, self._last + 1)
        return (
            f"{_PAIRS[n >> 70 & 1023]}{_PAIRS[n >> 60 & 1023]}{_PAIRS[n >> 50 & 1023]}{_PAIRS[n >> 40 & 1023]}"
            f"{_PAIRS[n >> 30 & 1023]}{_PAIRS[n >> 20 & 1023]}{_PAIRS[n >> 10 & 1023]}{_PAIRS[n & 1023]}"
        )
