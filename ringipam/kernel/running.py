"""A program that runs beside the event loop. As in programs.py, a shell starts it and prints its status."""

import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress

import trio

from ringipam.kernel.programs import SHELL, in_shell, status_in
from ringipam.kernel.workers import in_worker

REPORTING = f"""exec 3>&2 2>/dev/null; {SHELL} -c 'echo $$ >&3; exec "$@" 2>&1 3>&-' sh "$@"; echo $? >&3"""
"""Prints two lines where errors would go: the program's process id, and later its status."""
READ_BYTES = 1 << 16


async def start(command: Sequence[str], variables: Mapping[str, str] | None = None) -> Running:
    """Start a program without input. `variables` replace its environment. Raises OSError."""
    return await in_worker(Running, command, variables)


class Running:
    """A program, and the shell that waits for it. Both are in a session of their own. Call `close` in the end."""

    def __init__(self, command: Sequence[str], variables: Mapping[str, str] | None) -> None:
        """Blocks, so use `start`."""
        self._shell = subprocess.Popen(
            in_shell(REPORTING, command),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            bufsize=0,
            start_new_session=True,
            env=variables,
        )
        assert self._shell.stdout is not None
        assert self._shell.stderr is not None
        self._output = self._shell.stdout
        self._reports = self._shell.stderr
        self._status: int | None = None
        self.pid = int(self._reports.readline() or self._shell.pid)
        os.set_blocking(self._reports.fileno(), False)

    def poll(self) -> int | None:
        """Return the program's status, or None while it runs. A negative status is the signal that has killed it."""
        if self._status is None:
            with suppress(BlockingIOError):
                printed = os.read(self._reports.fileno(), READ_BYTES).decode().strip()
                self._status = status_in(printed, self._shell.wait())  # the shell ends with that line
        return self._status

    async def wait(self) -> int:
        while (status := self.poll()) is None:
            await trio.lowlevel.wait_readable(self._reports)
        return status

    async def read(self) -> bytes:
        """Return the next part of what the program writes, with its errors. Empty at the end."""
        await trio.lowlevel.wait_readable(self._output)
        return os.read(self._output.fileno(), READ_BYTES)

    async def kill(self, timeout_s: float) -> None:
        """Kill the program, and then what it has started. It may outlast the timeout if it waits for a disk."""
        with suppress(ProcessLookupError, PermissionError):
            os.kill(self.pid, signal.SIGKILL)
        with trio.move_on_after(timeout_s, shield=True):
            await self.wait()  # the shell must live until it has reaped the program
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self._shell.pid, signal.SIGKILL)

    def close(self) -> None:
        self._output.close()
        self._reports.close()
