"""Settings for all tests: hypothesis, the order of tests, and when tests are skipped."""

from __future__ import annotations

import gc
import os
import shutil
import tomllib
from collections import Counter
from collections.abc import Generator
from contextlib import nullcontext
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from ringipam.features import FEATURES

pytest.register_assert_rewrite("support")

settings.register_profile("suite", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=True)
settings.register_profile("quick", settings.get_profile("suite"), max_examples=20)  # for `make check`
settings.load_profile("suite")

# Most of the time goes into simulations, which leave little for the collector.
gc.set_threshold(100_000, 20, 20)

LONG = tomllib.loads((Path(__file__).parent / "long.toml").read_text())
BEYOND_CI = (
    *("sim/", "shell/", "fuzz/", "benchmarks/", "test_codec.py", "features/virtual/test_explore_leases.py"),
    *("packages/test_first_day.py", "docker/test_docker_crashes.py"),
    *("packages/test_image_plugins.py", "runtimes/test_kubernetes_changes.py"),
    "runtimes/test_kubernetes_services.py",
    *("runtimes/test_kubernetes_with_tunnels.py", "packages/test_names_with_systemd.py"),
    *("features/dns/rules/", "features/guests/test_example_runtime.py", "features/nodes/", "features/pods/"),
    *("hosts/test_hosts_removed.py", "hosts/test_hosts_without_memory.py", "hosts/test_recovery.py"),
    *("features/machines/test_dhcp_after_lost_data.py", "packages/test_ansible_role.py"),
    "hosts/test_tunnels_switch.py::test_status_and_the_metrics",
    *("features/networks/test_application_on_two_hosts.py", "features/networks/test_networks_of_podman_5.py"),
)
"""The long tests of these do not fit into the 40 minutes of CI on a slow machine."""
IN_CI = (
    *("sim/test_strict_seeds.py", "sim/test_one_place_agrees.py"),
    *("sim/test_features.py::test_no_address_has_two_users", "sim/test_features.py::test_every_feature"),
)
"""CI runs these all the same."""
NO_SKIPS = bool(os.environ.get("RINGIPAM_NO_SKIPS"))


@pytest.fixture(scope="session", autouse=True)
def _without_the_network_of_this_machine() -> Generator[None]:
    """Nodes in this process neither search there nor depend on its addresses. Tests of that use namespaces."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("ringipam.library.open_network", lambda *_, **__: nullcontext())
        yield


@pytest.hookimpl(tryfirst=True)  # before `-m` looks at the markers
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Run files with slow tests first, so that no worker starts one when the others have finished. Skip tests that need
    root or missing programs, and leave out those that need a feature which was deleted."""
    if twice := [name for name, count in Counter(item.nodeid for item in items).items() if count > 1]:
        raise pytest.UsageError(f"several tests have the id {twice[0]}, and workers would run only one of them")
    if without := [item for item in items if _lacks_a_feature(item)]:
        config.hook.pytest_deselected(items=without)
        items[:] = [item for item in items if not _lacks_a_feature(item)]
    for item in items:
        if item.name.removeprefix("test_").startswith(
            (*LONG.get(item.nodeid.partition("::")[0][len("tests/") :], ()),)
        ):
            item.add_marker("long")
            name = item.nodeid.removeprefix("tests/")
            if name.startswith(BEYOND_CI) and not name.startswith(IN_CI):
                item.add_marker("beyond_ci")
    slow = {item.path for item in items if item.get_closest_marker("slow")}
    items.sort(key=lambda item: item.path not in slow)
    missing = _missing()
    for item in items:
        if item.get_closest_marker("root") and missing:
            item.add_marker(pytest.mark.skip(reason=f"needs {missing}"))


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
