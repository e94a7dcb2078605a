"""Runs other programs, such as `nft`, and tells how they have ended.

A host can run inside a user's program. If that program ignores SIGCHLD, or reaps all children, the status of our child
is lost, and `subprocess` reports success. So our child is a shell, which starts the program and prints its status.
"""

import errno
import os
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

SHELL = "/bin/sh"
REPORTING = r'(exec "$@"); printf "\n%s" "$?" >&2'
"""Appends a line with the status to the program's errors. `exec` never takes a builtin of the shell for the program."""
SIGNALLED = 128
"""A shell reports the death by a signal as this status plus the signal's number."""
CRASHES = signal.SIGSEGV, signal.SIGBUS, signal.SIGABRT, signal.SIGILL, signal.SIGFPE
NFT_CRASH = (
    "an old nft, such as that of Debian 12, crashes beside named sets that nft 1.1.2 or later has written: "
    "give ringipam an nft as new as that of the host's other programs"
)


class Ended(NamedTuple):
    status: int
    """As in `subprocess`: a negative status is the signal that has killed the program."""
    output: str
    errors: str


def output_of(*command: str, text: str = "") -> str:
    """Run a program with this input, and return its output. Raises OSError if it fails."""
    ended = run(command, text)
    if ended.status == 0:
        return ended.output
    if ended.status > 0:
        raise OSError(f"{command[0]}: {' '.join(ended.errors.split())}")
    problem = f"{command[0]} {how_it_ended(ended.status)}"
    if command[0] == "nft" and -ended.status in CRASHES:
        problem += f": {NFT_CRASH}"
    raise OSError(problem)


def run(
    command: Sequence[str],
    text: str = "",
    *,
    timeout_s: float | None = None,
    variables: Mapping[str, str] | None = None,
) -> Ended:
    """Run a program with this input, in the root directory. `variables` replace its environment.

    Raises OSError if it cannot start. After the timeout it is killed with its children, and TimeoutError is raised.
    """
    with subprocess.Popen(
        in_shell(REPORTING, command),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        errors="replace",
        cwd="/",
        env=variables,
        start_new_session=timeout_s is not None,
    ) as shell:
        try:
            output, errors = shell.communicate(text, timeout_s)
        except subprocess.TimeoutExpired:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
            raise TimeoutError(f"{command[0]} took longer than {timeout_s:g} s") from None
    errors, _, printed = errors.rpartition("\n")
    return Ended(status_in(printed, shell.returncode), output, errors)


def in_shell(script: str, command: Sequence[str]) -> list[str]:
    """Return the command of a shell that runs `script`, with `command` as "$@". The shell interprets no word of it.

    Raises OSError if the program is missing, or may not be run.
    """
    program, *arguments = command
    path = shutil.which(program)
    if path is None:
        code = errno.EACCES if os.sep in program and os.path.exists(program) else errno.ENOENT
        raise OSError(code, os.strerror(code), program)
    return [SHELL, "-c", script, "sh", os.path.abspath(path), *arguments]


def status_in(printed: str, of_shell: int | None) -> int:
    """Return the status that a shell has printed. If it has printed none, the shell itself was killed."""
    if not printed.isdecimal():
        return of_shell or -signal.SIGKILL
    status = int(printed)
    if status - SIGNALLED in signal.valid_signals():
        return SIGNALLED - status
    return status


def how_it_ended(status: int) -> str:
    if status >= 0:
        return f"exited with status {status}"
    return f"was killed by signal {-status} ({signal.strsignal(-status)})"
