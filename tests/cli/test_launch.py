"""`ringipam launch` as a process: its output, how it ends, and its errors."""

import json
import os
import signal
import socket
import stat
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from running import Run

from ringipam import Client, Config, DaemonUnreachableError, RingIpamError
from ringipam.cli.launch import likely_slips
from ringipam.model.config_file import load_config
from ringipam.version import __version__

pytestmark = pytest.mark.long


RINGIPAM = (sys.executable, "-m", "ringipam")
Launch = Callable[..., subprocess.Popen[str]]


@pytest.fixture
def launch(tmp_path: Path) -> Iterator[Launch]:
    """Starts a daemon with its data below `tmp_path`. Its output goes to pipes."""
    started: list[subprocess.Popen[str]] = []

    def launch(
        *options: str, env: dict[str, str] | None = None, data: str = "data", stderr: Any = subprocess.PIPE
    ) -> subprocess.Popen[str]:
        where = ("--data-dir", str(tmp_path / data), "--socket", str(tmp_path / "s"), "--listen", "127.0.0.1:0")
        command = [*RINGIPAM, "launch", "--name", "h1", *where, *options]
        started.append(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=stderr, text=True, env=env))
        return started[-1]

    yield launch
    for process in started:
        if process.poll() is None:
            process.kill()
        process.communicate()


def next_line(process: subprocess.Popen[str]) -> str:
    """Read a line of the daemon's output. When it is ready it prints its identity, and then how other hosts can
    join."""
    assert process.stdout is not None
    return process.stdout.readline()


def test_from_launch_over_allocate_lookup_and_release_to_sigterm(launch: Launch, run: Run, tmp_path: Path) -> None:
    path = tmp_path / "s"
    process = launch("--iprange", "10.32.0.0/12")
    greeting, invitation = next_line(process), next_line(process)

    assert greeting.startswith("h1.")
    for part in (f"ringipam {__version__},", "10.32.0.0/12", str(path), "listening on 127.0.0.1:"):
        assert part in greeting
    assert "--password-file" in invitation
    assert run("allocate", "c1", "--socket", str(path)).out == "10.32.0.1/12\n"
    assert run("lookup", "c1", "--socket", str(path)).out == "10.32.0.1/12\n"
    assert run("release", "c1", "--socket", str(path)).status == 0
    assert run("lookup", "c1", "--socket", str(path)).status == 1

    process.send_signal(signal.SIGTERM)
    _, err = process.communicate(timeout=10)
    assert process.returncode == 0
    assert "INFO stopping: SIGTERM" in err
    assert "Traceback" not in err
    assert not path.exists()


def test_the_settings_may_stand_in_a_file_and_the_command_line_comes_first(launch: Launch, tmp_path: Path) -> None:
    file = tmp_path / "ringipam.toml"
    file.write_text('iprange = "10.32.0.0/12"\nsubnet = "10.32.4.0/24"\nname = "from-file"\n')

    process = launch("--config", str(file))

    assert next_line(process).startswith("h1.")
    with Client(tmp_path / "s") as client:
        assert client.allocate("c1").interface == "10.32.4.1/24"
    process.send_signal(signal.SIGINT)
    assert process.wait(timeout=10) == 0


class Manager:
    """The service manager's end of the notification socket."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.bind(str(path))
        self._socket.settimeout(20)

    def hears(self) -> dict[str, str]:
        """Return the next notification."""
        return dict(line.split("=", 1) for line in self._socket.recv(4096).decode().split("\n"))

    def hears_of(self, name: str) -> dict[str, str]:
        """Return the next notification that contains `name`."""
        while name not in (said := self.hears()):
            pass
        return said

    def close(self) -> None:
        self._socket.close()


@pytest.fixture
def manager(tmp_path: Path) -> Iterator[Manager]:
    with closing(Manager(tmp_path / "notify")) as manager:
        yield manager


def test_the_service_manager_is_told_when_it_is_ready_and_when_it_stops(
    launch: Launch, manager: Manager, tmp_path: Path
) -> None:
    process = launch("--iprange", "10.32.0.0/12", env={"NOTIFY_SOCKET": str(manager.path)})

    ready = manager.hears()
    assert ready["READY"] == "1"
    assert ready["STATUS"].startswith("ready: 0 leases")
    with Client(tmp_path / "s") as client:
        client.status()
    process.terminate()
    assert manager.hears()["STOPPING"] == "1"
    assert process.wait(timeout=10) == 0


def test_the_watchdog_is_told_that_it_works_and_how_it_is(launch: Launch, manager: Manager, tmp_path: Path) -> None:
    watched = {"NOTIFY_SOCKET": str(manager.path), "WATCHDOG_USEC": "200000"}
    launch("--iprange", "10.32.0.0/12", env=watched)

    assert "WATCHDOG" not in manager.hears(), "it has yet to be ready"
    assert manager.hears_of("WATCHDOG")["WATCHDOG"] == "1"
    with Client(tmp_path / "s") as client:
        client.allocate("c1")
    while " 1 lease," not in manager.hears_of("WATCHDOG")["STATUS"]:
        pass


def test_a_watchdog_of_another_process_is_none_of_its_business(launch: Launch, manager: Manager) -> None:
    others = {"NOTIFY_SOCKET": str(manager.path), "WATCHDOG_USEC": "1000", "WATCHDOG_PID": "1"}
    process = launch("--iprange", "10.32.0.0/12", env=others)

    assert "READY" in manager.hears()
    process.terminate()
    assert "STOPPING" in manager.hears(), "no beat came between"


def test_lines_on_standard_error_are_json_objects_if_so_wanted(launch: Launch, tmp_path: Path) -> None:
    process = launch("--iprange", "10.32.0.0/12", "--log-format", "json")
    with Client(tmp_path / "s") as client:
        answered(client)

    process.terminate()
    out, err = process.communicate(timeout=10)

    assert out == ""
    events = [json.loads(line)["event"] for line in err.splitlines()]
    assert any(event.startswith("h1.") for event in events), "who it is"
    assert events[-1] == "stopping: SIGTERM"


def test_a_daemon_that_cannot_begin_says_why_in_the_form_that_is_wanted(launch: Launch, tmp_path: Path) -> None:
    (tmp_path / "data").write_text("not a directory")

    process = launch("--iprange", "10.32.0.0/12", "--log-format", "json")
    _, err = process.communicate(timeout=20)

    [line] = map(json.loads, err.splitlines())
    assert process.returncode == 1
    assert (line["level"], "cannot use the data directory" in line["event"]) == ("critical", True)


def test_under_systemd_every_line_says_its_priority(launch: Launch, tmp_path: Path) -> None:
    with (tmp_path / "journal").open("w+") as journal:
        status = (tmp_path / "journal").stat()
        stream = {"JOURNAL_STREAM": f"{status.st_dev}:{status.st_ino}"}
        process = launch("--iprange", "10.32.0.0/12", env=stream, stderr=journal)
        with Client(tmp_path / "s") as client:
            answered(client)

        process.terminate()
        assert process.wait(timeout=10) == 0
        lines = (tmp_path / "journal").read_text().splitlines()

    assert all(line.startswith("<6>") for line in lines)
    assert lines[-1] == "<6>stopping: SIGTERM"


def answered(client: Client) -> None:
    """Wait until the daemon answers."""
    end = time.monotonic() + 20
    while True:
        try:
            client.status()
            return
        except DaemonUnreachableError:
            assert time.monotonic() < end


def test_a_client_that_waits_does_not_keep_the_daemon_from_ending(launch: Launch, tmp_path: Path) -> None:
    process = launch("--iprange", "10.32.0.0/12", "--init", "observer")
    next_line(process)
    with socket.socket(socket.AF_UNIX) as waiting:
        waiting.connect(str(tmp_path / "s"))
        waiting.sendall(b"GET /ring HTTP/1.1\r\n\r\n")
        with Client(tmp_path / "s") as client:
            client.status()  # its answer comes after the daemon has read the other request

        process.terminate()

        assert process.wait(timeout=10) == 0


def test_an_address_range_of_each_family_is_given_by_naming_the_option_twice(launch: Launch, tmp_path: Path) -> None:
    process = launch("--iprange", "10.32.0.0/12", "--iprange", "fd00:32::/64")

    assert "range 10.32.0.0/12 and fd00:32::/64, " in next_line(process)
    with Client(tmp_path / "s") as client:
        assert [lease.interface for lease in client.allocate_all("c1", ["10.32.0.0/12", "fd00:32::/64"])] == [
            *("10.32.0.1/12", "fd00:32::1/64")
        ]


def test_the_file_may_name_one_range_or_a_list(launch: Launch, tmp_path: Path) -> None:
    file = tmp_path / "ringipam.toml"
    file.write_text('iprange = ["10.32.0.0/12", "fd00:32::/64"]\n')

    assert "range 10.32.0.0/12 and fd00:32::/64, " in next_line(launch("--config", str(file)))


def test_a_host_without_a_range_waits_for_a_ring_and_founds_none(launch: Launch, tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        next_line(launch(f"127.0.0.1:{silent.getsockname()[1]}"))
        with Client(tmp_path / "s") as client:
            with pytest.raises(RingIpamError) as caught:
                client.allocate("c1", timeout=0.5)
            status = client.status()

    assert "\n" not in caught.value.message
    assert (status["cluster"], status["ranges"], status["owned"]) == (None, [], 0)


def test_a_range_that_the_ring_does_not_have_is_refused_and_so_is_nothing_else(launch: Launch, tmp_path: Path) -> None:
    process = launch("--iprange", "10.32.0.0/12")
    next_line(process)
    with Client(tmp_path / "s") as client:
        client.allocate("c1")
    process.terminate()
    process.wait(timeout=10)

    said = complaint(launch("--iprange", "10.32.0.0/12", "--iprange", "fd00:32::/64"))

    assert "manages 10.32.0.0/12, not fd00:32::/64: start without that --iprange" in said
    next_line(launch("--iprange", "10.32.0.0/12"))
    with Client(tmp_path / "s") as client:
        assert [lease.interface for lease in client.lookup("c1")] == ["10.32.0.1/12"]


@pytest.mark.parametrize(
    "options",
    [
        [],
        ["--iprange", "10.33.0.0/12"],
        ["--iprange", "10.32.0.2/12"],
        ["--iprange", "10.32.0.0/12", "--dns", "--dns-domain", "a..b"],
        ["--iprange", "10.32.0.0/12", "--dns", "--dns-listen", "0.0.0.0"],
        ["--iprange", "10.32.0.0/12", "--iprange", "10.32.4.0/24"],
        ["--iprange", "10.32.0.0/12", "--iprange", "::/0"],
        ["--iprange", "::ffff:0:0/96"],
        ["--iprange", "::ffff:10.0.0.0/104"],
        ["--iprange", "fd00::/127"],
        [option for number in range(65) for option in ("--iprange", f"10.{number}.0.0/16")],
        ["--init", "alone", "host2"],
        ["--init", "consensus=3", "host2"],
        ["--iprange", "10.32.0.0/12", "--subnet", "10.0.0.0/24"],
        ["--iprange", "10.32.0.0/12", "--http", "0.0.0.0:6784"],
        ["--iprange", "10.32.0.0/12", "--http", "0.0.0.0:6784", "--http-cert", "c", "--http-key", "k"],
        ["--iprange", "10.32.0.0/12", "--http", "127.0.0.1:6784", "--http-cert", "c"],
        ["--iprange", "10.32.0.0/12", "--http", "127.0.0.1:6784", "--http-ca", "c"],
        ["--iprange", "10.32.0.0/12", "--http-token-file", "t"],
        ["--iprange", "10.32.0.0/12", "--socket-mode", "0066"],
        ["--iprange", "10.32.0.0/12", "--socket-mode", "rw"],
        ["--iprange", "10.32.0.0/12", "--socket-group", "no such group"],
        ["--iprange", "10.32.0.0/12", "--socket-group", "4294967295"],
        ["--iprange", "10.32.0.0/12", "--socket-group", "9" * 5000],
        ["--iprange", "10.32.0.0/12", "--socket", "http://host:1"],
        ["--iprange", "10.32.0.0/12", "--listen", "0.0.0.0:6783"],
        ["--iprange", "10.32.0.0/12", "--init", "sometimes"],
        ["--iprange", "10.32.0.0/12", "--exclude", "10.0.0.1"],
        ["--iprange", "10.32.0.0/12", "--ca", "x"],
        ["--iprange", "10.32.0.0/12", "--frobnicate"],
        ["--iprange", "10.32.0.0/12", "--log-format", "xml"],
        ["--iprange", "10.32.0.0/12", "host2:port"],
        ["--config", "/nowhere/at/all.toml"],
    ],
)
def test_wrong_settings_are_one_line_and_exit_status_2(run: Run, tmp_path: Path, options: list[str]) -> None:
    done = run("launch", "--data-dir", str(tmp_path / "data"), *options)

    assert (done.status, done.out) == (2, "")
    assert done.err.startswith("ringipam: ")
    assert done.err.count("\n") == 1


def test_an_unknown_setting_in_the_file_is_named(run: Run, tmp_path: Path) -> None:
    (tmp_path / "f").write_text('iprange = "10.32.0.0/12"\nip-rang = 1\n')

    done = run("launch", "--config", str(tmp_path / "f"))

    assert done.status == 2
    assert "unknown setting 'ip_rang'" in done.err


def complaint(process: subprocess.Popen[str]) -> str:
    """Return the one line of error with which a daemon refuses to start."""
    _, err = process.communicate(timeout=20)
    assert process.returncode == 1, err
    assert "Traceback" not in err
    [line] = [line for line in err.splitlines() if line.startswith("ringipam: ")]
    return line


@pytest.mark.parametrize(("content", "mode"), [("x" * 32, 0o640), ("short", 0o600), ("", 0o600), ("ä" * 32, 0o600)])
def test_a_useless_token_file_is_one_line_and_exit_status_1(
    launch: Launch, tmp_path: Path, content: str, mode: int
) -> None:
    (tmp_path / "token").write_text(content)
    (tmp_path / "token").chmod(mode)

    token = ("--http-token-file", str(tmp_path / "token"))
    said = complaint(launch("--iprange", "10.32.0.0/12", "--http", "127.0.0.1:0", *token))

    assert f"--http-token-file {tmp_path}/token" in said


def test_the_socket_of_a_daemon_has_the_mode_it_is_given(launch: Launch, tmp_path: Path) -> None:
    next_line(launch("--iprange", "10.32.0.0/12", "--socket-mode", "0660", "--socket-group", str(os.getegid())))

    assert stat.filemode((tmp_path / "s").stat().st_mode) == "srw-rw----"


def test_a_second_daemon_on_one_socket_refuses_and_the_first_goes_on(launch: Launch, tmp_path: Path) -> None:
    next_line(launch("--iprange", "10.32.0.0/12"))

    assert f"another daemon already uses {tmp_path}/s" in complaint(launch("--iprange", "10.32.0.0/12", data="other"))
    with Client(tmp_path / "s") as client:
        assert client.status()["state"]


def test_a_second_daemon_on_one_data_directory_refuses(launch: Launch, tmp_path: Path) -> None:
    next_line(launch("--iprange", "10.32.0.0/12"))

    assert str(tmp_path / "data") in complaint(launch("--iprange", "10.32.0.0/12", "--socket", str(tmp_path / "other")))


def test_a_port_in_use_is_one_line_and_exit_status_1(launch: Launch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        endpoint = f"127.0.0.1:{taken.getsockname()[1]}"

        assert f"cannot listen on {endpoint}" in complaint(launch("--iprange", "10.32.0.0/12", "--http", endpoint))
        assert endpoint in complaint(launch("--iprange", "10.32.0.0/12", "--listen", endpoint))


def test_the_engines_to_watch_are_those_named_or_none_or_for_root_the_usual_ones() -> None:
    named = Config(iprange="10.32.0.0/12", watch=("/a", "/b", "/a")).watched
    none = Config(iprange="10.32.0.0/12", watch=("none",)).watched
    default = Config(iprange="10.32.0.0/12").watched

    assert named == (Path("/a"), Path("/b"))
    assert none == ()
    usual = (Path("/var/run/docker.sock"), Path("/run/podman/podman.sock"))
    assert default == (usual if os.geteuid() == 0 else ())


@pytest.mark.parametrize("paths", [["none", "/a"], ["/a", "none"], [""], ["/a\0b"]])
def test_engines_that_cannot_be_watched_are_refused(run: Run, paths: list[str]) -> None:
    done = run("launch", "--iprange", "10.32.0.0/12", *(word for path in paths for word in ("--watch", path)))

    assert (done.status, done.err.count("\n")) == (2, 1)


@pytest.mark.parametrize(
    ("line", "settings", "warning"),
    [
        ("--exclude 10.0.0.0/27 10.0.0.2", {}, "10.0.0.2 is excluded, and is no PEER"),
        ("--exclude 10.0.0.1", {}, ""),
        ("--exclude 10.0.0.1 10.0.0.2 --voter", {}, ""),
        ("h1 --exclude 10.0.0.1 10.0.0.2", {"peers": ["h1"]}, ""),
        ("", {"commands": {"on_restart": "verify"}}, "on_restart stands below [commands]"),
    ],
)
def test_a_likely_slip_is_named(line: str, settings: dict, warning: str) -> None:
    config = load_config(None, {"iprange": ["10.0.0.0/24"], "insecure": True, **settings})

    found = list(likely_slips(config, ["launch", *line.split()]))

    assert [text[: len(warning)] for text in found] == [warning] * bool(warning)
