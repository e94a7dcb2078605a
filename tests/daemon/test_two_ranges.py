"""Real daemons that serve an IPv4 and an IPv6 range: how they join, survive `kill -9`, and get another range."""

import random
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path

import pytest
from daemons import until
from process import PROGRAM, Daemon
from support.commands import cli

from ringipam import Client, DaemonUnreachableError, Lease

pytestmark = pytest.mark.long


FOUR, SIX = "10.32.0.0/12", "fd00:32::/48"
KILLS = 10


@pytest.fixture
def first(tmp_path: Path) -> Iterator[Daemon]:
    daemon = Daemon(tmp_path / "h1", options=("--iprange", SIX, "--listen", "127.0.0.1:0"))
    yield daemon
    if daemon.process is not None and daemon.process.poll() is None:
        daemon.kill()


def listening(daemon: Daemon) -> str:
    """The address that the daemon listens on, from its log."""
    until("it says where it listens", lambda: "listening on " in daemon.log, 60)
    return daemon.log.rpartition("listening on ")[2].split()[0]


def test_a_second_host_needs_no_range_and_both_issue_addresses_of_both_families(first: Daemon, tmp_path: Path) -> None:
    with ExitStack() as stack:
        one = stack.enter_context(first.start())
        command = [*PROGRAM, "launch", "--name", "h2", "--data-dir", str(tmp_path / "h2")]
        command += ["--socket", str(tmp_path / "s2"), "--listen", "127.0.0.1:0", listening(first)]
        second = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        stack.callback(second.wait)
        stack.callback(second.kill)
        other = stack.enter_context(Client(tmp_path / "s2"))
        status = [*PROGRAM, "status", "--socket", str(tmp_path / "s2")]
        until("the second host has a socket", (tmp_path / "s2").exists, 60)
        until("it answers", lambda: subprocess.run(status, capture_output=True, check=False).returncode == 0, 60)

        leases = [lease for i in range(8) for c in (other, one) for lease in c.allocate_all(f"c{i}", [FOUR, SIX])]

        assert len({lease.address for lease in leases}) == 32
        assert {type(lease.address) for lease in leases} == {IPv4Address, IPv6Address}
        until("equal rings", lambda: one.ring() == other.ring(), 60)
        assert {lease.lease for lease in one.leases(cluster=True)} == {lease.lease for lease in leases}
        shown = cli(first, "status").stdout
        assert (FOUR in shown, SIX in shown) == (True, True)
        assert len(cli(first, "lookup", "c1").stdout.splitlines()) == 2
        assert cli(first, "release", "c1").returncode == 0
        assert cli(first, "lookup", "c1").returncode == 1


def test_of_two_addresses_that_were_asked_for_together_a_kill_leaves_both_or_none(first: Daemon) -> None:
    chance = random.Random(2026)
    granted: dict[str, Lease] = {}
    for kill in range(KILLS):
        client = first.start()
        _check(client.leases(), granted)
        under_way = threading.Thread(target=_allocate_while_it_lives, args=(client, kill, granted))
        under_way.start()
        time.sleep(chance.uniform(0.02, 0.2))
        first.kill()
        under_way.join(timeout=30)
        assert not under_way.is_alive()
        client.close()

    with first.start() as client:
        _check(client.leases(), granted)
    assert {lease.address.version for lease in granted.values()} == {4, 6}


def _allocate_while_it_lives(client: Client, kill: int, granted: dict[str, Lease]) -> None:
    with suppress(DaemonUnreachableError):
        for number in range(100_000):
            granted.update({lease.lease: lease for lease in client.allocate_all(f"k{kill}-{number}", [FOUR, SIX])})


def _check(found: list[Lease], granted: dict[str, Lease]) -> None:
    assert {lease.lease for lease in found} >= set(granted)
    assert len({lease.address for lease in found}) == len(found)
    families: dict[str, set[int]] = {}
    for lease in found:
        families.setdefault(lease.id, set()).add(lease.address.version)
    assert all(versions == {4, 6} for versions in families.values())


def test_a_ring_gets_a_range_by_the_command_and_not_by_a_restart(daemon: Daemon) -> None:
    with daemon.start() as client:
        four = client.allocate("c1")
    assert daemon.stop() == 0

    one_range = daemon.options
    daemon.options = (*one_range, "--iprange", SIX)
    assert f"manages {FOUR}, not {SIX}: start without that --iprange" in daemon.refuses_to_start()

    daemon.options = one_range
    with daemon.start() as client:
        assert cli(daemon, "range", "add", SIX, "--yes").stdout == f"this cluster manages {FOUR}, {SIX}\n"
        six = client.allocate("c1", SIX)
        assert client.lookup("c1") == [four, six]
    assert daemon.stop() == 0

    daemon.options = (*one_range, "--iprange", SIX)
    with daemon.start() as client:
        assert client.lookup("c1") == [four, six]
