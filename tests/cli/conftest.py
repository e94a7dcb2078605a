"""Fixtures to run commands against a fake daemon, which keeps its leases in memory (tests/server/asking.py), or
against simulated hosts."""

import sys
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parent.parent / "server"))

from asking import FakeNode, daemon_at
from running import Done, Run
from simulated_lab import Simulate, SimulatedLab

from ringipam.cli import main


@pytest.fixture
def run(capsys: pytest.CaptureFixture[str]) -> Run:
    """Runs a command in this process, and returns its exit status and output."""

    def run(*arguments: str) -> Done:
        status = main(arguments)
        out, err = capsys.readouterr()
        return Done(status, out, err)

    return run


@pytest.fixture
def book(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeNode]:
    """The state of the fake daemon that the commands use."""
    monkeypatch.setenv("RINGIPAM_SOCKET", str(tmp_path / "s"))
    with daemon_at(tmp_path / "s") as served:
        yield served


@pytest.fixture
def simulate(tmp_path: Path) -> Iterator[Simulate]:
    """Makes a lab of simulated hosts, from their number and their ranges."""
    with ExitStack() as stack:
        yield partial(SimulatedLab, stack, tmp_path)
