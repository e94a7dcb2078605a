"""The campaign `sim prefixes`. sim/mutants/caught.toml names these seeds for the mutants of the foreign prefixes."""

import json

import pytest

from sim.__main__ import main
from sim.features.routes.daemon import run
from sim.features.routes.oracle import CHECKS
from sim.features.routes.truth import EXEMPTIONS

pytestmark = [pytest.mark.long, pytest.mark.feature("routes", "virtual")]


@pytest.mark.parametrize("seed", range(40))
def test_a_seed_passes(seed: int) -> None:
    result = run(seed)

    assert result.violation is None, result.details


def test_the_command_counts_checks_and_exemptions(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["prefixes", "--seeds", "1..2", "--jobs", "1", "--json"]) == 0

    marks = json.loads(capsys.readouterr().out)["marks"]
    assert list(marks) == [*CHECKS, *EXEMPTIONS]
    assert all(marks[check] for check in CHECKS)
