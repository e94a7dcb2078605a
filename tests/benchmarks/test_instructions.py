"""A request takes no more instructions than docs/cost.json states."""

import json

import pytest

from benchmarks.cost import PLACES, PYTHON, STATED, by_package, count
from benchmarks.worker import ROOT

ADVICE = "see `python -m benchmarks.cost --functions '{}'`; if the change is deliberate, run that module with --save"


@pytest.mark.parametrize("place", PLACES)
def test_requests_take_the_stated_instructions(place: str) -> None:
    """For a Python without stated figures, a second count must give the same ones."""
    counted = count(place, ROOT)
    stated = json.loads(STATED.read_text()).get(PYTHON)

    assert counted.keys() >= {"allocate", "release", "claim", "lookup"}
    if stated is None:
        assert counted == count(place, ROOT)
        return
    for verb, functions in counted.items():
        name, found = f"{place}, {verb}", by_package(functions)
        assert 0.8 * stated[name]["own"] <= found["own"] <= 1.05 * stated[name]["own"], ADVICE.format(name)
        # The total depends on the versions of the libraries.
        assert found["total"] <= 1.3 * stated[name]["total"], ADVICE.format(name)
