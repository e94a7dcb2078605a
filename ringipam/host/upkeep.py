"""What the tasks have in common that ask the core, and then change the kernel."""

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import cast

import trio

from ringipam.api.host import SpecialPlan
from ringipam.api.request import Request
from ringipam.errors import RingIpamError
from ringipam.kernel.netlink import Changes
from ringipam.log import get_logger
from ringipam.model.plan import Plan
from ringipam.server.routes import Asker

logger = get_logger()


def now_s() -> float:
    """Return the seconds since the boot, with those in which the machine was suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


@asynccontextmanager
async def running(*tasks: Callable[[], Awaitable[None]]) -> AsyncIterator[trio.Nursery]:
    """Run tasks during the block. Its end cancels them, and all others of the nursery."""
    async with trio.open_nursery() as nursery:
        for task in tasks:
            nursery.start_soon(task)
        yield nursery
        nursery.cancel_scope.cancel()


async def next_change(changes: Changes) -> None:
    """Wait for a change that counts, and take it."""
    while not changes.any():
        await trio.lowlevel.wait_readable(changes)


@contextmanager
def going_on() -> Iterator[None]:
    """Log what the kernel refuses, so that it does not end the daemon. A failing disk is reported elsewhere."""
    try:
        yield
    except RingIpamError:
        pass
    except OSError as error:
        logger.warning("cannot look after the addresses of this host: %s", error.strerror or error)


class Problems(dict[str, str]):
    """What cannot be changed on this host → why."""

    @contextmanager
    def reporting(self, what: str) -> Iterator[None]:
        """Log an error of the block once, and keep it for `status` until the block succeeds."""
        try:
            yield
            self.pop(what, None)
        except OSError as error:
            problem = f"cannot change the {what} of this host: {error}"
            if problem != self.get(what):
                self[what] = problem
                logger.warning("%s", problem)


async def answer_to[A](asker: Asker, verb: Request[A]) -> A:
    """Return the answer to a request, with its type."""
    return cast("A", await asker.ask(verb))


class PlanReader:
    """Reads the `SpecialPlan`, which is the same object until it changes."""

    def __init__(self, asker: Asker) -> None:
        self._asker = asker
        self._plan = Plan()

    async def read(self) -> Plan:
        if (plan := await answer_to(self._asker, SpecialPlan())) != self._plan:
            self._plan = plan
        return self._plan
