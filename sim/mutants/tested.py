"""Finds the mutants that pytest catches: each is applied to the core, and the tests run until one fails."""

import contextlib
import gc
import io
import multiprocessing
import signal
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from types import FrameType

import pytest

from ringipam.errors import RequestError
from sim.mutants import applied
from sim.mutants.forks import in_forks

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


class _NamedTests(_Tests):
    """A pytest plugin that collects the tests once, and runs each with its mutant in a process of its own."""

    def __init__(self, tests: Mapping[str, str], jobs: int) -> None:
        super().__init__()
        self._tests = tests
        self._jobs = jobs
        self.missing: list[str] = []
        self.caught: dict[str, bool] = {}

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        cases: dict[str, list[pytest.Item]] = {}
        for item in session.items:
            for name in {item.nodeid, item.nodeid.partition("[")[0]}:
                cases.setdefault(name, []).append(item)
        self.missing = [test for test in self._tests.values() if test not in cases]
        if not self.missing:
            self.caught = dict(in_forks(partial(self._fails, cases), self._tests, self._jobs))
        return True

    def _fails(self, cases: Mapping[str, list[pytest.Item]], name: str) -> bool:
        gc.freeze()  # a collection would copy every page of the parent
        _limit_time()
        with applied(name):
            for item in cases[self._tests[name]]:
                item.ihook.pytest_runtest_protocol(item=item, nextitem=None)
        return bool(self.failed)


def failing(tests: Mapping[str, str], jobs: int) -> dict[str, bool]:
    """Mutant → whether its test fails on it. Raises RequestError if a test is gone.

    A test that always fails would prove nothing. So only tests count that CI also runs on the sound core.
    """
    if not tests:
        return {}
    plugin = _NamedTests(tests, jobs)
    files = sorted({test.partition("::")[0] for test in tests.values()})
    options = "-m", "not beyond_ci", "-p", "no:schemathesis", "--hypothesis-profile", "quick", "--capture=sys"
    _first_failure(plugin, [*files, *options], "")
    if plugin.missing:
        raise RequestError(f"CI does not run the test {', '.join(plugin.missing)}")
    return plugin.caught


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
