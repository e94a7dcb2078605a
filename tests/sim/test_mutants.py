"""Every mutant is caught within a few seeds, and afterwards the core is as before."""

import json
import os
import re
import subprocess
import sys
from contextlib import suppress
from dataclasses import replace
from importlib import import_module
from itertools import chain
from pathlib import Path
from pkgutil import iter_modules

import pytest

from ringipam.core.ownership.donor import Donor
from ringipam.core.rng import Rng
from ringipam.errors import RequestError
from sim.__main__ import main
from sim.assembly import World
from sim.checkers.standard import all_checkers
from sim.commands.mutants import SEEDS, hunt, plan_of, shown
from sim.mutants import MUTANTS, TESTED, Edit, Mutant, Shown, applied, known, rooms
from sim.mutation import edited
from sim.runs.run import Plan, Run, run

CALM = Plan(4, hosts=3, seconds=6, faults="none")


@pytest.mark.beyond_ci
@pytest.mark.slow
@pytest.mark.parametrize(
    "mutant",
    # Runs with all features take several seconds each: `python -m sim mutants` hunts for these.
    [mutant for mutant in MUTANTS.values() if mutant.explored is None and not mutant.features],
    ids=lambda mutant: mutant.name,
)
def test_a_mutant_is_caught(mutant: Mutant) -> None:
    # A change to the order of events can lose the known seed. The others tell that from a checker that has gone blind.
    found = hunt(mutant, chain([shown(mutant)], (plan_of(mutant, seed) for seed in range(40))))

    assert found.caught_by in mutant.caught_by


def test_every_edit_fits_the_source() -> None:
    """Unit tests catch the mutants in `TESTED`, but only when somebody runs `sim mutants --check`."""
    for name in (*TESTED, *MUTANTS):
        with applied(name):
            pass


def test_a_function_with_type_parameters_can_be_edited() -> None:
    with edited([Edit(Rng.pick, "return ", "return 'edited' if choices else ")]):
        assert Rng(1).pick(["own"]) == "edited"

    assert Rng(1).pick(["own"]) == "own"


@pytest.mark.parametrize("new", ["if stale:", "if any(stale for _ in range(number)):"])
def test_an_edit_that_uses_an_undefined_name_is_refused(new: str) -> None:
    with (
        pytest.raises(ValueError, match="uses stale, which is not defined"),
        edited([Edit(Donor.give, "if number:", new)]),
    ):
        pass


def test_a_mutant_is_filed_by_the_room_that_it_changes() -> None:
    for file in iter_modules(rooms.__path__):
        module = import_module(f"{rooms.__name__}.{file.name}")
        for mutant in (*getattr(module, "MUTANTS", ()), *getattr(module, "TESTED", ())):
            assert known(mutant.name) is mutant
            assert file.name in {room_of(edit) for edit in mutant.edits}, mutant.name


def room_of(edit: Edit) -> str:
    path = getattr(edit.of, "fget", edit.of).__module__
    found = re.match(r"ringipam\.(?:core\.(\w+)\.|model\.(plan)$)", path)
    return found[1] or found[2] if found else "core"


def test_there_are_enough_of_them_and_each_is_another() -> None:
    edits = [frozenset((str(edit.of), edit.old, edit.new) for edit in mutant.edits) for mutant in MUTANTS.values()]

    assert len(MUTANTS) >= 40
    assert sum("weave #" in mutant.rule for mutant in MUTANTS.values()) >= 10
    assert len(set(edits)) == len(edits)
    assert len({mutant.does for mutant in MUTANTS.values()}) == len(MUTANTS)
    assert all(edit.old != edit.new for mutant in MUTANTS.values() for edit in mutant.edits)


@pytest.mark.feature("virtual")
def test_each_rule_about_who_has_an_address_has_a_mutant_for_runs_with_all_features() -> None:
    """Earlier rules are left out, and so are S42 and S44, as no engine and no interface of a tunnel is simulated.

    S47 to S50 have runs of their own (`sim guests`, `--forgetting`, `sim networks`). The known seed must be among those
    that `python -m sim mutants` tries.
    """
    page = (Path(__file__).parents[2] / "docs/safety.md").read_text()
    numbers = map(int, re.findall(r"^\| S(\d+) \|", page, re.MULTILINE))
    rules = {"V6", *(f"S{number}" for number in numbers if number >= 32 and number not in (42, 44, *range(47, 51)))}

    assert len(rules) > 10
    assert rules <= {mutant.rule for mutant in MUTANTS.values() if mutant.features and mutant.shown.seed in SEEDS}


PLANTED_BY_HAND = {
    *("FencedIssuesNothing", "LostMemoryIsNoticed", "DoubtfulIsListed"),
    *("PromisesAreKept", "EpochsAndStandingsGoOn"),
    *("LastingLeasesLast", "PoolsAreRespected", "OnlyDeletedIsForgotten"),
    *("ClaimsAreCopiedFirst", "EnginesKeepTheirBlocks", "LeaversKeepClaims"),
}
"""No mutant is for these checkers. The bugs that they must catch are in test_checkers.py."""


OTHERS = {
    "DhcpServers",
    "RisesFromEveryRecord",
    "EachAddressHasOneUser",
    "NobodyGetsTheAddressOfADevice",
    "RecoverySparesTheLiving",
    "RecoveryKeepsWhatWasTold",
    "RemovedCoordinatorChangesNoLease",
    "RenamedPoolStaysClosed",
    "RunningHardwareKeepsItsAddress",
    "UnheardRemovalIsInDoubt",
    "UnheardTakeoverIsWithheld",
}
"""Checkers that only some runs have."""


def test_each_expects_checkers_that_exist_and_each_checker_has_a_mutant() -> None:
    checkers = {type(checker).__name__ for checker in all_checkers(World(hosts=0))} | OTHERS
    expected = {name for mutant in MUTANTS.values() for name in mutant.caught_by}

    assert expected - {"exception", "explore"} == checkers - PLANTED_BY_HAND


def test_afterwards_the_core_is_what_it_was() -> None:
    before = run(CALM).digest

    for name in MUTANTS:
        with applied(name):
            pass
    run(shown(MUTANTS["donor-keeps-what-it-grants"]))

    assert run(CALM).digest == before


def test_an_exception_leaves_the_core_as_it_was_too() -> None:
    own = Donor.give.__code__

    with suppress(KeyError), applied("donor-keeps-what-it-grants"):
        broken = Donor.give.__code__
        raise KeyError

    assert broken is not own
    assert Donor.give.__code__ is own


def test_an_edit_that_fits_the_core_no_more_says_so_and_changes_nothing() -> None:
    own = Donor.give.__code__
    fits = Edit(Donor.give, "if number:", "if not number:")

    with (
        pytest.raises(ValueError, match=r"does not stand once in Donor\.asked"),
        edited([fits, Edit(Donor.asked, "!", "?")]),
    ):
        pass

    assert Donor.give.__code__ is own


def test_a_plan_with_a_mutant_that_there_is_not_is_refused() -> None:
    with pytest.raises(RequestError, match="there is no mutant 'sound'"):
        Run(replace(CALM, mutant="sound"))


def test_fingerprints_of_one_bit_do_no_harm_while_they_are_salted() -> None:
    """This proves that the mutant `fingerprints-unsalted` is caught because of the missing salt."""
    mutant = MUTANTS["fingerprints-unsalted"]

    with edited(mutant.edits[:1]):
        assert run(replace(shown(mutant), mutant="")).violation is None


def test_the_command_says_who_was_caught_by_whom(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["mutants", "donor-keeps-what-it-grants", "--quick", "--jobs", "1", "--json"]) == 0

    found = json.loads(capsys.readouterr().out)
    assert (found["name"], found["caught_by"]) == ("donor-keeps-what-it-grants", "NoAddressPossessedTwice")
    assert found["events"] > 0


def test_the_command_fails_if_a_mutant_survives(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    mutant = MUTANTS["donor-keeps-what-it-grants"]
    harmless = replace(
        mutant,
        edits=(Edit(Donor.give, "if number:", "if number > 0:"),),
        shown=Shown(1, seconds=4, hosts=2, faults="none"),
        standard=False,
    )
    monkeypatch.setitem(MUTANTS, mutant.name, harmless)

    assert main(["mutants", mutant.name, "--seeds", "1..2", "--jobs", "1"]) == 1

    assert "NOT CAUGHT in 2 seeds" in capsys.readouterr().out


@pytest.mark.long
def test_the_command_explores_for_mutants_that_seeds_seldom_show(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["mutants", "gone-before-the-heirs-have-it", "--jobs", "1"]) == 0

    assert "found by exploration" in capsys.readouterr().out


BUSY = """
import time, pytest

@pytest.mark.parametrize("number", range({count}))
def test_busy(number):
    end = time.process_time() + {seconds}
    while time.process_time() < end:
        pass
"""
CHECKS = """
import sim.mutants.tested as module
module.CPU_SECONDS_MAX = 1
print(dict(module.tested(["donor-keeps-what-it-grants"], ["test_busy.py", "-p", "no:schemathesis"], 1)))
"""


@pytest.mark.beyond_ci
@pytest.mark.parametrize(("count", "seconds", "caught"), [(5, 0.25, False), (1, 1.25, True)])
def test_a_mutant_is_caught_by_one_test_that_does_not_end_and_not_by_many_that_do(
    tmp_path: Path, count: int, seconds: float, caught: bool
) -> None:
    (tmp_path / "test_busy.py").write_text(BUSY.format(count=count, seconds=seconds))
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[2])}

    done = subprocess.run(
        [sys.executable, "-c", CHECKS], cwd=tmp_path, env=environment, capture_output=True, check=True
    )

    assert (b"test_busy" in done.stdout) is caught


def test_the_command_refuses_names_of_no_mutant(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["mutants", "sound"]) == 2
    assert "sound" in capsys.readouterr().err
