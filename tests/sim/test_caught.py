"""The table of what catches the mutants of tier A is complete, and what it names exists."""

from pathlib import Path

import pytest

from ringipam.features import FEATURES
from sim.__main__ import main
from sim.mutants import caught
from sim.mutants.caught import catchers, listed, of_tier_a

pytestmark = pytest.mark.long


ROOT = Path(__file__).parents[2]


def test_every_mutant_of_a_rule_of_tier_a_is_in_the_table() -> None:
    missing = [mutant.name for mutant in of_tier_a() if mutant.name not in catchers()]

    assert not missing, "add to sim/mutants/caught.toml the test that `python -m sim mutants --check NAME` prints"


def test_an_empty_entry_counts_as_missing_but_seed_0_does_not(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(caught, "listed", lambda: {"version-not-raised": 0, "promises-not-durable": ""})

    assert "promises-not-durable" not in catchers()
    assert catchers()["version-not-raised"].seed == 0


@pytest.mark.feature("virtual", "spares", "machines", "by_routes")
def test_the_table_names_no_mutant_that_is_gone() -> None:
    assert not listed().keys() - {mutant.name for mutant in of_tier_a()}


def test_the_named_tests_exist() -> None:
    for test in {catcher.test for catcher in catchers().values() if catcher.test}:
        file, _, name = test.partition("::")
        if not file.startswith("tests/features/") or file.split("/")[2] in FEATURES:
            assert f"def {name.partition('[')[0]}(" in (ROOT / file).read_text(), test


def test_the_command_prints_all_three_kinds(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["mutants", "--table"]) == 0

    table = capsys.readouterr().out
    assert all(kind in table for kind in ("| strict seed ", "| exploration `", "| `tests/core/"))


def test_the_command_fails_if_a_named_test_does_not_catch_its_mutant(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    harmless = "tests/sim/test_caught.py::test_the_named_tests_exist"
    monkeypatch.setattr(caught, "listed", lambda: {"version-not-raised": 7, "promises-not-durable": harmless})

    assert main(["mutants", "--named", "version-not-raised", "promises-not-durable", "--jobs", "1"]) == 1
    assert "1 of 2 mutants caught" in capsys.readouterr().out
