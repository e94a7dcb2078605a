"""A daemon works with any one feature, and a daemon, the library and the simulator without any."""

import subprocess
import sys
from ipaddress import ip_address, ip_network
from pathlib import Path

import pytest
from process import Daemon

from ringipam.features import FEATURES

pytestmark = pytest.mark.long


ROOT = Path(__file__).parents[2]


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


@pytest.mark.parametrize(
    "program",
    [
        """
import trio
from ringipam import Config, open_node

async def main():
    async with open_node(Config("10.32.0.0/12", name="h1", listen="127.0.0.1:0", data_dir=sys.argv[1])) as node:
        print((await node.allocate("web")).address)

trio.run(main)
""",
        """
from ringipam.api.leases import Allocate
from sim.assembly import World

world = World(hosts=3, address_range="10.32.0.0/12", init="consensus=3", checked=False)
request = world.ask("h1", Allocate("web", None, 10_000))
world.run_until(lambda: not request.open, 10_000)
print(request.answer.lease.address)
""",
    ],
    ids=["library", "simulator"],
)
def test_a_node_without_features_allocates(tmp_path: Path, program: str) -> None:
    script = f"import sys, ringipam.features\nringipam.features.FEATURES = ()\n{program}"
    command = [sys.executable, "-c", script, str(tmp_path / "data")]

    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=60)

    assert done.returncode == 0, done.stderr
    assert ip_address(done.stdout.strip()) in ip_network("10.32.0.0/12")
