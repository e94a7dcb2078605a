"""The extent of a run: the standard set, a quick one, and a smoke test that only shows that everything runs."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Scale:
    name: str
    rounds: int
    turn_s: float
    """How long each contender runs in one turn."""
    settle_s: float
    """The pause before each turn, in which the previous contender finishes its writes. etcd collects them for 0.1 s."""
    starts: int
    """The number of rounds in rows that start a new process each time."""
    callers: tuple[int, ...]
    crowd: int
    """The number of callers, out of `callers`, in rows that compare only one caller with several."""
    sizes: tuple[int, ...]
    """Numbers of leases."""
    held: int
    """The number of leases in rows that do not vary it."""
    table_max: int
    """The largest number of leases for rivals that rewrite their whole table each time."""
    fragments: int
    """The number of leases with one free address between any two."""
    tokens: int
    steady_s: float


STANDARD = Scale(
    name="standard",
    rounds=15,
    turn_s=0.35,
    settle_s=0.15,
    starts=5,
    callers=(1, 8, 32, 128),
    crowd=32,
    sizes=(0, 1_000, 10_000, 100_000),
    held=1_000,
    table_max=10_000,
    fragments=60_000,
    tokens=100_000,
    steady_s=60.0,
)
QUICK = Scale(
    name="quick",
    rounds=3,
    turn_s=0.15,
    settle_s=0.15,
    starts=2,
    callers=(1, 32),
    crowd=32,
    sizes=(0, 100_000),
    held=1_000,
    table_max=1_000,
    fragments=10_000,
    tokens=10_000,
    steady_s=5.0,
)
SMOKE = Scale(
    name="smoke",
    rounds=1,
    turn_s=0.02,
    settle_s=0.0,
    starts=1,
    callers=(1, 4),
    crowd=4,
    sizes=(0, 50),
    held=10,
    table_max=50,
    fragments=2_000,
    tokens=50,
    steady_s=0.5,
)
