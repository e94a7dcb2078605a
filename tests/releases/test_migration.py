"""The data of release 0.1 opens whole, whatever happens during its migration."""

import re
import shutil
import sqlite3
import subprocess
import sys
from collections import Counter
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from daemons import until
from effort import times
from release import Release
from write_data import Host, ask, running

from ringipam import Config, open_node
from ringipam.core.durable import Stored
from ringipam.core.wire.members import Standing
from ringipam.errors import StoreError
from ringipam.model.address import number_of, parse_address, parse_subnet
from ringipam.model.lease import is_own_gateway
from ringipam.node.store.earlier import KEPT
from ringipam.node.store.inspection import inspect
from ringipam.node.store.store import Store

pytestmark = pytest.mark.long


HOSTS = ("h1", "h2", "h3", "ipv4", "ipv6")
IPV4 = "10.32.0.0/20"
IPV6 = "fd00:32::/64"
TODAY = (sys.executable, "-m", "ringipam")
OPEN = """
import sys
from pathlib import Path
from ringipam.node.store.store import Store
Store.open(Path(sys.argv[1])).close()
"""
FILE_CALLS = "fsync,fdatasync,pwrite64,rename,unlink,ftruncate"
MOMENTS = times(3, 6)
"""How often to kill at each kind of call."""


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Release:
    return Release("a8de303", tmp_path_factory.mktemp("release"))


@pytest.fixture
def data(release: Release, tmp_path: Path) -> Path:
    return shutil.copytree(release.data, tmp_path / "data")


def opened(directory: Path) -> Stored:
    store = Store.open(directory)
    try:
        return store.load()
    finally:
        store.close()


def leases(stored: Stored) -> list[dict[str, Any]]:
    return sorted((lease.as_json() for lease in stored.leases.values()), key=str)


@pytest.mark.parametrize("host", HOSTS)
def test_every_lease_keeps_its_id_address_class_labels_and_number(release: Release, data: Path, host: str) -> None:
    assert leases(opened(data / host)) == sorted(release.expected[host]["leases"], key=str)
    assert inspect(data / host).sound


@pytest.mark.parametrize("host", HOSTS)
def test_the_host_keeps_the_ids_and_the_history_of_its_first_ring(release: Release, data: Path, host: str) -> None:
    with closing(sqlite3.connect(data / host / "ringipam.db")) as db:
        before = dict(db.execute("SELECT key, value FROM meta"))
        published = dict(db.execute("SELECT number, head FROM published"))

    stored = opened(data / host)

    assert {key: stored.meta[key] for key in ("peer", "cluster", "commit", "boots")} == {
        key: before[key] for key in ("peer", "cluster", "commit", "boots")
    }
    assert stored.published == published


def test_a_host_owns_what_its_own_data_gave_it_in_both_rings_and_nothing_else(release: Release, data: Path) -> None:
    for host in ("h1", "h2", "h3"):
        rings = release.expected[host]["rings"]
        mine = [f"{ring['status']['peer']['name']}.{ring['status']['peer']['uid']}" for ring in rings]
        stored = opened(data / host)
        for ring in rings:
            for token in ring["ring"]:
                claim = stored.tokens[max(at for at in stored.tokens if at <= parse_address(token["first"]))]
                if token["owner"] in mine:
                    assert claim.owner == mine[0]
                else:
                    assert (claim.owner, claim.version) == (token["owner"], token["version"])
        assert stored.members[mine[1]].standing is Standing.LEFT


def test_a_released_address_is_free_again(release: Release, data: Path) -> None:
    for host in HOSTS:
        held = {number_of(lease.address) for lease in opened(data / host).leases.values()}
        assert release.expected[host]["released"]
        assert not held & set(map(parse_address, release.expected[host]["released"]))


def test_a_gateway_of_docker_stays_shared(release: Release, tmp_path: Path) -> None:
    """Otherwise it would end with this host's network, and a container elsewhere could get the router's address."""
    host = Host(release.program, tmp_path, "h1", "127.0.0.1:0", options=("--iprange", "10.32.0.0/20"))
    host.start()
    try:
        until("it answers", host.answers, 60)
        options = {"RequestAddressType": "com.docker.network.gateway"}
        gateway = {"PoolID": "local:10.32.5.0/24", "Address": "", "Options": options}
        until("Docker is served", host.docker.exists, 60)
        ask(host.docker, "/IpamDriver.RequestAddress", gateway)
    finally:
        host.kill()

    [lease] = opened(host.data).leases.values()

    assert lease.id == "gateway:10.32.5.0/24"
    assert not is_own_gateway(lease)
    assert inspect(host.data).sound


def configured(directory: Path, *ranges: str) -> Config:
    return Config(ranges, name="h1", data_dir=directory, listen="127.0.0.1:0", insecure=True)


def test_a_host_with_two_rings_starts_with_a_second_iprange(release: Release, data: Path) -> None:
    expected = release.expected["h1"]["leases"]
    without_ipv6 = Host(TODAY, data, "h1", "127.0.0.1:0", options=("--iprange", IPV4, "--routes", "off"))
    assert "add their range with a second --iprange" in without_ipv6.refuses()

    host = Host(TODAY, data, "h1", "127.0.0.1:0", options=(*without_ipv6.options, "--iprange", IPV6))
    with running([host]):
        found = ask(host.socket, "/v1/leases")["leases"]
        ranges = ask(host.socket, "/v1/ring")["ranges"]
        new = [ask(host.socket, "/v1/leases", {"id": "new", "subnet": subnet})["address"] for subnet in ranges]

    assert ranges == [IPV4, IPV6]
    assert sorted(found, key=str) == sorted(expected, key=str)
    assert [parse_address(address) in parse_subnet(IPV6).range for address in new] == [False, True]
    assert not set(new) & {lease["address"] for lease in expected}


async def test_a_node_for_ipv4_alone_does_not_take_the_ring_of_ipv6(release: Release, data: Path) -> None:
    with pytest.raises(StoreError, match="open that of IPv6 first"):
        async with open_node(configured(data / "h1", IPV4)):
            pass

    async with (
        open_node(configured(data / "h1/ipv6", IPV6)) as second,
        open_node(configured(data / "h1", IPV4)) as first,
    ):
        found = [lease.lease for node in (first, second) for lease in await node.leases()]

    assert sorted(found) == sorted(one["lease"] for one in release.expected["h1"]["leases"])
    with pytest.raises(StoreError, match="a node for each family"):
        async with open_node(configured(data / "h1", IPV4, IPV6)):
            pass


# ── interruptions ────────────────────────────────────────────────────────────────────────────────


def traced(directory: Path, *options: str) -> int:
    command = ["strace", "-f", "-o", f"{directory}.trace", *options, sys.executable, "-c", OPEN, str(directory)]
    return subprocess.run(command, check=False, capture_output=True).returncode


@pytest.mark.skipif(shutil.which("strace") is None, reason="needs strace")
@pytest.mark.effort
def test_a_kill_at_any_moment_of_the_migration_loses_nothing(data: Path, tmp_path: Path) -> None:
    undisturbed = shutil.copytree(data / "h1", tmp_path / "undisturbed")
    assert traced(undisturbed, "--decode-fds=path", "-e", f"trace={FILE_CALLS}") == 0
    trace = Path(f"{undisturbed}.trace").read_text()
    calls = Counter(re.findall(r"^\d+ +(\w+)\(", trace, re.MULTILINE))
    assert calls.keys() >= {"pwrite64", "rename", "unlink"}
    assert re.search(r"sync\(\d+<.*-wal>", trace), "SQLite syncs its log, by fsync or fdatasync as it was built"
    whole = opened(undisturbed)

    for call, count in calls.items():
        for moment in range(1, count + 1, max(1, count // MOMENTS)):
            directory = shutil.copytree(data / "h1", tmp_path / f"{call}-{moment}")
            assert traced(directory, "-e", f"inject={call}:signal=KILL:when={moment}"), f"not killed at {call} {moment}"
            assert opened(directory) == whole, f"killed at {call} {moment} of {count}"


def test_no_release_starts_from_the_copy(release: Release, data: Path, tmp_path: Path) -> None:
    opened(data / "h1")
    for number, copy in enumerate((data / "h1" / KEPT, data / "h1" / "ipv6" / KEPT)):
        directory = tmp_path / str(number)
        directory.mkdir()
        shutil.copy(copy, directory / "ringipam.db")

        with pytest.raises(StoreError, match="a copy from before an upgrade"):
            Store.open(directory)
        where = ("--data-dir", str(directory), "--socket", str(tmp_path / "s"), "--listen", "127.0.0.1:0")
        command = [*release.program, "launch", "--iprange", "10.32.0.0/20", "--name", "h1", *where]
        old = subprocess.run(command, check=False, capture_output=True, text=True, timeout=30)
        assert old.returncode == 1
        assert "not a database of ringipam" in old.stderr


@pytest.mark.parametrize("ring", ["", "ipv6"])
def test_damaged_data_are_refused_and_left_as_they_are(data: Path, ring: str) -> None:
    with closing(sqlite3.connect(data / "h1" / ring / "ringipam.db")) as db, db:
        db.execute("UPDATE leases SET id = 'somebody' WHERE lease = (SELECT max(lease) FROM leases)")
    files = {file: file.read_bytes() for file in data.rglob("*.db")}

    with pytest.raises(StoreError, match="is damaged"):
        Store.open(data / "h1")

    assert {file: file.read_bytes() for file in data.rglob("*.db")} == files
