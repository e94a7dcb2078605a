"""Contenders: each does the same work in its own way, in short turns."""

import os
import time
from abc import ABC, abstractmethod
from pathlib import Path
from typing import override

from benchmarks.figures import Turn, timed
from benchmarks.worker import Worker

TICKS = os.sysconf("SC_CLK_TCK")


class Contender(ABC):
    name: str

    @abstractmethod
    def turn(self, seconds: float) -> Turn:
        """Work for about this time. Returns the measurements by verb."""

    def close(self) -> None:  # noqa: B027  # most have nothing to close
        """Release what only this contender uses."""


class WorkerContender(Contender):
    """Measures a server through a worker process, which sends one verb after another for a number of callers."""

    def __init__(self, name: str, worker: Worker, callers: int, verbs: tuple[str, ...], server: int | None) -> None:
        self.name = name
        self._worker = worker
        self._callers = callers
        self._verbs = verbs
        self._server = server
        """The process whose CPU time is measured; None means the worker itself."""

    @override
    def turn(self, seconds: float) -> Turn:
        return {verb: self._phase(verb, seconds) for verb in self._verbs}

    def _phase(self, verb: str, seconds: float) -> dict[str, float]:
        before = None if self._server is None else cpu_s(self._server)
        measured = self._worker.ask({"verb": verb, "callers": self._callers, "seconds": seconds})
        spent = measured["cpu_s"] if before is None or self._server is None else cpu_s(self._server) - before
        figures = timed([us / 1e3 for us in measured["us"]], measured["seconds"], spent)
        if self._server is not None:
            figures["load_percent"] = round(measured["cpu_s"] / measured["seconds"] * 100, 1)
        return figures


def cpu_s(process: int) -> float:
    """Return the CPU time that all threads of a process have used."""
    return time.clock_gettime(~process << 3 | 2)  # the clock of clock_getcpuclockid(3); /proc rounds to 10 ms


def machine_cpu_s() -> float:
    """Return the CPU time that this machine has used, also in the kernel's timers and interrupts."""
    _, *columns = Path("/proc/stat").read_text().partition("\n")[0].split()
    user, nice, system, _, _, interrupts, soft_interrupts = map(int, columns[:7])
    return (user + nice + system + interrupts + soft_interrupts) / TICKS


def resident_bytes(process: int) -> int:
    return int(Path(f"/proc/{process}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
