"""Hosts of 0.1 are upgraded one by one while all issue addresses, although the two releases cannot talk (S31)."""

from __future__ import annotations

import random
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import TypeVar

import pytest
from daemons import until
from release import Release
from write_data import Host

from ringipam import Client, Lease, NotFoundError, RingIpamError

T = TypeVar("T")
TODAY = (sys.executable, "-m", "ringipam")
SUBNETS = ("10.32.0.0/20", "fd00:32::/64")
HELD_MAX = 20


class Load:
    """Allocates and releases addresses of both families on all hosts, and remembers who has which."""

    def __init__(self, sockets: dict[str, Path], held: set[str]) -> None:
        self._sockets = sockets
        self._lock = threading.Lock()
        self.held = held
        self.twice: list[str] = []
        self.issued: dict[str, int] = dict.fromkeys(sockets, 0)
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=self._use, args=(name,)) for name in sockets]
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def _use(self, name: str) -> None:
        mine: list[Lease] = []
        with Client(self._sockets[name]) as client:
            for number in count():
                if self._stop.wait(0.02):
                    return
                if len(mine) < HELD_MAX:
                    lease = self._insist(partial(client.allocate, f"{name}-load-{number}", SUBNETS[number % 2]))
                    self._note(name, lease)
                    mine.append(lease)
                else:
                    lease = mine.pop(random.randrange(len(mine)))
                    with self._lock:  # before the request, as somebody may get the address before the answer arrives
                        self.held.remove(str(lease.address))
                    with suppress(NotFoundError):  # an earlier try has succeeded
                        self._insist(partial(client.release, lease.id, lease=lease.lease))

    def _insist(self, request: Callable[[], T]) -> T:
        """Repeat a request while the host is being upgraded."""
        while True:
            try:
                return request()
            except NotFoundError:
                raise
            except RingIpamError:
                time.sleep(0.1)

    def _note(self, name: str, lease: Lease) -> None:
        with self._lock:
            if str(lease.address) in self.held:
                self.twice.append(f"{lease.address} for {lease.id}")
            self.held.add(str(lease.address))
            self.issued[name] += 1


@pytest.fixture
def release(tmp_path: Path) -> Release:
    return Release("a8de303", tmp_path)


class Cluster:
    """Three hosts of release 0.1. Each has an address of its own, as that release listens at two ports."""

    def __init__(self, release: Release) -> None:
        self._release = release
        network = f"127.{random.randrange(64, 250)}.{random.randrange(250)}"
        self._endpoints = {name: f"{network}.{number}:6783" for number, name in enumerate(("h1", "h2", "h3"), 1)}
        self.hosts: dict[str, Host] = {}

    def start(self, name: str, program: tuple[str, ...]) -> None:
        others = [endpoint for other, endpoint in self._endpoints.items() if other != name]
        options = self._release.expected[name]["options"]
        host = Host(program, self._release.data, name, self._endpoints[name], *others, options=options)
        self.hosts[name] = host
        host.start()
        until(f"{name} answers", host.answers, 60)

    def linked(self) -> bool:
        return all(host.json("status")["peers"]["alive"] == 2 for host in self.hosts.values())


@pytest.fixture
def cluster(release: Release) -> Iterator[Cluster]:
    cluster = Cluster(release)
    yield cluster
    for host in cluster.hosts.values():
        host.kill()


def test_hosts_are_upgraded_one_by_one_under_load(release: Release, cluster: Cluster) -> None:
    names = ("h1", "h2", "h3")
    for name in names:
        cluster.start(name, release.program)
    until("all know each other", cluster.linked, 60)
    known = {lease["address"] for name in names for lease in release.expected[name]["leases"]}
    load = Load({name: host.socket for name, host in cluster.hosts.items()}, known)
    try:
        for name in names:
            until("all hosts issue addresses", progress(load), 60)
            cluster.hosts[name].stop()
            cluster.start(name, TODAY)
            until("all hosts issue addresses", progress(load), 60)
            if name != "h3":
                with pytest.raises(AssertionError, match="nobody can be removed before"):
                    cluster.hosts[name].cli("remove-peer", "h3", "--off", "--yes")
        until("all know each other", cluster.linked, 60)
        until("all hosts issue addresses", progress(load), 60)
    finally:
        load.stop()

    assert load.twice == []
    for name, host in cluster.hosts.items():
        leases = host.json("list")["leases"]
        assert [lease for lease in release.expected[name]["leases"] if lease not in leases] == []
        until(f"{name} has nothing to complain about", lambda host=host: not host.json("status")["warnings"], 60)
        assert host.json("conflicts")["conflicts"] == []
    until("one peer of each host owns everything", lambda: len(owners(cluster.hosts["h1"])) == 3, 60)


def test_a_host_that_breaks_down_before_its_upgrade_is_removed_as_the_manual_says(cluster: Cluster) -> None:
    for name in ("h1", "h2"):
        cluster.start(name, TODAY)
    h1 = cluster.hosts["h1"]
    until("h1 hears h2", lambda: "h2" not in str(h1.json("status")["warnings"]), 60)

    assert "removed h3." in h1.cli("remove-peer", "h3", "--off", "--force", "--yes")

    assert not any(owner.startswith("h3.") for owner in owners(h1))


def owners(host: Host) -> set[str]:
    return {token["owner"] for token in host.json("ring")["tokens"]}


def progress(load: Load) -> Callable[[], bool]:
    """Return a condition that holds when every host has issued more addresses."""
    before = dict(load.issued)
    return lambda: all(now >= before[name] + 10 for name, now in load.issued.items())
