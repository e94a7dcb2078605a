"""A daemon works with any one feature, and without all of them."""

from __future__ import annotations

import sys

import pytest
from process import Daemon

from ringipam.features import FEATURES


def having(*features: str) -> tuple[str, ...]:
    """Return the command of a build that has only these features."""
    script = f"""
import sys
import ringipam.features
ringipam.features.FEATURES = {features!r}
from ringipam.cli import main
sys.exit(main())
"""
    return sys.executable, "-c", script


@pytest.mark.parametrize("features", [(), *((one,) for one in FEATURES)], ids=lambda names: "".join(names) or "none")
def test_a_daemon_allocates_and_stops(daemon: Daemon, features: tuple[str, ...]) -> None:
    daemon.program = having(*features)

    with daemon.start() as client:
        assert client.allocate("web").id == "web"

    assert daemon.stop() == 0
    assert "Traceback" not in daemon.log


@pytest.mark.parametrize(
    ("option", "value", "feature"), [("--dhcp", "own", "machines"), ("--routes", "direct", "routes")]
)
def test_an_option_of_an_absent_feature_is_refused(daemon: Daemon, option: str, value: str, feature: str) -> None:
    daemon.program = having()
    daemon.options += (option, value)

    assert f"{option} needs the feature {feature}" in daemon.refuses_to_start()
