"""The circle of peer ids, on which each host follows one other host."""

from collections.abc import Iterable
from heapq import nsmallest


def following(me: str, peers: Iterable[str], count: int) -> list[str]:
    """Return the first peers after `me`. The least id follows the greatest."""
    return nsmallest(count, peers, key=lambda peer: (peer < me, peer))


def next_after(me: str, peers: Iterable[str]) -> str:
    """Return "" if there are no peers."""
    return next(iter(following(me, peers, 1)), "")
