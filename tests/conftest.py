"""Settings for all tests: hypothesis, the order of tests, and when tests are skipped."""

import gc
import os
import re
import shutil
from collections import Counter
from collections.abc import Generator
from contextlib import nullcontext
from pathlib import Path
from zlib import crc32

import pytest
import warm
from hypothesis import HealthCheck, settings

from ringipam.features import FEATURES

pytest_plugins = ["costs"]
pytest.register_assert_rewrite("support")

settings.register_profile("suite", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=True)
settings.register_profile("quick", settings.get_profile("suite"), max_examples=20)  # for `make check`
settings.load_profile("suite")

warm.is_enabled = True

# Most of the time goes into simulations, which leave little for the collector.
gc.set_threshold(100_000, 20, 20)

SHORT_TESTS = "not long or sample"
"""What `make test` selects."""
LONG_FILE = re.compile(r"^pytestmark = \[?\s*pytest\.mark\.(long|beyond_ci)\b", re.MULTILINE)
NO_SKIPS = bool(os.environ.get("RINGIPAM_NO_SKIPS"))


@pytest.fixture(scope="session", autouse=True)
def _without_the_network_of_this_machine() -> Generator[None]:
    """Nodes in this process neither search there nor depend on its addresses. Tests of that use namespaces."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("ringipam.library.open_network", lambda *_, **__: nullcontext())
        yield


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Each worker of `make test` would import the files whose tests are all long."""
    if config.getoption("markexpr") != SHORT_TESTS or not collection_path.match("test_*.py"):
        return None
    text = collection_path.read_text()
    return True if LONG_FILE.search(text) and "pytest.mark.sample" not in text else None


@pytest.hookimpl(tryfirst=True)  # before `-m` looks at the markers
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Sort the tests, skip those that need root or missing programs, and leave out those of a deleted feature."""
    if twice := [name for name, count in Counter(item.nodeid for item in items).items() if count > 1]:
        raise pytest.UsageError(f"several tests have the id {twice[0]}, and workers would run only one of them")
    if without := [item for item in items if _lacks_a_feature(item)]:
        config.hook.pytest_deselected(items=without)
        items[:] = [item for item in items if not _lacks_a_feature(item)]
    for item in items:
        if item.get_closest_marker("beyond_ci"):
            item.add_marker("long")
    _sort_files(items)
    missing = _missing()
    for item in items:
        if item.get_closest_marker("root") and missing:
            item.add_marker(pytest.mark.skip(reason=f"needs {missing}"))


def _sort_files(items: list[pytest.Item]) -> None:
    """Long files come first, so that all workers end together.

    The folders are mixed, so that simulations use the cores while the tests of real daemons wait.
    """
    slow = {item.path for item in items if item.get_closest_marker("slow")}
    long = {item.path for item in items if item.get_closest_marker("long") or item.get_closest_marker("root")}
    items.sort(key=lambda item: (item.path not in slow, item.path not in long, crc32(item.path.name.encode())))


def pytest_collection_finish() -> None:
    gc.freeze()  # or each full collection would go through all tests and modules


def _lacks_a_feature(item: pytest.Item) -> bool:
    return any(name not in FEATURES for marker in item.iter_markers("feature") for name in marker.args)


def _missing() -> str:
    if os.geteuid() != 0:
        return "root"
    return ", ".join(program for program in ("ip", "ping") if shutil.which(program) is None)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """With RINGIPAM_NO_SKIPS, which CI sets, a skipped test fails."""
    report = yield
    if NO_SKIPS and report.skipped:
        report.outcome = "failed"
        report.longrepr = f"{item.nodeid} was skipped, and RINGIPAM_NO_SKIPS forbids it: {report.longrepr}"
    return report
