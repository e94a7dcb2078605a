"""The cluster for users' own tests."""

import doctest
import inspect
import re
from collections.abc import Callable
from datetime import timedelta
from ipaddress import ip_network
from pathlib import Path

import pytest

from ringipam import Client
from ringipam.errors import DaemonUnreachableError, InUseError, NoSpaceError, NotReadyError, RequestError
from ringipam_sim import Cluster, Violation
from sim.mutants import applied


def test_the_example_of_the_docstring_runs() -> None:
    assert doctest.testmod(inspect.getmodule(Cluster)) == (0, 5)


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


def free_in(cluster: Cluster) -> int:
    cluster.advance("40s")  # resting addresses are not free
    return sum(host.status()["free"] for host in cluster)


def test_hosts_join_and_have_addresses_of_their_own() -> None:
    cluster = Cluster({"rack": 2})

    joined = cluster.join({"rack": 1, "edge": 1})

    assert [host.name for host in joined] == ["rack-3", "edge-1"]
    assert cluster.hosts[2:] == joined
    assert all(host.status()["free"] > 0 for host in joined)
    assert free_in(cluster) == 254


def test_a_host_that_joins_during_a_split_is_on_the_side_of_its_group() -> None:
    cluster = Cluster({"a": 1, "b": 2})
    lease = cluster["a-1"].allocate("web")
    cluster.split("b")
    cluster.advance("1m")

    [new] = cluster.join({"b": 1})

    assert new.allocate("db").host == "b-3"
    assert lease not in new.leases(cluster=True)
    cluster.heal()
    assert lease in new.leases(cluster=True)


@pytest.mark.parametrize("method", [Cluster.leave, Cluster.remove])
def test_a_host_that_departs_gives_all_its_addresses_to_the_others(method: Callable[..., None]) -> None:
    cluster = Cluster(3)
    host = cluster["host3"]
    host.allocate("web")

    method(cluster, host)

    assert [host.name for host in cluster] == ["host1", "host2"]
    assert free_in(cluster) == 254
    with pytest.raises(DaemonUnreachableError):
        host.status()
    with pytest.raises(RequestError, match="host3 is not in the cluster"):
        cluster.reboot("host3")
    with pytest.raises(RequestError, match="at least one host must stay"):
        method(cluster, ["host1", "host2"])


def test_a_removal_during_a_split_says_what_it_waits_for_and_ends_with_the_split() -> None:
    cluster = Cluster(3)
    cluster.split("host2")

    with pytest.raises(NotReadyError, match=r"the removal of host3 is not over after 2m: .*host2"):
        cluster.remove("host3")

    cluster.heal()
    assert free_in(cluster) == 254


def test_a_machine_is_off_for_the_time_of_its_reboot_and_keeps_its_leases() -> None:
    cluster = Cluster(2)
    host = cluster["host2"]
    lease = host.allocate("web")

    cluster.reboot(host, off="20s", wait=False)
    cluster.advance("19s")
    with pytest.raises(DaemonUnreachableError):
        host.status()
    cluster.advance("2s")

    assert host.leases() == [lease]


@pytest.mark.parametrize("founders", [1, 3])
def test_a_host_that_has_lost_its_disk_is_a_new_peer_and_no_address_is_lost(founders: int) -> None:
    cluster = Cluster(3, founders=founders)
    host = cluster["host1"]
    before = host.status()["peer"]
    host.allocate("web")

    cluster.lose_disk("host1", off="5s")

    assert host.status()["peer"] != before
    assert host.leases() == []
    assert free_in(cluster) == 254
    assert host.allocate("db").host == "host1"


def seconds_of_a_listing(cluster: Cluster) -> float:
    began = cluster.now
    cluster["host1"].leases(cluster=True)
    return cluster.now - began


def test_a_delay_lasts_until_the_next_one_or_the_healing() -> None:
    cluster = Cluster(2)

    cluster.delay("300ms")
    assert 0.6 < seconds_of_a_listing(cluster) < 0.7
    cluster.delay(0.1)
    cluster.advance(1)  # no message overtakes one that is on its way
    assert 0.2 < seconds_of_a_listing(cluster) < 0.3
    cluster.heal()
    cluster.advance(1)
    assert seconds_of_a_listing(cluster) < 0.1


def test_messages_are_lost_until_the_healing() -> None:
    cluster = Cluster(2)
    one, other = cluster
    cluster.loss("100%")
    lease = other.allocate("web")

    assert one.leases(cluster=True) == []
    cluster.heal()
    assert one.leases(cluster=True) == [lease]


@pytest.mark.feature("networks")
def test_a_network_that_a_test_creates_can_be_used_on_any_host_and_removed() -> None:
    cluster = Cluster(3, "10.32.0.0/16")
    cluster["host1"].create_network("red")
    cluster.advance("5s")

    lease = cluster["host2"].allocate("guest", pool="red")

    with pytest.raises(InUseError, match="still has guest on host2"):
        cluster["host1"].remove_network("red")
    cluster["host2"].release(lease)
    cluster["host1"].remove_network("red")
    assert cluster["host1"].networks()["networks"] == []


def test_events_are_followed_in_simulated_time_and_over_a_restart() -> None:
    cluster = Cluster(2)
    host = cluster["host1"]
    past = list(host.events(follow=False))
    events = host.events(past[-1]["number"])
    assert [event["number"] for event in past] == list(range(1, len(past) + 1))

    cluster["host2"].crash()
    assert next(event for event in events if event["kind"] == "unreachable")["text"] == "host2 cannot be reached"
    assert 3 < cluster.now < 30

    cluster.reboot(host, off="10s", wait=False)
    assert "restart" in (event["kind"] for event in events)


def test_waiting_for_an_event_that_never_comes_ends_with_an_error() -> None:
    with pytest.raises(RequestError, match="host1 had no event for 10m"):
        list(Cluster(1)["host1"].events())


NEED_A_REAL_HOST = {
    "metrics": lambda host, lease: host.metrics(),
    "routes": lambda host, lease: host.routes(),
    "tunnels": lambda host, lease: host.tunnels(),
    "history": lambda host, lease: host.history(lease.address),
    "dns_names": lambda host, lease: host.dns_names(),
    "audit": lambda host, lease: host.audit(),
    "add_token": lambda host, lease: host.add_token("ci", "read"),
}


@pytest.mark.feature("routes", "tenants", "dns")
@pytest.mark.parametrize("method", NEED_A_REAL_HOST)
def test_what_needs_a_real_host_raises_one_clear_error(method: str) -> None:
    host = Cluster(1)["host1"]
    lease = host.allocate("web")

    with pytest.raises(RequestError, match=f"a simulated host has no `{method}`, which needs the kernel"):
        NEED_A_REAL_HOST[method](host, lease)

    assert host.release(lease) == [lease]


def test_a_removed_host_cannot_be_restarted() -> None:
    cluster = Cluster(hosts=3)
    host = cluster["host3"]
    cluster.remove("host3")

    with pytest.raises(RequestError, match="host3 is not in the cluster any more"):
        host.restart()
