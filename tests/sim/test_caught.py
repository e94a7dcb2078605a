"""The table of what catches the mutants of the numbered rules is complete, and true."""

import subprocess
import sys
from pathlib import Path

import pytest

from ringipam.features import FEATURES
from sim.__main__ import main
from sim.mutants import caught
from sim.mutants.caught import catchers, listed, of_numbered_rules

pytestmark = pytest.mark.long


ROOT = Path(__file__).parents[2]


def test_every_mutant_of_a_numbered_rule_is_in_the_table() -> None:
    missing = [mutant.name for mutant in of_numbered_rules() if mutant.name not in catchers()]

    assert not missing, "add to sim/mutants/caught.toml the test that `python -m sim mutants --check NAME` prints"


def test_an_empty_entry_counts_as_missing_but_seed_0_does_not(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(caught, "listed", lambda: {"version-not-raised": 0, "promises-not-durable": ""})

    assert "promises-not-durable" not in catchers()
    assert catchers()["version-not-raised"].seed == 0


@pytest.mark.feature("virtual", "spares", "machines", "by_routes")
def test_the_table_names_no_mutant_that_is_gone() -> None:
    assert not listed().keys() - {mutant.name for mutant in of_numbered_rules()}


@pytest.mark.slow
@pytest.mark.feature(*FEATURES)
def test_every_mutant_of_a_numbered_rule_is_caught() -> None:
    """The command spreads them over all cores. CONTRIBUTING.md says how to find a seed anew."""
    command = sys.executable, "-m", "sim", "mutants", "--named"

    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)

    assert [line for line in done.stdout.splitlines() if "NOT CAUGHT" in line] == []
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.endswith(f"{len(catchers())} of {len(catchers())} mutants caught\n")


def test_the_command_prints_each_kind(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["mutants", "--table"]) == 0

    table = capsys.readouterr().out
    assert all(kind in table for kind in ("| strict seed ", "| seed ", "| exploration `", "| `tests/core/"))


def check(table: dict[str, int | str]) -> subprocess.CompletedProcess[str]:
    """Run `--named` with another table. It needs a process of its own, as it runs pytest and forks."""
    program = f"""
from sim.__main__ import main
from sim.mutants import caught
caught.listed = lambda: {table!r}
raise SystemExit(main(["mutants", "--named", *caught.listed()]))
"""
    return subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=False)


def test_the_command_fails_if_a_named_test_does_not_catch_its_mutant() -> None:
    harmless = "tests/sim/test_caught.py::test_an_empty_entry_counts_as_missing_but_seed_0_does_not"

    done = check({"version-not-raised": 7, "promises-not-durable": harmless})

    assert done.returncode == 1
    assert "1 of 2 mutants caught" in done.stdout


@pytest.mark.parametrize("test", ["test_that_is_gone", "test_a_mutant_is_caught[version-not-raised]"])
def test_a_test_that_ci_does_not_run_on_the_sound_core_catches_nothing(test: str) -> None:
    done = check({"version-not-raised": f"tests/sim/test_mutants.py::{test}"})

    assert done.returncode == 2
    assert "CI does not run the test" in done.stderr
