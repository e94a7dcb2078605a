"""Hosts go from the real package of release 0.7, which used the system's Python, to today's package, and back.

The package of 0.7 is built from its commit, so these tests need the history of the repository.
"""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from daemons import until
from debians import MARKS, Debian, System, build_last_release, build_package, clean_hosts

from benchmarks.upgrade import upgrade
from packages.tools import VERSION

pytestmark = [pytest.mark.beyond_ci, *MARKS, pytest.mark.feature("setup")]
PASSWORD = "Büro im Süden, zweiter Stock\n"
PASSWORD_FILE = "/etc/ringipam/password"
Packages = tuple[Path, Path]


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Packages:
    """The package of 0.7, and today's."""
    return build_last_release(tmp_path_factory.mktemp("release")), build_package(tmp_path_factory.mktemp("today"))


@pytest.fixture(params=["bookworm", "trixie"])
def hosts(request: pytest.FixtureRequest, packages: Packages, tmp_path: Path) -> Iterator[list[Debian]]:
    """A ring of two hosts with 0.7. The password file of host2 is in Latin-1."""
    with clean_hosts(System(request.param, ("nftables",)), 2, tmp_path) as (hosts, _):
        for host, encoding in zip(hosts, ("utf-8", "latin-1"), strict=True):
            for package, name in zip(packages, ("older", "newer"), strict=True):
                host.run(f"mv {host.machine.receive(package)} /srv/{name}.deb")
            host.machine.path("/root/password").write_text(PASSWORD, encoding)
            host.run("apt-get install -y /srv/older.deb")
        hosts[0].run("ringipam setup --yes --password-file password --iprange 10.32.0.0/12")
        hosts[1].run("ringipam setup --yes --password-file password host1")
        yield hosts


def daemon(host: Debian) -> str:
    return host.run("systemctl show --value --property MainPID ringipam")


def has_the_systems_python(host: Debian) -> bool:
    """Whether the running daemon has."""
    return host.run(f"readlink /proc/{daemon(host)}/exe").startswith("/usr/bin/python3")


def wait_for_the_link(host: Debian) -> None:
    until("the hosts are linked", lambda: json.loads(host.run("ringipam status --json"))["peers"]["alive"] == 1, 60)


def leases(host: Debian) -> list[tuple[str, str]]:
    return [(lease["id"], lease["address"]) for lease in json.loads(host.run("ringipam list --json"))["leases"]]


def test_a_ring_is_upgraded_under_load_and_keeps_its_leases_and_its_password(hosts: list[Debian]) -> None:
    host1, host2 = hosts
    for host in hosts:
        host.run(f"for number in 1 2 3; do ringipam allocate {host.name}-$number; done")
        assert has_the_systems_python(host)
    before = [leases(host) for host in hosts]

    upgrade(host1.machine, "/srv/newer.deb")
    assert not has_the_systems_python(host1)
    assert host1.run("ringipam --version") == f"ringipam {VERSION}"
    wait_for_the_link(host1)

    # Commands work in the middle of the upgrade. At its end, the daemon with the refused file runs on.
    earlier = daemon(host2)
    host2.run("dpkg --unpack /srv/newer.deb")
    assert leases(host2) == before[1]
    said = host2.run("dpkg --configure ringipam 2>&1")
    assert f"{PASSWORD_FILE}: it is not text in UTF-8: save it as UTF-8 without a byte order mark" in said
    assert daemon(host2) == earlier
    host2.run("ringipam allocate meanwhile; ringipam release meanwhile")

    # The command of the manual gives the key that the other host has, and the system's Python is needed no more.
    host2.run(f"iconv --from-code latin1 --to-code utf-8 --output {PASSWORD_FILE} {PASSWORD_FILE}")
    host2.run("apt-get purge -y --autoremove python3; systemctl restart ringipam")
    assert not has_the_systems_python(host2)
    wait_for_the_link(host2)

    upgrade(host1.machine, "/srv/older.deb")
    assert has_the_systems_python(host1)
    wait_for_the_link(host1)
    assert [leases(host) for host in hosts] == before

    for host in hosts:
        host.run("apt-get purge -y ringipam")
        assert not host.machine.path("/usr/lib/ringipam").exists()
