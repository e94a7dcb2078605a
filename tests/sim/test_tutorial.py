"""The examples of docs/simulate.md run, and the sample files answer as their comments say."""

import os
import re
import shutil
import subprocess
import sys
import tomllib
from functools import cache
from pathlib import Path

import pytest

from sim.play.answer import in_words
from sim.play.outcome import Outcome
from sim.play.player import Player, play
from sim.play.reading import load

pytestmark = pytest.mark.long


DOCS = Path(__file__).parents[2] / "docs"
SAMPLES = DOCS / "examples/simulator"
BLOCKS = dict(re.findall(r"^```(\w+)\n(.*?)^```", (DOCS / "simulate.md").read_text(), re.MULTILINE | re.DOTALL))


@cache
def played(path: Path) -> Outcome:
    outcome = Player(load(path), 1).play()
    assert outcome.violation is None
    return outcome


def without_figures(text: str) -> list[str]:
    """Each change of the protocol moves the figures a little."""
    return re.sub(r"(\d[\d.]*(ms|s|m)?)+", "N", text).split()


def test_the_file_of_the_tutorial_gives_the_answer_that_it_shows() -> None:
    sample = SAMPLES / "rack-alone.toml"

    assert tomllib.loads(BLOCKS["toml"]) == tomllib.loads(sample.read_text())
    assert without_figures(BLOCKS["console"].partition("\n")[2]) == without_figures(in_words(play(load(sample), 1)))


@pytest.mark.feature("networks")
def test_the_tests_of_the_page_and_of_the_platform_pass(tmp_path: Path) -> None:
    shutil.copy(DOCS / "examples/sandbox_platform.py", tmp_path)
    shutil.copy(DOCS / "examples/test_sandbox_platform.py", tmp_path)
    (tmp_path / "test_of_the_page.py").write_text(BLOCKS["python"])
    command = [sys.executable, "-m", "pytest", "-q", "--basetemp=temporary"]
    without_plugins = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    done = subprocess.run(command, cwd=tmp_path, env=without_plugins, capture_output=True, text=True, check=False)

    assert done.stdout.splitlines()[-1].startswith("3 passed in "), done.stdout


def test_a_rack_lasts_for_about_three_minutes() -> None:
    outcome = played(SAMPLES / "rack-alone.toml")

    assert set(outcome.ran_dry_ms) == {"rack2-1", "rack2-2"}
    assert round(min(outcome.ran_dry_ms.values()) / 60_000) == 1 + 3
    assert [side.refused > 0 for phase in outcome.phases for side in phase.sides] == [False, False, True, False]


def test_the_range_is_large_enough_and_half_of_it_is_not(tmp_path: Path) -> None:
    sample, half = SAMPLES / "range-size.toml", tmp_path / "half.toml"
    half.write_text(sample.read_text().replace('/24"', '/25"'))

    assert (played(sample).unmet, played(half).unmet) == ([], ["refused"])
    assert played(half).phases[0].sides[0].refused == 0


@pytest.mark.beyond_ci
def test_a_zone_runs_dry_during_its_rush_as_the_page_says() -> None:
    outcome = played(SAMPLES / "zone-outage.toml")

    others, zone = outcome.reserves
    assert (others.side, others.lacked, zone.side) == ("a, b", 0, "c")
    assert zone.lasted_ms is not None
    assert 40 < zone.lasted_ms / 60_000 < 80
    assert zone.free_at_start + zone.lacked == pytest.approx(3 * (60 + 2 * 40) - 30, abs=10)
    assert (others.forecast, others.would_peak_at) == ("never runs dry", pytest.approx(6 * 60, abs=6))


def test_a_rolling_reboot_disturbs_no_other_host() -> None:
    outcome = played(SAMPLES / "rolling-reboot.toml")

    assert outcome.served > 400
    assert outcome.unmet == []
    assert [healing.took_ms is not None for healing in outcome.healings] == [True] * 4
