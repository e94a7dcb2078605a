"""Fixtures for a reconciler in the process of the tests."""

from pathlib import Path

import pytest

from ringipam.runtimes import engine as engine_module
from ringipam.runtimes.docker import reconciler as reconciler_module


@pytest.fixture(autouse=True)
def processes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Replaces /proc, as the containers of other tests have the same addresses."""
    monkeypatch.setattr(engine_module, "PROC", tmp_path / "proc")
    return tmp_path / "proc"


@pytest.fixture
def no_grace(monkeypatch: pytest.MonkeyPatch) -> None:
    """Release at once what Docker does not know."""
    monkeypatch.setattr(reconciler_module, "GRACE_S", -1.0)
