"""A fixture with a daemon for each test, which is always ended."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from process import Daemon


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[Daemon]:
    daemon = Daemon(tmp_path)
    yield daemon
    if daemon.process is not None and daemon.process.poll() is None:
        daemon.kill()
