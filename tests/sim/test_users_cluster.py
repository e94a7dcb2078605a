"""The cluster for users' own tests."""

from __future__ import annotations

import doctest
import re
from datetime import timedelta
from ipaddress import ip_network
from pathlib import Path

import pytest

from ringipam import Client
from ringipam.errors import DaemonUnreachableError, InUseError, NoSpaceError, RequestError
from ringipam_sim import Cluster, Violation
from sim.mutants import applied
from sim.play import testing


def test_the_example_of_the_docstring_runs() -> None:
    assert doctest.testmod(testing) == (0, 5)


def test_a_lease_outlasts_a_crash_until_it_is_released() -> None:
    host = Cluster()["host2"]
    lease = host.allocate("web", labels={"app": "shop"})

    host.crash()
    with pytest.raises(DaemonUnreachableError):
        host.leases()
    host.restart()

    assert host.lookup("web") == host.leases() == [lease]
    assert host.release("web") == [lease]
    assert host.leases() == []


def test_a_lease_releases_only_itself() -> None:
    host = Cluster(1)["host1"]
    one, other = host.allocate("web", "10.32.0.0/25"), host.allocate("web", "10.32.0.128/25")

    assert host.release(one) == [one]
    assert host.leases() == [other]


def test_an_address_of_another_host_cannot_be_claimed() -> None:
    one, other = Cluster({"rack": 2}, ip_network("fd00::/64")).hosts
    lease = one.allocate("web")

    with pytest.raises(InUseError, match="rack-1"):
        other.claim("db", str(lease.address))


def test_time_passes_as_asked() -> None:
    cluster = Cluster(1)

    for time in ("1m", 0.5, timedelta(seconds=2)):
        cluster.advance(time)

    assert cluster.now == 62.5


def test_the_same_seed_gives_the_same_leases() -> None:
    first, again, other = (Cluster(seed=seed)["host1"].allocate("web") for seed in (1, 1, 2))

    assert first == again != other


def test_the_plan_counts(tmp_path: Path) -> None:
    (tmp_path / "plan.toml").write_text('[pool.pods]\ncidr = "10.32.0.64/28"\n')

    lease = Cluster(plan=tmp_path / "plan.toml")["host3"].allocate("web", pool="pods")

    assert lease.address in ip_network("10.32.0.64/28")


@pytest.mark.parametrize(("founders", "owned"), [(None, 256), (4, 256), (2, 64), (1, 64)])
def test_a_host_that_joins_owns_less_than_a_founder(founders: int | None, owned: int) -> None:
    cluster = Cluster(4, "10.32.0.0/22", founders=founders)

    assert cluster["host4"].status()["free"] in (owned, owned - 1)  # it may own the broadcast address
    assert sum(host.status()["free"] for host in cluster) == 1_022


def test_a_refusal_names_a_few_hosts_and_first_those_that_may_have_addresses() -> None:
    cluster = Cluster(8, "10.32.0.0/27")
    assert all(host.allocate("own") for host in cluster)
    cluster.split("host8")
    cluster.advance("1m")

    with pytest.raises(NoSpaceError) as refused:
        [cluster["host1"].allocate(f"c{number}") for number in range(31)]

    named = refused.value.message.partition(": ")[2].split(", ")
    assert len(refused.value.details["holders"]) > len(named) == 5
    assert re.fullmatch(r"host8 owns \d+ \(unreachable for \d+ s\)", named[0])
    assert re.fullmatch(r"and \d more hosts own \d+ \(none free\)", named[-1])


def test_wrong_arguments_are_refused() -> None:
    cluster = Cluster({"rack": 2})

    for wrong in (
        lambda: cluster["rack"],
        lambda: cluster.split("rak"),
        lambda: cluster.advance(-1),
        lambda: Cluster(0),
        lambda: Cluster(2, founders=0),
        lambda: Cluster(2, founders=3),
    ):
        with pytest.raises(RequestError):
            wrong()


def test_a_broken_core_raises_a_violation() -> None:
    with applied("donor-keeps-what-it-grants"), pytest.raises(Violation, match="both possess"):
        [host.allocate(f"c{number}") for host in Cluster(2, "10.32.0.0/27").hosts[:1] for number in range(25)]


def test_a_host_stands_in_for_a_client() -> None:
    cluster = Cluster(2)
    one, other = cluster
    lease = one.allocate("web", block=28)

    with other as client:
        assert isinstance(client, Client)
        with pytest.raises(RequestError, match="release it there"):
            client.release(lease)
        assert client.leases(cluster=True) == [lease]
        assert client.overview("host")["rows"][0]["host"] == "host1"
    gone = one.allocate("gone")
    cluster.split(one)
    cluster.advance("2m")
    assert one.reconcile([]) == [gone]
    with pytest.raises(RequestError):
        one.history(lease.address)


def test_a_host_that_has_crashed_can_be_removed() -> None:
    one, _, dead = Cluster(3)
    dead.crash()

    assert one.remove_peers("host3", off=True)["taken"] > 0
