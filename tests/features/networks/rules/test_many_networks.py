"""A plan grows to 4,096 pools and networks, but only to 256 until every member has answered."""

from cProfile import Profile
from dataclasses import replace

import pytest
from support.verbs import answer, cut_off, refusal, until

from ringipam.api.cluster import Apply, Prime, ShowPlan
from ringipam.api.leases import Allocate
from ringipam.api.views import ShowStatus, ShowUsage
from ringipam.core.plan import counts, usage
from ringipam.errors import NoSpaceError, NotReadyError, RequestError
from ringipam.features.networks.requests import CreateNetwork, ShowNetworks
from ringipam.model.address import Cidr, parse_address
from ringipam.model.networks import TAG
from ringipam.model.plan import POOLS_MAX, POOLS_MAX_BEFORE, Plan, read_plan
from sim.assembly import World

RANGE = "10.32.0.0/15"


def ring(hosts: int = 3) -> World:
    world = World(1, hosts=hosts, address_range=RANGE, start=False, checked=False)
    for host in world.hosts.values():
        host.settings = replace(host.settings, tags=(TAG,))
        host.start()
    answer(world, "h1", Prime(10_000))
    world.run_for(5_000)
    return world


def subnet(number: int) -> Cidr:
    return Cidr(parse_address("10.32.0.0") + 16 * number, 28)


def plan_of(count: int) -> Plan:
    subnets = {f"n{number}": str(subnet(number)) for number in range(count)}
    pools = {name: {"cidr": cidr, "hosts": [TAG]} for name, cidr in subnets.items()}
    return read_plan({"pool": pools, "network": {name: {"subnets": [cidr]} for name, cidr in subnets.items()}})


@pytest.mark.long
def test_the_largest_plan_reaches_another_host_and_one_more_is_refused() -> None:
    world = ring(2)
    assert answer(world, "h1", Apply(plan_of(POOLS_MAX - 1)))["changes"]
    other = world.hosts["h2"].peer.planned.pools
    until(world, lambda: len(other.all) == POOLS_MAX - 1, 10_000)

    assert answer(world, "h2", CreateNetwork("last", size=28))["changed"]

    refusal(world, "h2", CreateNetwork("more", size=28), NoSpaceError, "4,096")
    with pytest.raises(RequestError, match="at most 4096"):
        plan_of(POOLS_MAX + 1)
    assert len(answer(world, "h2", ShowNetworks())["networks"]) == len(other.all) == POOLS_MAX


def test_the_lower_limit_holds_while_a_member_is_silent() -> None:
    world = ring()
    cut_off(world, "h3")
    world.run_for(60_000)
    assert answer(world, "h1", Apply(plan_of(POOLS_MAX_BEFORE)))["changes"]
    before = answer(world, "h1", ShowPlan())

    for verb in Apply(plan_of(POOLS_MAX_BEFORE + 1)), CreateNetwork("more", subnet=subnet(300)):
        refusal(world, "h1", verb, NotReadyError, "more than 256 pools")
    assert answer(world, "h1", ShowPlan()) == before


def test_a_dry_run_asks_for_no_promise() -> None:
    world = ring()

    assert "every member must answer" in answer(world, "h1", Apply(plan_of(300), dry_run=True))["notes"][0]
    world.run_for(10_000)
    assert not any(host.peer.shared.floor.promised for host in world.hosts.values())


def test_usage_has_all_pools_although_hosts_report_only_those_in_use(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in counts, usage:
        monkeypatch.setattr(module, "RECORDED_MAX", 4)
    world = ring()
    assert answer(world, "h1", Apply(plan_of(300)))["changes"]
    world.run_for(3_000)
    leases = {"n1": 13, **{f"n{number}": 1 for number in range(2, 8)}}
    for pool, count in leases.items():
        for number in range(count):
            answer(world, "h2", Allocate(f"{pool}-{number}", None, 5_000, pool=pool))
    world.run_for(40_000)

    assert [warning for warning in answer(world, "h3", ShowStatus())["warnings"] if "eighth" in warning] == [
        "no more than an eighth of the pool n1 is free on the hosts that can be reached: see `ringipam usage`"
    ]
    scraped = answer(world, "h2", ShowUsage(is_local=True))["usage"]
    assert {area["pool"] for area in scraped} - {""} == leases.keys()
    _, *pools = answer(world, "h3", ShowUsage())["usage"]
    expected = [leases.get(f"n{number}", 0) for number in range(300)]
    assert [(area["leased"], area["free"]) for area in pools] == [(count, 14 - count) for count in expected]
    assert None not in [area["age_s"] for area in pools]


def test_empty_networks_cost_nothing_at_rest() -> None:
    def calls_at_rest(networks: int) -> int:
        world = ring(2)
        assert answer(world, "h1", Apply(plan_of(networks)))["changes"]
        world.run_for(130_000)
        with Profile() as profile:
            world.run_for(120_000)
        return sum(entry.callcount for entry in profile.getstats())

    assert calls_at_rest(600) < calls_at_rest(1) + 600
