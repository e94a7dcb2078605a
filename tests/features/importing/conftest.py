"""Real daemons on loopback, and a way to run commands against them in this process."""

import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parents[2] / "daemon"))
sys.path.insert(0, str(Path(__file__).parents[2] / "cli"))
sys.path.insert(0, str(Path(__file__).parents[2] / "server"))

from process import Daemon
from running import Done, Run

from ringipam import Client
from ringipam.cli import main

ALONE = ("--docker-plugin", "none", "--docker-api", "none", "--watch", "none")
"""Leaves the container engines of this machine alone."""
OPTIONS = ("--listen", "127.0.0.1:0", "--iprange", "fd00:41::/48", *ALONE)


@pytest.fixture
def run(capsys: pytest.CaptureFixture[str]) -> Run:
    def run(*arguments: object) -> Done:
        return Done(main(list(map(str, arguments))), *capsys.readouterr())

    return run


@pytest.fixture(scope="session")
def empty_daemon(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    daemon = Daemon(tmp_path_factory.mktemp("empty"), options=OPTIONS)
    with daemon.start() as client:
        client.prime()
    yield daemon
    daemon.kill()


@pytest.fixture
def empty(empty_daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    """Commands use a daemon that all tests share, so they must change nothing."""
    monkeypatch.setenv("RINGIPAM_SOCKET", str(empty_daemon.socket))


@pytest.fixture
def launch(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., tuple[Daemon, Client]]]:
    """Starts a daemon. Commands use the latest one."""
    with ExitStack() as stack:

        def launch(*options: str, name: str = "h1", directory: str = "") -> tuple[Daemon, Client]:
            daemon = Daemon(tmp_path / (directory or name), options=(*OPTIONS, *options), name=name)
            client = stack.enter_context(daemon.start())
            stack.callback(daemon.kill)
            monkeypatch.setenv("RINGIPAM_SOCKET", str(daemon.socket))
            return daemon, client

        yield launch
