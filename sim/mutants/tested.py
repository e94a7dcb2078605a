"""Finds the mutants that pytest catches: each is applied to the core, and the tests run until one fails."""

import contextlib
import io
import multiprocessing
import signal
from collections.abc import Iterator, Sequence
from functools import partial
from types import FrameType

import pytest

from ringipam.errors import RequestError
from sim.mutants import applied

CPU_SECONDS_MAX = 60
"""One test may take that long, as a mutant can make it run forever. All tests together take longer."""


class _Tests:
    """A pytest plugin that runs the quickest tests first and remembers the first failure."""

    def __init__(self) -> None:
        self.seconds: dict[str, float] = {}
        self.failed = ""

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        items.sort(key=lambda item: self.seconds.get(item.nodeid, 0))

    def pytest_runtest_logstart(self) -> None:
        if signal.getsignal(signal.SIGPROF) is _too_long:
            signal.setitimer(signal.ITIMER_PROF, CPU_SECONDS_MAX)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "call":
            self.seconds[report.nodeid] = report.duration
        if report.failed:
            self.failed = self.failed or report.nodeid


def tested(names: Sequence[str], arguments: Sequence[str], jobs: int) -> Iterator[tuple[str, str]]:
    """Each mutant with the first test that fails on it, or "". The arguments are for pytest.

    Raises RequestError if a test fails on the sound core, or if pytest itself fails.
    """
    tests = _Tests()
    if failed := _first_failure(tests, arguments, ""):
        raise RequestError(f"a test fails on the sound core: {failed}")
    # Forked processes have the tests imported already. Each runs one mutant only, as tests may leave caches behind.
    with multiprocessing.get_context("fork").Pool(jobs, _limit_time, maxtasksperchild=1) as pool:
        yield from zip(names, pool.imap(partial(_first_failure, tests, arguments), names), strict=True)


def fails(name: str, test: str) -> bool:
    """Whether one test fails on a mutant. Raises RequestError if pytest itself fails, as when the test is gone."""
    _limit_time()
    return bool(_first_failure(_Tests(), [test, "-p", "no:schemathesis", "--hypothesis-profile", "quick"], name))


def _first_failure(tests: _Tests, arguments: Sequence[str], name: str) -> str:
    with applied(name), contextlib.redirect_stdout(io.StringIO()):
        status = pytest.main(["-x", "-q", "--tb=no", "-p", "no:cacheprovider", *arguments], plugins=[tests])
    if status and not tests.failed:
        raise RequestError(f"the tests could not be run: pytest ended with {status!r}")
    return tests.failed


def _limit_time() -> None:
    signal.signal(signal.SIGPROF, _too_long)


def _too_long(_signal: int, _frame: FrameType | None) -> None:
    raise TimeoutError(f"the test takes more than {CPU_SECONDS_MAX} s")
