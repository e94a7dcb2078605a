"""A short run of every fuzzing target: its seeds, all inputs found by campaigns, and a fixed number of variants."""

import random
from collections.abc import Iterable
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest
from effort import times

TARGETS = {
    "codec": times(1_000, 4_000),
    "peer": times(150, 250),
    "http": times(150, 250),
    "cni": times(150, 250),
    "config": times(300, 800),
}
"""The number of variants for each target. `make fuzz` tries many more."""
FOUND = Path(__file__).parent / "found"


def check_all(target: Any, inputs: Iterable[bytes]) -> None:
    for data in inputs:
        try:
            target.check(data)
        except BaseException as error:
            error.add_note(f"the input: {data!r}")
            raise


@pytest.mark.beyond_ci
@pytest.mark.parametrize("name", TARGETS)
def test_a_target_passes_its_seeds_and_variants(name: str) -> None:
    target = import_module(f"{name}_target")
    seeds = list(target.seeds())

    check_all(target, seeds)
    check_all(target, (target.mutate(random.Random(seed).choice(seeds), seed) for seed in range(TARGETS[name])))


@pytest.mark.parametrize("path", sorted(FOUND.glob("*/*")), ids=lambda path: f"{path.parent.name}-{path.name}")
def test_inputs_found_by_campaigns_pass(path: Path) -> None:
    check_all(import_module(f"{path.parent.name}_target"), [path.read_bytes()])
