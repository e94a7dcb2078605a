"""A seed gives the same run in every process, with every hash seed, alone and in a campaign."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from sim.__main__ import main
from sim.runs.run import Plan, run

pytestmark = pytest.mark.long


ROOT = Path(__file__).parents[2]
SEEDS = (4, 12, 31)


def digest_in_a_process(seed: int, hash_seed: str) -> str:
    done = subprocess.run(
        [sys.executable, "-m", "sim", "run", "--seed", str(seed), "--seconds", "20"],
        cwd=ROOT,
        env={**os.environ, "PYTHONHASHSEED": hash_seed},
        capture_output=True,
        text=True,
        check=True,
    )
    return done.stdout.splitlines()[-1]


@pytest.mark.parametrize("seed", SEEDS)
def test_a_seed_gives_the_same_digest_in_every_process_whatever_its_hash_seed(seed: int) -> None:
    digests = {digest_in_a_process(seed, hash_seed) for hash_seed in ("0", "1", "4711")}

    assert digests == {f"digest: {run(Plan(seed, seconds=20, copies=2)).digest}"}


@pytest.mark.beyond_ci
def test_a_seed_gives_the_same_digest_inside_a_campaign(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    log = tmp_path / "log"

    assert main(["campaign", "--seeds", "3..5", "--jobs", "2", "--seconds", "20", "--log", str(log)]) == 0

    lines = [json.loads(line) for line in log.read_text().splitlines()[1:]]
    assert {line["seed"]: line["digest"] for line in lines} == {
        seed: run(Plan(seed, seconds=20, copies=2)).digest for seed in (3, 4, 5)
    }


def test_different_seeds_are_different_runs() -> None:
    assert len({run(Plan(seed, seconds=10)).digest for seed in range(5)}) == 5
