"""When a host gives back its gateway in the pool of a namespace, on simulated hosts."""

from typing import Any

import pytest
from pod_worlds import apply, keeping, start, stop
from support.verbs import answer, restart, submit

from ringipam.api.host import NAMED_GATEWAY, LookAround
from ringipam.api.leases import Allocate, ClaimAddress, Leased
from ringipam.core.unleased.address_reports import OWN
from ringipam.model.address import Range, parse_cidr
from ringipam.model.lease import ROLE, SHARED_GATEWAY, VIA, Lease, gateway_id
from sim.assembly import World

SUBNET, FURTHER, OTHER = "10.0.0.16/28", "10.0.0.32/28", "10.0.0.64/28"
POOLS = {"a": {"cidr": SUBNET}, "b": {"cidr": FURTHER}, "other": {"cidr": OTHER}}
PLAN: dict[str, Any] = {"pool": POOLS, "namespaces": {"db": {"match": ["db"], "pools": ["a", "b"]}}}
CHOSEN = {VIA: "cni"}


def pair(plan: dict[str, Any]) -> World:
    """The simulator's checkers know no lease that ends without a request."""
    world = keeping(plan, hosts=2, checked=False)
    stop(world, "h1", "first")  # it has formed the ring
    return world


def gateway(world: World, subnet: str = SUBNET, labels: dict[str, str] = CHOSEN, span: Range | None = None) -> Lease:
    cidr = parse_cidr(subnet)
    found = answer(world, "h1", Allocate(gateway_id(cidr), cidr, 5_000, "static", labels, span))
    assert isinstance(found, Leased), found
    return found.lease


def stays(world: World, lease: Lease, seconds: int, *, is_on_interface: bool = False) -> bool:
    """Let time pass, in which the daemon of h1 tells what its interfaces have."""
    for _ in range(seconds):
        submit(world, "h1", LookAround(needs={lease.at: OWN} if is_on_interface else {}))
        world.run_for(1_000)
    return lease.lease in world.hosts["h1"].peer.leases


@pytest.mark.parametrize("subnet", [SUBNET, FURTHER])
def test_a_gateway_goes_30_s_after_the_last_pod_of_its_host(subnet: str) -> None:
    world = pair(PLAN)
    lease = gateway(world, subnet)
    start(world, "h1", "pod", subnet=subnet)
    start(world, "h2", "elsewhere", subnet=subnet)
    assert stays(world, lease, 40)

    stop(world, "h1", "pod")

    assert stays(world, lease, 29)
    assert not stays(world, lease, 6)


def test_a_gateway_stays_until_it_has_been_on_no_interface_for_30_s() -> None:
    world = pair(PLAN)
    lease = gateway(world)

    assert stays(world, lease, 20)
    assert stays(world, lease, 40, is_on_interface=True)
    assert stays(world, lease, 29)
    assert not stays(world, lease, 6)


def test_the_30_s_begin_anew_after_the_shortest_pod() -> None:
    world = pair(PLAN)
    lease = gateway(world)

    for number in range(3):
        assert stays(world, lease, 25)
        assert isinstance(answer(world, "h1", Allocate(f"job{number}", parse_cidr(SUBNET), 5_000)), Leased)
        stop(world, "h1", f"job{number}")

    assert stays(world, lease, 29)
    assert not stays(world, lease, 6)


def test_after_a_start_a_gateway_stays_until_the_daemon_has_seen_the_interfaces() -> None:
    world = pair(PLAN)
    lease = gateway(world)
    assert stays(world, lease, 25)

    restart(world, "h1", run_ms=60_000)

    assert stays(world, lease, 29)
    assert not stays(world, lease, 6)


@pytest.mark.parametrize(
    ("subnet", "labels"),
    [
        (OTHER, CHOSEN),
        (SUBNET, {VIA: "docker", ROLE: "gateway"}),
        (SUBNET, {VIA: NAMED_GATEWAY, ROLE: SHARED_GATEWAY}),
    ],
    ids=["in a pool of no namespace", "of Docker", "named"],
)
def test_other_gateways_stay(subnet: str, labels: dict[str, str]) -> None:
    world = pair(PLAN)

    assert stays(world, gateway(world, subnet, labels), 40)


def test_a_gateway_that_is_older_than_the_pool_stays_while_its_own_subnet_has_a_pod() -> None:
    world = pair({})
    lease = gateway(world, "10.0.0.0/24", span=parse_cidr(SUBNET).issuable)
    apply(world, PLAN)
    start(world, "h1", "outside", subnet="10.0.0.0/24")
    assert stays(world, lease, 40)

    stop(world, "h1", "outside")

    assert not stays(world, lease, 35)


def test_a_host_gets_another_gateway_if_a_pod_elsewhere_has_its_former_one() -> None:
    world = pair(PLAN)
    former = gateway(world)
    assert not stays(world, former, 35)
    world.run_for(31_000)  # the address rests
    taken = answer(world, "h2", ClaimAddress("pod", former.at, 28, 5_000))

    assert isinstance(taken, Leased)
    assert gateway(world).at != former.at
