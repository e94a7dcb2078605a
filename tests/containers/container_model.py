"""Simulates a host that runs containers. The seed determines its whole history.

PYTHONPATH=. python tests/containers/container_model.py SEED
"""

import logging
import sys
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path

import trio
from container_host import Host, in_model
from container_runtimes import Cni, Docker, Engine, Manual
from trio.testing import MockClock

from ringipam.core.rng import Rng
from ringipam.model.attachment import NETNS_ID
from ringipam.model.lease import VIA, Lease

MEMORY_DISK = Path("/dev/shm")
QUIET_S = 900
"""The reaper, the reconciler and the watcher need some minutes to find what nobody reports."""
QUIET_EVERY = 4
"""Only every fourth seed waits for that, as it takes as long as all the rest."""


History = Callable[[int, Path], Awaitable[Host]]


class Violation(Exception):  # noqa: N818  # the usual term
    """A container's address was free or leased to somebody else, or an address was never released."""


def unseen(lease: Lease) -> bool:
    """Return whether an ADD came after its namespace was gone.

    The next GC or reboot releases the lease (docs/cni.md).
    """
    return lease.labels.get(VIA) == "cni" and NETNS_ID not in lease.labels


async def history(seed: int, directory: Path) -> Host:
    """Run a host with one seed, and return it with all that happened. Raises Violation."""
    rng = Rng(seed)
    host = Host(rng.fork(), directory)
    engine = Engine(host)
    runtimes = cni, _, by_hand = Cni(host), Docker(host, engine), Manual(host, engine)
    present = runtimes if rng.chance(250) else (rng.pick(runtimes),)

    async def restart_daemon() -> None:
        host.kill_daemon()
        await host.pause(60)
        await host.start_daemon()

    async def now_and_then(trouble: Callable[[], Awaitable[None]]) -> None:
        while True:
            with trio.move_on_after(rng.between(5, 150)):
                await host.calm.wait()
                return
            await trouble()
            host.mark(trouble.__name__)

    with in_model(lambda _: engine):
        for boots_left in reversed(range(rng.between(1, 2))):
            async with trio.open_nursery() as host.processes:
                engine.boot()
                await host.start_daemon()
                for runtime in present:
                    host.processes.start_soon(runtime.run)
                for trouble in (restart_daemon, engine.restart, cni.collect, by_hand.reconcile):
                    if rng.chance(700):
                        host.processes.start_soon(now_and_then, trouble)
                await trio.sleep(rng.between(100, 700))
                if not boots_left and seed % QUIET_EVERY == 0:
                    host.calm.set()
                    await trio.sleep(QUIET_S)
                    await by_hand.reconcile()  # releases what the engine never reported
                    if left := [at for at, lease in host.leases.items() if at not in host.uses and not unseen(lease)]:
                        host.fail(f"{min(left)} is nobody's, and never free again")
                host.reboot()
            if host.violation:
                raise Violation(host.violation)
    return host


def run(seed: int, history: History = history) -> Host:
    trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING = True
    trio._core._run._r.seed(seed)
    with tempfile.TemporaryDirectory(dir=MEMORY_DISK if MEMORY_DISK.is_dir() else None) as directory:
        return trio.run(history, seed, Path(directory), clock=MockClock(autojump_threshold=0))


class ModelTimeFormatter(logging.Formatter):
    """Adds the time of the model."""

    def format(self, record: logging.LogRecord) -> str:
        return f"{trio.current_time():9.3f} {record.getMessage()}"


if __name__ == "__main__":
    shown = logging.StreamHandler()
    shown.setFormatter(ModelTimeFormatter())
    logging.basicConfig(level=logging.INFO, handlers=[shown])
    print(run(int(sys.argv[1])).marks)
