"""The table of what catches each mutant of a numbered rule: a run, an exploration or a test."""

import re
import tomllib
from pathlib import Path
from typing import NamedTuple, override

from sim.mutants import MUTANTS, TESTED, Mutant, Shown

SHOWN = "shown"
"""The entry of a mutant that is caught by the run which it names itself (`Mutant.shown`)."""


class Catcher(NamedTuple):
    """Exactly one field is set."""

    seed: int | None = None
    exploration: str = ""
    test: str = ""
    run: Shown | None = None

    @override
    def __str__(self) -> str:
        if self.exploration:
            return f"exploration `{self.exploration}`"
        if self.seed is not None:
            return f"strict seed {self.seed}"
        if self.run is not None:
            return f"seed {self.run.seed}, with {self.run.hosts} hosts for {self.run.seconds} s"
        return f"`{self.test}`"


def of_numbered_rules() -> list[Mutant]:
    """The mutants of the numbered rules, in the order of the rules."""
    every = (*MUTANTS.values(), *TESTED.values())
    found = [mutant for mutant in every if re.match(r"[SV]\d", mutant.rule)]
    return sorted(found, key=lambda mutant: (mutant.rule[0], int(re.findall(r"\d+", mutant.rule)[0])))


def listed() -> dict[str, int | str]:
    """Mutant → its strict seed, its test or `SHOWN`. An explored mutant names its exploration itself."""
    return tomllib.loads(Path(__file__).with_suffix(".toml").read_text())


def catchers() -> dict[str, Catcher]:
    """Mutant → what catches it. Mutants for which nothing is named are missing."""
    named, table = listed(), {}
    for mutant in of_numbered_rules():
        entry = named.get(mutant.name, "")
        if mutant.explored is not None:
            table[mutant.name] = Catcher(exploration=mutant.explored.world)
        elif isinstance(entry, int):
            table[mutant.name] = Catcher(seed=entry)
        elif entry == SHOWN:
            table[mutant.name] = Catcher(run=mutant.shown)
        elif entry:
            table[mutant.name] = Catcher(test=entry)
    return table
