"""What the simulator has for each feature, in a folder of its name. Nothing outside imports such a folder by name.

A folder has those of these files that it needs:

* `daemon.py`: the simulated daemon and kernel, and runs of the feature alone. `add_parser` gives them a command.
  `STRICT` adds its users to strict runs, with a command, too (`campaign.py`).
* `mixed.py`: `FEATURE`, its part in runs with all features (`feature.py`).
* `deleting.py`: `Deleter`, which makes and deletes documents in runs with `--forgetting`.
* `mutants.py`: `MUTANTS`, which seeds or exploration catch, and `TESTED`, which unit tests catch.
* `explore.py`: `EXPLORATIONS`, small worlds with a search of their own, by name.
"""

from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Literal

from ringipam.features import FEATURES
from sim.explore.search import Result
from sim.features.feature import Feature


def modules(kind: Literal["daemon", "mixed", "deleting", "mutants", "explore"]) -> list[ModuleType]:
    """Import the file of this kind for each feature of the product that has one."""
    names = (name for name in FEATURES if (Path(__file__).parent / name / f"{kind}.py").exists())
    return [import_module(f"{__name__}.{name}.{kind}") for name in names]


def mixed() -> list[Feature]:
    """The features that take part in runs with `--features`."""
    return [module.FEATURE for module in modules("mixed")]


def explorations() -> dict[str, Callable[..., Result]]:
    """Each takes the arguments of `sim.explore.search.explore` that follow the world."""
    return {name: search for module in modules("explore") for name, search in module.EXPLORATIONS.items()}
