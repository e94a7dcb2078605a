"""The package's script before a removal gives Docker its name servers back (docs/install.md#remove)."""

import json
import shutil
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from lab import Lab

from packages.deb import SCRIPTS

sys.path.insert(0, str(Path(__file__).parent.parent / "features/setup"))

from installations import ENVIRONMENT, PYTHON, Installation, result

LACKING = [name for name in ("useradd", "setpriv") if not shutil.which(name)]
pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.feature("setup", "dns"),
    pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}"),
]
FILE = "etc/docker/daemon.json"
OF_THE_OPERATOR = {"dns": ["198.51.100.53"], "log-driver": "local"}


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Installation]:
    """Its default bridge is connected. The range has Docker's usual subnet, and DNS has settings of its own."""
    with Lab(tmp_path, 1) as lab, closing(Installation(lab.hosts[0])) as host:
        host.pretend_programs("dockerd")
        host.shell(f"mkdir -p /etc/docker /etc/ringipam; echo '{json.dumps(OF_THE_OPERATOR)}' > /{FILE}")
        settings = 'iprange = "172.17.0.0/16"\ndns_listen = "169.254.7.7"\ndns_domain = "site.test"\n'
        (host.root / "etc/ringipam/ringipam.toml").write_text(settings)
        host.json("setup", "--dns", "--docker-bridge")
        assert docker_settings(host)["dns"] == ["169.254.7.7"]
        yield host


def docker_settings(host: Installation) -> dict[str, object]:
    return json.loads((host.root / FILE).read_text())


def prerm(host: Installation, action: str) -> str:
    """Run the script, which must succeed, with the package's files in the host's own /mnt. Return what it says."""
    variables = " ".join(f"{name}={value}" for name, value in ENVIRONMENT.items())
    (host.root / "mnt/prerm").write_text((SCRIPTS / "prerm").read_text().replace("/usr/", "/mnt/"))
    (host.root / "mnt/bin/ringipam").write_text(f'#!/bin/sh\nexec {PYTHON} -m ringipam "$@"\n')
    (host.root / "mnt/bin/ringipam").chmod(0o755)
    return host.shell(f"env {variables} sh /mnt/prerm {action} 2>&1")


def stop_the_daemon(host: Installation) -> None:
    host.shell(f"kill {host.daemon()}; flock --timeout 60 /var/lib/ringipam true")


def test_a_removal_without_a_daemon_restores_dockers_file_and_keeps_the_lease(host: Installation) -> None:
    connected = docker_settings(host)
    leases = result(host.start("lookup", "docker:bridge", "--json"))
    stop_the_daemon(host)
    assert prerm(host, "upgrade 9.9") == ""
    assert docker_settings(host) == connected

    assert "systemctl restart docker" in prerm(host, "remove")

    assert docker_settings(host) == {**OF_THE_OPERATOR, "bip": "172.18.0.1/16"}
    assert prerm(host, "remove") == ""

    host.json("setup", "--docker-bridge")  # the package is back
    assert result(host.start("lookup", "docker:bridge", "--json")) == leases
    assert docker_settings(host) == connected


def test_a_removal_leaves_a_restored_file_alone_and_still_asks_for_a_restart(host: Installation) -> None:
    restored = json.dumps({**OF_THE_OPERATOR, "bip": "192.168.90.1/24"})
    (host.root / FILE).write_text(restored)
    stop_the_daemon(host)

    said = prerm(host, "remove")

    assert "is restored already" in said
    assert "systemctl restart docker" in said
    assert (host.root / FILE).read_text() == restored


def test_a_removal_goes_on_after_a_failure_and_needs_no_data(host: Installation) -> None:
    stop_the_daemon(host)
    host.shell(f"rm -r /var/lib/ringipam; mkdir -p /mnt/lib/ringipam/copies; cp /{FILE} /mnt; echo , >> /{FILE}")

    said = prerm(host, "remove")

    assert "daemon.json is not JSON" in said
    assert "set bip to a free subnet" in said
    assert not (host.root / "mnt/lib/ringipam/copies").exists()

    host.shell(f"cp /mnt/daemon.json /{FILE}")
    prerm(host, "remove")
    assert docker_settings(host) == {**OF_THE_OPERATOR, "bip": "172.18.0.1/16"}
