"""The table of what catches each mutant of a numbered rule of tier A: a strict seed, an exploration or a test."""

import re
import tomllib
from pathlib import Path
from typing import NamedTuple, override

from sim.mutants import MUTANTS, TESTED, Mutant

ONLY_FOR_TIER_B = ("S13", "S34", "S35", "S36")
"""The rules about clones, conflicts and two rings."""


class Catcher(NamedTuple):
    """Exactly one field is set."""

    seed: int | None = None
    exploration: str = ""
    test: str = ""

    @override
    def __str__(self) -> str:
        if self.exploration:
            return f"exploration `{self.exploration}`"
        if self.seed is not None:
            return f"strict seed {self.seed}"
        return f"`{self.test}`"


def of_tier_a() -> list[Mutant]:
    """The mutants of the numbered rules of tier A, in the order of the rules."""
    every = (*MUTANTS.values(), *TESTED.values())
    found = [mutant for mutant in every if re.match(r"[SV]\d", mutant.rule) and mutant.rule not in ONLY_FOR_TIER_B]
    return sorted(found, key=lambda mutant: (mutant.rule[0], int(re.findall(r"\d+", mutant.rule)[0])))


def listed() -> dict[str, int | str]:
    """Mutant → its strict seed or its test. An explored mutant names its exploration itself."""
    return tomllib.loads(Path(__file__).with_suffix(".toml").read_text())


def catchers() -> dict[str, Catcher]:
    """Mutant → what catches it. Mutants for which nothing is named are missing."""
    named, table = listed(), {}
    for mutant in of_tier_a():
        if mutant.explored is not None:
            table[mutant.name] = Catcher(exploration=mutant.explored.world)
        elif (entry := named.get(mutant.name, "")) != "":
            table[mutant.name] = Catcher(seed=entry) if isinstance(entry, int) else Catcher(test=entry)
    return table
