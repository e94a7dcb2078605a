"""Starts a daemon or a command from a process that has imported ringipam, as the imports cost more than most tests.

A command may begin with any programs that prepare a process, such as `nsenter`, `env` or a shell that mounts:

1. The command runs with a placeholder in place of Python. The placeholder stops itself.
2. The warm process (warm_process.py) forks. The fork takes over the placeholder's namespaces, files and environment.
3. The fork becomes a child of this process, and the placeholder is killed. So signals and exit statuses are real.

A fork cannot take over another user, fewer rights, other limits or another locale. A placeholder that has any of those
goes on, and starts Python in the usual way. The command line of a fork in /proc stays that of the warm process.
"""

import atexit
import ctypes
import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any

PLACEHOLDER = ("/bin/sh", "-c", 'kill -STOP $$; exec "$@"', "placeholder")
MAIN = "from ringipam.__main__ import main\nraise SystemExit(main())\n"
"""What `python -m ringipam` does."""
RIGHTS = ("Uid", "Gid", "Groups", "Cap", "NoNewPrivs", "Seccomp")
READ_AT_PYTHONS_START = (b"PYTHON", b"LANG", b"LC_", b"TZ", b"SSL_", b"OPENSSL_")
PR_SET_CHILD_SUBREAPER = 36
COMMAND_START_S = 0.2
"""A forked command waits as long as Python would take to start, or it would overtake gossip that no user overtakes."""

ENVIRONMENT = dict(os.environ)
"""That of the warm process. The test that happens to start it may have changed the variables."""

is_enabled = False
"""Only tests/conftest.py sets this. Benchmarks use the same hosts, and must measure real starts."""

_one_at_a_time = threading.Lock()


def start(command: Sequence[str], stdin: int = subprocess.DEVNULL, **options: Any) -> subprocess.Popen[Any]:
    """Like `subprocess.Popen`. Only `python -m ringipam` is forked, with or without a prelude."""
    at = _python_in(command)
    if at is None or not is_enabled:
        return subprocess.Popen(command, stdin=stdin, **options)
    process = subprocess.Popen([*command[:at], *PLACEHOLDER, *command[at:]], stdin=stdin, **options)
    if os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT).si_code != os.CLD_STOPPED:
        return process
    placeholder = (children(process.pid) or [process.pid])[0]  # `nsenter --pid` forks, and stops with its child
    with _one_at_a_time:
        warm = _warm_process()
        if _settings_of(placeholder) != _settings_of(warm.pid):
            process.send_signal(signal.SIGCONT)
            return process
        forked = _fork(warm, placeholder, *_script_and_arguments(command[at:]))
    os.kill(placeholder, signal.SIGKILL)
    os.kill(process.pid, signal.SIGCONT)
    os.waitpid(process.pid, 0)
    process.pid = forked
    return process


def run(
    command: Sequence[str], sent: str | bytes | None = None, timeout: float | None = None, *, text: bool = True
) -> subprocess.CompletedProcess[Any]:
    """Like `subprocess.run` that captures the output. The caller looks at the exit status."""
    if is_enabled and _python_in(command) is not None:
        time.sleep(COMMAND_START_S)
    stdin = subprocess.DEVNULL if sent is None else subprocess.PIPE
    with start(command, stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=text) as process:
        try:
            output, errors = process.communicate(sent, timeout)
        finally:
            process.kill()
    return subprocess.CompletedProcess(command, process.returncode, output, errors)


def with_prelude(command: Sequence[str], prelude: str) -> list[str]:
    """Return the command with Python code that runs before ringipam. Other programs stay as they are."""
    at = _python_in(command)
    if at is None:
        return list(command)
    script, arguments = _script_and_arguments(command[at:])
    return [*command[:at], sys.executable, "-c", prelude + script, *arguments]


def children(pid: int) -> list[int]:
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def _python_in(command: Sequence[str]) -> int | None:
    """Where in a command Python begins to run today's ringipam."""
    if sys.executable not in command:
        return None
    at = command.index(sys.executable)
    match command[at + 1 :]:
        case ["-m", "ringipam", *_]:
            return at
        case ["-c", script, *_] if script.endswith(MAIN):
            return at
    return None


def _script_and_arguments(python: Sequence[str]) -> tuple[str, Sequence[str]]:
    _, option, script, *arguments = python
    return MAIN if option == "-m" else script, arguments


def _settings_of(pid: int) -> list[object]:
    """What a fork cannot take over."""
    process = Path(f"/proc/{pid}")
    rights = [line for line in (process / "status").read_text().splitlines() if line.startswith(RIGHTS)]
    variables = (process / "environ").read_bytes().split(b"\0")
    read_at_start = {variable for variable in variables if variable.startswith(READ_AT_PYTHONS_START)}
    return [rights, read_at_start, (process / "limits").read_text(), (process / "ns/user").readlink()]


@cache
def _warm_process() -> subprocess.Popen[str]:
    command = sys.executable, Path(__file__).with_name("warm_process.py")
    process = subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1, env=ENVIRONMENT
    )
    atexit.register(process.communicate)
    assert process.stdout.readline() == "ready\n"
    return process


def _fork(warm: subprocess.Popen[str], placeholder: int, script: str, arguments: Sequence[str]) -> int:
    """Return the id of the new process."""
    with _adopting_orphans():
        print(json.dumps([placeholder, script, list(map(os.fspath, arguments))]), file=warm.stdin)
        answer = warm.stdout.readline()
    assert answer.strip(), "the warm process could not fork, and has printed why"
    return int(answer)


@contextmanager
def _adopting_orphans() -> Iterator[None]:
    """Only for a moment, as nobody here would wait for the orphans of other programs."""
    prctl = ctypes.CDLL(None).prctl
    prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    try:
        yield
    finally:
        prctl(PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)
