"""The cost of gossip is measured on real daemons, and on simulated hosts with the same core."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from benchmarks import copies, hosts, spread
from benchmarks.hosts import Change, Measured, Newcomer, Rest
from benchmarks.oldring import Place, create_shared_ring
from benchmarks.spread import Found, Spread, SpreadTimes
from ringipam.core.wire.claims import NOBODY
from ringipam.node.store.invariants import breaches
from ringipam.node.store.store import Store
from sim.measure.mesh import mesh

pytestmark = pytest.mark.long


ROOT = Path(__file__).parent.parent.parent


def printed(*command: str) -> dict[str, Any]:
    done = subprocess.run(
        [sys.executable, "-m", *command, "--json"], cwd=ROOT, capture_output=True, text=True, timeout=300
    )
    assert done.returncode == 0, done.stderr[-2000:]
    answer: dict[str, Any] = json.loads(done.stdout)
    return answer


@pytest.mark.beyond_ci
@pytest.mark.slow
@pytest.mark.root
def test_real_hosts_are_measured_as_a_fleet_in_which_each_has_one_share() -> None:
    measured = printed("benchmarks.fleet", "--hosts", "6", "--leases", "50", "--seconds", "1")["working tree"]

    assert measured["ranges"] <= 8
    assert (measured["accused"], measured["blocks"]) == (0, 1)
    assert min(measured["ready_s"], measured["leases_cpu_s"], measured["noticed_s"], measured["steady_ms"]) > 0


@pytest.mark.beyond_ci
@pytest.mark.slow
@pytest.mark.root
@pytest.mark.feature("dns")
def test_real_hosts_with_dns_are_measured_until_they_have_the_names_of_all_leases() -> None:
    options = "--hosts", "5", "--leases", "50", "--seconds", "1", "--dns", "--only-rest"
    measured = printed("benchmarks.fleet", *options)["working tree"]

    assert (measured["names"], measured["join_accused"], measured["join_timed_out"]) == (5 * 50, 0, 0)
    assert min(measured["leases_per_s"], measured["names_s"]) > 0


@pytest.mark.beyond_ci
@pytest.mark.slow
@pytest.mark.root
@pytest.mark.needs("serf")
def test_real_hosts_at_rest_are_measured_beside_serf() -> None:
    options = "--hosts", "6", "--batch", "3", "--leases", "0", "--seconds", "1", "--serf", "--only-rest"
    measured = printed("benchmarks.fleet", *options)["working tree"]

    assert measured["serf_ratio"] == pytest.approx(measured["rest_percent"] / measured["serf_percent"])
    assert min(measured["serf_ratio"], measured["machine_percent"], measured["serf_machine_percent"]) > 0


@pytest.mark.beyond_ci
@pytest.mark.slow
@pytest.mark.root
@pytest.mark.feature("dns")
def test_an_overload_of_real_hosts_is_measured_until_they_rest_and_notice_a_crash() -> None:
    measured = printed("benchmarks.overload", "--hosts", "3", "--newcomers", "2", "--pause", "0")["run 1"]

    assert measured["accused"] == 0
    assert min(measured["joined_s"], measured["rest_s"], measured["cpu_s"], measured["noticed_s"]) > 0


@pytest.mark.beyond_ci
@pytest.mark.slow
@pytest.mark.root
@pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")
def test_real_hosts_are_measured_at_rest_in_change_and_as_newcomers() -> None:
    answer = printed("benchmarks.hosts", "--hosts", "0", "--tokens", "20", "1000", "--seconds", "1", "--changes", "1")

    short, long = answer["rings"]
    assert (short["tokens"], long["tokens"]) == (20, 1000)
    assert all(ring["links"] == ring["hosts"] - 1 for ring in (short, long))
    assert all(ring["rest"]["bytes_s"] > 0 and ring["rest"]["resident_mib"] > 0 for ring in (short, long))
    assert long["newcomer"]["bytes_in"] > short["newcomer"]["bytes_in"]


def test_a_change_that_a_simulated_host_makes_is_followed_to_the_last_one() -> None:
    system = Spread(12, 40).complete(changes=2)

    assert len(system.told) == 2
    assert all(0 < times.half_rounds <= times.most_rounds <= times.all_rounds for times in system.told)
    assert 0 < system.rest_messages_s < 1, "the hosts were calm"
    assert system.change_messages > 1, "everybody was told"
    assert system.whole_lists


def test_copies_of_leases_cost_a_host_less_than_4_kb_a_second() -> None:
    assert 1_000 < copies.bytes_per_second(hosts=5, seconds=5) < 4_000


def test_where_hosts_know_only_their_links_a_change_reaches_all_and_lists_stay_short() -> None:
    world = mesh(1, 120, 120, whole_lists=False, links=8)
    world.run_for(10_000)

    peers = [host.peer for host in world.hosts.values() if host.peer is not None]
    known = [len(host.disk.durable.members) for host in world.hosts.values()]

    assert len(peers) == 120
    assert world.converged
    assert max(known) < 40
    assert min(peer.queues()["links"] for peer in peers) >= 1


def test_hosts_that_have_long_been_one_ring_find_it_on_sound_disks(tmp_path: Path) -> None:
    places = {name: Place(tmp_path / name, f"192.0.2.{number}:6783") for number, name in enumerate(("a", "b", "c"), 1)}

    create_shared_ring("10.0.0.0/8", places, tokens=50)

    rings = []
    for name, place in places.items():
        store = Store.open(place.data)
        stored = store.load()
        store.close()
        assert breaches(stored) == []
        assert {peer.partition(".")[0] for peer in stored.members} >= places.keys() - {name}
        rings.append((stored.meta["cluster"], stored.tokens))
    assert rings[0] == rings[1] == rings[2]
    assert sum(claim != NOBODY for claim in rings[0][1].values()) == 50


def test_bars_of_simulated_hosts_compare_the_slowest_change_and_the_longest_ring() -> None:
    told = [SpreadTimes(1.0, 3.0, 4.0), SpreadTimes(1.0, 3.0, 7.0)]
    short = Found(64, 100, True, rest_bytes_s=100.0, told=told, change_bytes=400.0)
    long = Found(64, 9_000, True, rest_bytes_s=150.0, told=told, change_bytes=400.0)

    verdicts = {name: (value, bar) for name, value, bar in spread.verdicts([long, short])}

    assert verdicts["64 hosts, 100 tokens: rounds until all know, slowest"] == (7.0, 12.0)
    assert verdicts["64 hosts, 9,000 tokens ÷ 100: bytes at rest"] == (1.5, 1.1)
    assert verdicts["64 hosts, 9,000 tokens ÷ 100: bytes of a change"] == (1.0, 1.1)
    assert "| 64 hosts, 9,000 tokens ÷ 100: bytes at rest | 1.50 | ≤ 1.10 | not reached |" in spread.lines(
        [long, short]
    )


def test_bars_of_real_hosts_count_a_change_by_hosts_reached() -> None:
    quiet, change = Rest(10.0, 800.0, 0.3, 0.4, 50.0), Change(6.0, 700.0, 4.0)
    newcomer = Newcomer(1.0, 2.0, 3.0, 20_000, 9_000, 0.5, 0.1)
    short = Measured(5, 100, 4.0, quiet, change, newcomer)
    long = Measured(5, 100_000, 4.0, Rest(10.0, 880.0, 0.3, 0.4, 90.0), change, newcomer)

    verdicts = {name: value for name, value, _ in hosts.verdicts([short, long])}

    assert verdicts["5 hosts, 100 tokens: bytes of a change for each host reached"] == 875.0
    assert verdicts["5 hosts, 100,000 tokens ÷ 100: bytes at rest"] == pytest.approx(1.1)
    assert any(
        line.startswith("| 100,000 | 1.00 s | 2.00 s | 3.00 s | 20,000 B") for line in hosts.lines([short, long])
    )


@pytest.mark.root
def test_a_change_of_the_routes_costs_at_most_twice_as_much_in_a_ring_of_fifty_times_the_size() -> None:
    small, large = printed("benchmarks.route_change")

    assert large["ranges"] > 45 * small["ranges"]
    assert 0 < large["instructions"] <= 2 * small["instructions"]


@pytest.mark.root
@pytest.mark.needs("iptables")
def test_packets_are_measured_through_the_rules_of_few_and_of_many_hosts() -> None:
    few, many = printed("benchmarks.packets", "--hosts", "3", "30", "--rounds", "2")

    assert (few["hosts"], many["hosts"], few["ratio"]["median"]) == (3, 30, 1)
    assert min(many["packet_us"], many["join_ms"]) > 0


@pytest.mark.beyond_ci
@pytest.mark.slow
@pytest.mark.root
@pytest.mark.feature("networks")
def test_many_networks_are_measured_with_and_without_routes() -> None:
    off, direct = printed("benchmarks.pools", "--hosts", "3", "--pools", "4", "--networks").values()

    assert (off["routes"], min(off["ranges"], direct["ranges"], direct["routes"]) > 8) == (0, True)
    assert min(off["wait_ms"], direct["cpu_s"]) > 0
