"""A plugin of pytest that sums up the CPU time and the wall time of each test file, and shows the most expensive.

The CPU time includes the processes that a test has started and waited for. A fixture that several tests share counts
for the test that sets it up or tears it down. `--costs FILE` writes the figures of all tests.
"""

import json
import os
import time
from collections import Counter
from collections.abc import Generator
from pathlib import Path

import pytest

SHOWN_FILES = 10


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--costs", metavar="FILE", type=Path, help="write each test's CPU time and wall time as JSON")


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Costs(config))


def cpu_s() -> float:
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


class Costs:
    def __init__(self, config: pytest.Config) -> None:
        self._path: Path | None = config.getoption("costs")
        self._is_worker = hasattr(config, "workerinput")
        self._cpu_before = 0.0
        self._wall_before = 0.0
        self._of_tests: dict[str, dict[str, float]] = {}

    def pytest_runtest_logstart(self) -> None:
        self._cpu_before = cpu_s()
        self._wall_before = time.monotonic()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """A report takes its attributes along from a worker to the process that prints."""
        report = yield
        report.cost = {"cpu_s": cpu_s() - self._cpu_before, "wall_s": time.monotonic() - self._wall_before}
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "teardown":
            self._of_tests[report.nodeid] = report.cost

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._path is None or self._is_worker:
            return
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._path.write_text(json.dumps(self._of_tests, indent=1))
        cpu = self._by_file("cpu_s")
        wall = self._by_file("wall_s")
        terminalreporter.section("the most expensive files")
        terminalreporter.line(f"{'CPU':>8} {'wall':>8}")
        for file, seconds in cpu.most_common(SHOWN_FILES):
            terminalreporter.line(f"{seconds:6.0f} s {wall[file]:6.0f} s  {file}")
        terminalreporter.line(f"{cpu.total():6.0f} s {wall.total():6.0f} s  all {len(cpu)} files; see {self._path}")

    def _by_file(self, figure: str) -> Counter[str]:
        sums: Counter[str] = Counter()
        for test, cost in self._of_tests.items():
            sums[test.partition("::")[0]] += cost[figure]
        return sums
