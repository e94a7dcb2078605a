"""A fixture that hides the processes of this machine from a reconciler in the process of the tests."""

from __future__ import annotations

from pathlib import Path

import pytest

from ringipam.runtimes import engine as engine_module


@pytest.fixture(autouse=True)
def processes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Replaces /proc, as the containers of other tests have the same addresses."""
    monkeypatch.setattr(engine_module, "PROC", tmp_path / "proc")
    return tmp_path / "proc"
