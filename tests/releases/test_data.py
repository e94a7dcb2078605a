"""The data of every release serve today's code. The latest release can take them back (docs/operations/upgrade.md)."""

import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from importlib.metadata import version
from pathlib import Path
from secrets import token_hex
from typing import Any

import pytest
from daemons import until
from lab import run
from release import FIRST, HERE, LATEST, RELEASES, WITH_A_PROMISE, Release
from support.releases import with_features
from write_data import ADOPTED, MANY_POOLS, MOVE_GUEST, WITH_ROUTES, Host, ask, has_floor, running, schema

from ringipam.node.store.schema import AFTER_PROMISE

pytestmark = pytest.mark.long


TODAY = (sys.executable, "-m", "ringipam")
WITHOUT_MIGRATION = [commit for commit in RELEASES if commit != FIRST]
"""test_migration.py has the data of the first release."""
WITH_A_TUNNEL = [commit for commit in RELEASES if WITH_ROUTES in Release(commit, Path()).expected]
in_both_formats = pytest.mark.parametrize("has_promised", [False, True], ids=["format 2", "format 3"])


def free_endpoints(count: int) -> list[str]:
    with ExitStack() as stack:
        taken = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{listener.getsockname()[1]}" for listener in taken]


def hosts_of(release: Release, program: Sequence[str]) -> list[Host]:
    """The ring whose data this release has written, with a `program` that opens it."""
    names = [name for name in release.expected if name != WITH_ROUTES]
    endpoints = free_endpoints(len(names))
    return [
        Host(
            *(program, release.data, name, endpoints[number]),
            *(endpoint for endpoint in endpoints if endpoint != endpoints[number]),
            options=release.expected[name]["options"],
        )
        for number, name in enumerate(names)
    ]


def check(found: Any, expected: Any, *, new: str = "") -> None:
    """Check an object or a list of objects. Today's may have more fields. The field `new` differs."""
    if isinstance(expected, dict):
        found, expected = [found], [expected]
    assert len(found) == len(expected)
    for one, before in zip(found, expected, strict=True):
        assert {key: one.get(key) for key in before if key != new} == {key: before[key] for key in before if key != new}


def known_part(found: Any, expected: Any) -> Any:
    """Return an answer without the fields that `expected` lacks, at any depth."""
    if isinstance(found, dict) and isinstance(expected, dict):
        return {key: known_part(value, expected[key]) for key, value in found.items() if key in expected}
    if isinstance(found, list) and isinstance(expected, list) and len(found) == len(expected):
        return list(map(known_part, found, expected, strict=True))
    return found


def compare(hosts: Sequence[Host], release: Release) -> None:
    """Check that the hosts have every lease, the whole plan and the same ring."""
    until("all hosts are ready", lambda: all(host.is_ready(len(hosts) - 1) for host in hosts), 60)
    for host in hosts:
        expected = release.expected[host.name]
        (ring,) = expected["rings"]
        check(host.json("list")["leases"], expected["leases"])
        check(ask(host.socket, "/v1/machines")["machines"], expected["machines"])
        status = ask(host.socket, "/v1/status")
        check({**status, "universe": status["ranges"][0]["range"]}, ring["status"])  # its name up to release 0.6
        check(ask(host.socket, "/v1/peers")["peers"], ring["peers"], new="address")
        assert host.json("export")["plan"] == expected["plan"]
        assert ask(host.socket, "/v1/conflicts")["conflicts"] == ring["conflicts"] == []
        for target, answer in expected.get("views", {}).items():
            assert known_part(ask(host.socket, target), answer) == answer, target


@pytest.fixture
def inside() -> Iterator[tuple[str, ...]]:
    """The words that run a command in a network namespace of this test."""
    name = f"data-{token_hex(4)}"
    run("ip", "netns", "add", name)
    try:
        run("ip", "-n", name, "link", "set", "lo", "up")
        yield "ip", "netns", "exec", name
    finally:
        for process in run("ip", "netns", "pids", name).split():  # wireguard-go outlasts its daemon
            os.kill(int(process), signal.SIGTERM)
        run("ip", "netns", "delete", name)


def test_every_release_before_this_one_has_its_data_tested() -> None:
    page = (HERE.parents[1] / "docs/operations/upgrade.md").read_text()
    commits = dict(re.findall(r"^\| 0\.(\d+) \| `(\w+)` \|", page, re.MULTILINE))
    today = int(version("ringipam").split(".")[1])

    assert list(commits) == [str(number) for number in range(1, today)]
    assert set(commits.values()) == {FIRST, *WITHOUT_MIGRATION}
    assert commits[str(today - 1)] == LATEST


@pytest.mark.parametrize("commit", with_features(WITHOUT_MIGRATION))
def test_the_data_of_a_release_open_whole(tmp_path: Path, commit: str) -> None:
    release = Release(commit, tmp_path)
    hosts = hosts_of(release, TODAY)

    with running(hosts):
        compare(hosts, release)


@pytest.mark.parametrize("commit", with_features(WITH_A_PROMISE))
def test_the_data_of_a_ring_with_a_floor_open_whole(tmp_path: Path, commit: str) -> None:
    release = Release(commit, tmp_path, has_promised=True)
    hosts = hosts_of(release, TODAY)
    assert {schema(host.data) for host in hosts} == {AFTER_PROMISE}

    with running(hosts):
        compare(hosts, release)
        assert hosts[1].cli("allocate", "new", "--pool", f"p{MANY_POOLS - 1}").endswith("/28")

    assert all(has_floor(host.data) for host in hosts)


@in_both_formats
@pytest.mark.parametrize("commit", with_features(WITH_A_PROMISE))
def test_an_adopted_claim_stays_with_its_holder(tmp_path: Path, commit: str, has_promised: bool) -> None:
    release = Release(commit, tmp_path, has_promised=has_promised)
    hosts = hosts_of(release, TODAY)

    with running(hosts):
        until("all hosts are ready", lambda: all(host.is_ready(len(hosts) - 1) for host in hosts), 60)
        (lease,) = hosts[1].json("list", "--cluster", "--label", "ringipam.adopted=h4")["leases"]
        address = f"{lease['address']}/{lease['prefix_len']}"
        with pytest.raises(AssertionError, match=f"in use by {ADOPTED}"):
            hosts[1].cli("claim", "other", address)
        assert hosts[1].cli("claim", ADOPTED, address) == address


@pytest.mark.root
@pytest.mark.needs("nft")
@in_both_formats
@pytest.mark.parametrize("commit", with_features(WITH_A_PROMISE))
def test_a_guest_that_has_moved_is_connected_without_its_first_host(
    tmp_path: Path, commit: str, has_promised: bool, inside: tuple[str, ...]
) -> None:
    """A further move would need h1, which owns the address."""
    release = Release(commit, tmp_path, has_promised=has_promised)
    _, h2, h3 = hosts_of(release, (*inside, *TODAY))
    with running([h2]):
        try:
            h3.start("--routes", "direct")
            until("h3 answers", h3.answers, 60)
            until("h3 is ready", lambda: h3.is_ready(1), 60)

            done = subprocess.run(
                [*inside, sys.executable, "-c", MOVE_GUEST, h3.socket], capture_output=True, text=True, check=False
            )
        finally:
            h3.kill()

    assert done.returncode == 0, done.stderr


@pytest.mark.sample
@pytest.mark.root
@pytest.mark.skipif(not all(map(shutil.which, ("nft", "wireguard-go"))), reason="needs nft and wireguard-go")
@pytest.mark.parametrize("commit", with_features(WITH_A_TUNNEL))
def test_a_host_keeps_the_leases_of_its_guest_and_its_tunnel(
    tmp_path: Path, commit: str, inside: tuple[str, ...]
) -> None:
    release = Release(commit, tmp_path)
    expected = release.expected[WITH_ROUTES]
    addresses = [lease["address"] for lease in expected["leases"] if lease["id"] == "gateway:tunnel"]
    host = Host((*inside, *TODAY), release.data, WITH_ROUTES, *free_endpoints(1), options=expected["options"])
    assert (len(addresses), len(expected["leases"])) == (2, 3)

    with running([host]):
        until("the tunnel has its addresses", lambda: ask(host.socket, "/v1/tunnels")["addresses"] == addresses, 60)
        compare([host], release)


@in_both_formats
@pytest.mark.parametrize("commit", with_features([LATEST]))
def test_the_latest_release_takes_its_data_back(tmp_path: Path, commit: str, has_promised: bool) -> None:
    release = Release(commit, tmp_path, has_promised=has_promised)
    hosts = hosts_of(release, TODAY)
    before = {schema(host.data) for host in hosts}
    with running(hosts):
        compare(hosts, release)

    downgraded = hosts_of(release, release.program)
    if {schema(host.data) for host in hosts} == before:
        with running(downgraded):
            compare(downgraded, release)
    else:
        for host in downgraded:
            assert re.search("a newer ringipam wrote it .*: install the newer one", host.refuses())
