"""A command that waits says what for: on a terminal, and nowhere else unless it is asked to."""

import os
import pty
import re
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parents[1] / "daemon"))

from process import Daemon

REASON = "consensus of 3 needs 2 hosts, 1 known"
OPTIONS = ("--listen", "127.0.0.1:0", "--init", "consensus=3", "--docker-plugin", "none", "--watch", "none")


def _read_all(master: int) -> str:
    screen = b""
    with suppress(OSError), open(master, "rb", buffering=0) as terminal:  # an error ends the output of a terminal
        while data := terminal.read(4096):
            screen += data
    return screen.decode()


@pytest.mark.long
def test_a_waiting_command_shows_the_reason_but_not_to_scripts_or_over_a_question(tmp_path: Path) -> None:
    daemon = Daemon(tmp_path, options=OPTIONS)
    environment = {**os.environ, "TERM": "xterm", "RINGIPAM_SOCKET": str(daemon.socket)}
    allocate = ("allocate", "c1", "--json", "--timeout", "4")

    def start(*arguments: str, terminal: int = subprocess.PIPE, **variables: str) -> subprocess.Popen[str]:
        command, env = [sys.executable, "-m", "ringipam", *arguments], environment | variables
        return subprocess.Popen(command, stdin=terminal, stdout=subprocess.PIPE, stderr=terminal, text=True, env=env)

    (screen, slave), (keyboard, other_slave) = pty.openpty(), pty.openpty()
    try:
        with daemon.start():
            asking, person = start("leave", terminal=other_slave), start(*allocate, terminal=slave)
            script, job = start(*allocate), start(*allocate, RINGIPAM_PROGRESS="1")
            os.close(slave)
            os.close(other_slave)
            outputs = [process.communicate(timeout=60) for process in (person, script, job)]
            os.write(keyboard, b"n\n")
            asking.communicate(timeout=60)
    finally:
        daemon.kill()

    (out, _), (script_out, error), (_, log) = outputs
    progress, _, rest = _read_all(screen).rpartition("\x1b[K")
    assert out == script_out == ""
    assert error.count("\n") == 1
    assert re.search(rf"\d s: waiting for .*{REASON}", " ".join(progress.split()))
    assert rest.splitlines() == error.splitlines()
    assert re.search(rf"^ringipam: waiting for .*{REASON}\n", log, re.MULTILINE)
    assert log.endswith(error)
    assert "waiting" not in _read_all(keyboard)
