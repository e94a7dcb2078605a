"""A daemon next to a real Docker and a real Podman: addresses are released when their containers end."""

import os
import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from watched_engines import Docker, Podman, RealEngine

from ringipam import Client

sys.path.insert(0, str(Path(__file__).parent.parent / "daemon"))

from daemons import until
from process import Daemon

STRANGER = "5" * 64
"""The id of a container that this engine does not know."""

pytestmark = [pytest.mark.root, pytest.mark.slow]


@pytest.fixture(params=[Docker, Podman])
def engine(request: pytest.FixtureRequest) -> Iterator[RealEngine]:
    kind: type[RealEngine] = request.param
    if os.geteuid() != 0 or not all(map(shutil.which, (*kind.needs, "busybox"))):
        pytest.skip(f"needs root and {', '.join(kind.needs)} and busybox")
    with tempfile.TemporaryDirectory(prefix="rw-", ignore_cleanup_errors=True) as directory:  # short, for sockets
        engine = kind(Path(directory))
        try:
            engine.start()
            engine.load()
            yield engine
        finally:
            engine.end()


@pytest.fixture
def daemon(engine: RealEngine, tmp_path: Path) -> Iterator[Daemon]:
    options = "--listen", "127.0.0.1:0", "--watch", str(engine.socket)
    daemon = Daemon(tmp_path / "h1", iprange="10.213.0.0/16", options=options)  # it sees containers of other tests
    yield daemon
    if daemon.process is not None and daemon.process.poll() is None:
        daemon.kill()


def holders(client: Client) -> set[str]:
    return {lease.id for lease in client.leases()}


def seen_by(daemon: Daemon) -> str:
    return "".join(file.read_text() for file in daemon.data.glob("watched.json"))


def running(engine: RealEngine, client: Client, *options: str) -> str:
    container = engine.create(options=options)
    client.allocate(container)
    engine("start", container)
    return container


@pytest.mark.long
def test_addresses_end_with_their_containers(engine: RealEngine, daemon: Daemon) -> None:
    with daemon.start() as client:
        until("the engine is watched", lambda: "watching the containers" in daemon.log, 60)
        client.allocate(STRANGER)
        created = engine.create()
        client.allocate(created)
        stopped, restarted, removed = (running(engine, client) for _ in range(3))

        engine("stop", "-t", "0", stopped)
        engine("restart", "-t", "0", restarted)
        engine("rm", "-f", removed)
        until("what was removed has no address", lambda: removed not in holders(client), 60)
        at_once = holders(client)
        until("what was stopped for the grace has none either", lambda: stopped not in holders(client), 60)
        later = holders(client)

    assert at_once == {STRANGER, created, stopped, restarted}
    assert later == {STRANGER, created, restarted}
    assert "Traceback" not in daemon.log


@pytest.mark.long
def test_what_happens_while_the_daemon_is_down_is_not_missed(engine: RealEngine, daemon: Daemon) -> None:
    with daemon.start() as client:
        until("the engine is watched", lambda: "watching the containers" in daemon.log, 60)
        client.allocate(STRANGER)
        stays, goes = running(engine, client), running(engine, client)
        until("both were seen", lambda: goes in seen_by(daemon), 60)
        daemon.kill()

    engine("rm", "-f", goes)

    with daemon.start() as client:
        until("what went meanwhile has no address", lambda: goes not in holders(client), 60)
        assert holders(client) == {STRANGER, stays}


@pytest.mark.long
def test_what_happens_while_the_engine_is_down_is_not_missed(engine: RealEngine, daemon: Daemon) -> None:
    with daemon.start() as client:
        until("the engine is watched", lambda: "watching the containers" in daemon.log, 60)
        client.allocate(STRANGER)
        options = () if isinstance(engine, Podman) else ("--restart", "always")
        stays, goes = running(engine, client, *options), running(engine, client)
        until("both were seen", lambda: goes in seen_by(daemon), 60)

        engine.kill()
        until("the daemon has noticed", lambda: "are not watched" in daemon.log, 60)
        assert holders(client) == {STRANGER, stays, goes}
        if isinstance(engine, Podman):
            engine("rm", "-f", goes)  # Podman's commands need no service
        engine.start()

        until("what went meanwhile has no address", lambda: goes not in holders(client), 60)
        assert holders(client) == {STRANGER, stays}


@pytest.mark.long
@pytest.mark.parametrize("engine", [Docker], indirect=True)
def test_a_claim_outlasts_a_start_of_docker_without_its_data(engine: Docker, daemon: Daemon) -> None:
    with daemon.start() as client:
        until("the engine is watched", lambda: "watching the containers" in daemon.log, 60)
        container = engine.create()
        client.claim(container, "10.213.9.9/16")
        until("it was seen", lambda: container in seen_by(daemon), 60)

        engine.restart_with_other_data()
        until("the empty list was read", lambda: daemon.log.count("watching the containers") == 2, 60)
        assert holders(client) == {container}

        daemon.kill()
    engine.restart_with_other_data()
    engine("rm", container)
    with daemon.start() as client:
        until("the claim ends with the container", lambda: not holders(client), 60)


# Podman restarts a container at once, so there is no pause that could be mistaken for its end.
@pytest.mark.long
@pytest.mark.parametrize("engine", [Docker], indirect=True)
def test_a_restart_policy_keeps_the_address_however_often_it_starts_the_container(
    engine: RealEngine, daemon: Daemon
) -> None:
    with daemon.start() as client:
        until("the engine is watched", lambda: "watching the containers" in daemon.log, 60)
        failing = engine.create("false", options=("--restart", "always"))
        client.allocate(failing)
        witness = running(engine, client)

        engine("start", failing)
        # The tenth pause takes 51 s, which is longer than the grace period.
        until("it has failed often", lambda: int(engine("inspect", "-f", "{{.RestartCount}}", failing)) >= 8, 60)
        engine("stop", "-t", "0", witness)
        until("a whole grace has passed", lambda: witness not in holders(client), 60)

        assert holders(client) == {failing}
