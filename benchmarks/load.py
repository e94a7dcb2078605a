"""Chooses the next request of the callers. All APIs get the same requests."""

import random
from collections import deque
from typing import NamedTuple

ID_LENGTH = 64
"""The length of a container id."""
CHURN_HELD = 200
"""The average number of running containers while some start and some stop."""


class Step(NamedTuple):
    """One request. `address`, with its prefix length, is set only for a claim."""

    verb: str
    id: str
    address: str = ""


def filled_id(number: int) -> str:
    """Return the holder of a lease in a directory created by benchmarks.filling."""
    return f"filled-{number:08}-".ljust(ID_LENGTH, "0")


class Load:
    """A sequence of requests with their own ids, which keeps track of the resulting leases.

    `filled` is the number of earlier leases, which can be looked up. Claims use addresses from `last` downwards.
    """

    def __init__(self, prefix: str, filled: int = 0, last: int = 0, prefix_len: int = 32, family: int = 4) -> None:
        self._prefix = prefix
        self._filled = filled
        self._last = last
        self._prefix_len = prefix_len
        self._family = family
        self._numbers = 0
        self._held: deque[str] = deque()
        self._random = random.Random(1)

    def next(self, verb: str) -> Step | None:
        """Return the next request, or None if there is nothing left to release."""
        if verb == "churn":
            verb = "allocate" if self._random.randrange(2 * CHURN_HELD) >= len(self._held) else "release"
        match verb:
            case "release":
                return Step("release", self._held.popleft()) if self._held else None
            case "lookup":
                return Step("lookup", filled_id(self._random.randrange(max(1, self._filled))))
            case "claim":
                return Step("claim", self._new(), self._address())
            case _:
                return Step("allocate", self._new())

    def done(self, step: Step) -> None:
        """Record that a request has succeeded."""
        if step.verb in ("allocate", "claim"):
            self._held.append(step.id)

    def _new(self) -> str:
        self._numbers += 1
        return f"{self._prefix}-{self._numbers:08}-".ljust(ID_LENGTH, "0")

    def _address(self) -> str:
        self._last -= 1
        packed = self._last.to_bytes(16, "big")[-4 if self._family == 4 else 0 :]
        return f"{written(packed)}/{self._prefix_len}"


def written(packed: bytes) -> str:
    """Format an address as text, without the cost of the standard library's objects."""
    if len(packed) == 4:
        return ".".join(map(str, packed))
    return ":".join(f"{packed[at]:x}{packed[at + 1]:02x}" for at in range(0, 16, 2))
