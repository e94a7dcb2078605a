"""docs/examples/compose.yaml, with a real Compose, dockerd and ringipam daemon."""

import shutil
from pathlib import Path

import pytest
from daemons import until
from dockerlab import IMAGE, DockerLab, missing, run

FILE = Path(__file__).parents[2] / "docs/examples/compose.yaml"
MISSING = missing() or ("" if shutil.which("docker-compose") else "docker-compose")

pytestmark = [pytest.mark.root, pytest.mark.skipif(bool(MISSING), reason=f"needs {MISSING}")]


@pytest.mark.long
def test_the_services_have_leased_addresses_and_reach_each_other_until_they_are_taken_down() -> None:
    with DockerLab(1) as lab:
        (host,) = lab.start()
        host.docker("tag", IMAGE, "busybox")

        def compose(*arguments: str) -> str:
            return run("docker-compose", "-H", f"unix://{host.docker_socket}", "-f", str(FILE), *arguments).strip()

        compose("up", "-d")

        web, client = (host.docker("ps", "-qf", f"label=com.docker.compose.service={one}") for one in ("web", "client"))
        addresses = {host.address(one, "examples_default") for one in (web, client)}
        assert len(addresses) == 2
        assert host.endpoints() == addresses
        assert host.docker("exec", client, "busybox", "wget", "-qO-", "http://web/hostname") == web

        compose("down")

        until("no lease of a container is left", lambda: not host.endpoints(), 60)
