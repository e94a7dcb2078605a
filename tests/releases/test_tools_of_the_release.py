"""The commands and the CNI program of the release before work with today's daemon."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from release import LATEST, Release
from write_data import Host, ask, running

TODAY = (sys.executable, "-m", "ringipam")
IPV4 = "10.47.229.0/24"
"""No other test uses it. A daemon keeps a lease of CNI while any process of the machine has its address."""
IPV6 = "fd00:47:229::/64"


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Release:
    return Release(LATEST, tmp_path_factory.mktemp("release"))


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    options = ("--iprange", IPV4, "--iprange", IPV6, "--routes", "off")
    host = Host(TODAY, tmp_path_factory.mktemp("host"), "h1", "127.0.0.1:0", options=options)
    with running([host]):
        yield host


def test_the_commands_show_both_ranges(release: Release, host: Host) -> None:
    def command(*words: str) -> str:
        arguments = [*release.program, *words, "--socket", str(host.socket)]
        done = subprocess.run(arguments, capture_output=True, text=True, check=False, timeout=60)
        assert done.returncode == 0, done.stderr
        return done.stdout

    addresses = command("allocate", "web", "--subnet", IPV4, "--subnet", IPV6).split()
    status = command("status")
    ring = command("ring")

    assert len(addresses) == 2
    assert IPV4 in status
    assert IPV6 in status
    assert {"10.47.229.0", "fd00:47:229::"} <= set(ring.split())
    assert command("peers") == "no other peers\n"
    assert command("conflicts") == "no conflicts\n"
    command("release", "web")
    assert ask(host.socket, "/v1/leases?id=web")["leases"] == []


@pytest.mark.needs("cc")
def test_the_cni_program_gets_and_releases_an_address(release: Release, host: Host, tmp_path: Path) -> None:
    program = tmp_path / "ringipam"
    source = release.source / "ringipam/runtimes/cni/program/ringipam.c"
    subprocess.run(["cc", "-std=c99", "-o", program, source], check=True)

    def call(command: str) -> str:
        config = {"cniVersion": "1.1.0", "name": "net", "ipam": {"type": "ringipam", "subnet": IPV4}}
        environment = {
            "CNI_COMMAND": command,
            "CNI_CONTAINERID": "c1",
            "CNI_IFNAME": "eth0",
            "CNI_NETNS": "/proc/self/ns/net",
            "CNI_NETNS_OVERRIDE": "1",
            "CNI_PATH": str(tmp_path),
            "RINGIPAM_SOCKET": str(host.socket),
            "RINGIPAM_CNI_DIR": str(tmp_path),
        }
        return subprocess.check_output([program], input=json.dumps(config), env=environment, text=True, timeout=60)

    def leased() -> list[str]:
        return [f"{lease['address']}/24" for lease in ask(host.socket, "/v1/leases")["leases"]]

    [added] = json.loads(call("ADD"))["ips"]
    assert added["address"] in leased()

    assert call("DEL") == ""
    assert added["address"] not in leased()
