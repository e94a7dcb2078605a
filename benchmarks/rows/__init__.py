"""The rows of the benchmark. The contenders of a row are measured in turns."""

from collections.abc import Callable
from dataclasses import dataclass

from benchmarks.contender import Contender
from benchmarks.scale import Scale
from benchmarks.setting import Setting


@dataclass(frozen=True, slots=True)
class Row:
    name: str
    title: str
    contenders: Callable[[Setting], list[Contender]]
    rounds: Callable[[Scale], int] = lambda scale: scale.rounds
    turn_s: Callable[[Scale], float] = lambda scale: scale.turn_s
    short: bool = True
    """Whether turns are short. Then each contender has a warm-up turn, and each turn follows some plain syncs."""
