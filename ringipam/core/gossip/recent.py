"""Remembers what has arrived lately, so that a copy is recognised. Its memory follows the traffic, not the uptime."""

from collections.abc import Hashable

REMEMBERED_MS = 60_000
"""A key is remembered for at least this long, unless there are too many. Copies arrive within seconds."""


class Recent:
    """A set with two generations. When the young one is full or old enough, it replaces the old one."""

    __slots__ = ("_old", "_turn_ms", "_young", "_young_max")

    def __init__(self, size_max: int) -> None:
        self._young: set[Hashable] = set()
        self._old: set[Hashable] = set()
        self._young_max = size_max // 2
        self._turn_ms = 0

    def __contains__(self, key: Hashable) -> bool:
        return key in self._young or key in self._old

    def __len__(self) -> int:
        return len(self._young) + len(self._old)

    def add(self, key: Hashable) -> None:
        if len(self._young) >= self._young_max:
            self._turn()
        self._young.add(key)

    def age(self, now: int) -> None:
        """Forget the old keys, if that is due."""
        if now >= self._turn_ms:
            self._turn_ms = now + REMEMBERED_MS
            self._turn()

    def _turn(self) -> None:
        self._old = self._young
        self._young = set()
