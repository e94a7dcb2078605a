"""A router that a CNI network names is not issued, and no host takes its address as a gateway (S37)."""

from support.holders import allocate_all
from support.solo import ip
from support.verbs import answer, refusal, restart, submit
from support.worlds import world_of

from ringipam.api.cluster import Apply, RemovePeers
from ringipam.api.host import CheckGateway, GatewayAllowed, LookAround, NoteRouter
from ringipam.api.leases import ClaimAddress
from ringipam.core.unleased.address_reports import OWN
from ringipam.errors import InUseError
from ringipam.model.plan import Plan, Pool

RANGE, ROUTER = "10.0.0.0/28", "10.0.0.5"
NAMED = NoteRouter(ip(ROUTER))
LAN = Apply(Plan(pool={"lan": Pool(RANGE, gateway=ROUTER, announce=("arp",))}))


def test_a_router_is_not_issued_also_after_a_restart_but_can_be_claimed() -> None:
    world = world_of(1, address_range=RANGE, checked=False)
    answer(world, "h1", NAMED)
    restart(world, "h1")

    issued = allocate_all(world, "h1")
    assert len(issued) == 12
    assert ROUTER not in issued
    answer(world, "h1", ClaimAddress("router", ip(ROUTER), 28, 5_000))


def test_other_hosts_do_not_issue_a_router() -> None:
    world = world_of(2, address_range=RANGE, checked=False)
    answer(world, "h2", NAMED)
    world.run_for(1_000)

    assert ROUTER not in allocate_all(world, "h1")


def test_a_router_outlives_the_host_that_has_named_it() -> None:
    world = world_of(3, address_range=RANGE, checked=False)
    answer(world, "h3", NAMED)
    world.run_for(1_000)
    world.orders.kill(world.hosts["h3"])
    answer(world, "h1", RemovePeers(("h3",), off=True, timeout_ms=20_000), 21_000)
    world.run_for(35_000)

    assert ROUTER not in allocate_all(world, "h1")


def test_a_host_does_not_take_its_next_hop_as_a_gateway() -> None:
    world = world_of(1, address_range=RANGE, checked=False)

    refusal(world, "h1", CheckGateway(ip(ROUTER), is_next_hop=True), InUseError, "is a router of this host")


def test_the_next_hop_of_another_member_can_be_a_gateway() -> None:
    world = world_of(2, address_range=RANGE, checked=False)
    submit(world, "h2", LookAround(needs={ip(ROUTER): "its next hop"}))
    world.run_for(2_000)

    assert isinstance(answer(world, "h1", CheckGateway(ip(ROUTER))), GatewayAllowed)


def test_only_the_gateway_of_an_announced_pool_is_a_router() -> None:
    world = world_of(1, address_range=RANGE, checked=False)
    answer(world, "h1", Apply(Plan(pool={"lan": Pool(RANGE, gateway=ROUTER)})))
    assert isinstance(answer(world, "h1", CheckGateway(ip(ROUTER))), GatewayAllowed)

    answer(world, "h1", LAN)

    refusal(world, "h1", CheckGateway(ip(ROUTER)), InUseError, "is the router of the pool lan")


def test_a_host_that_is_the_router_itself_can_be_the_gateway() -> None:
    world = world_of(2, address_range=RANGE, checked=False)
    answer(world, "h1", LAN)
    submit(world, "h1", LookAround(needs={ip(ROUTER): OWN}))
    world.run_for(2_000)

    assert isinstance(answer(world, "h1", CheckGateway(ip(ROUTER), is_next_hop=True)), GatewayAllowed)
    refusal(world, "h2", CheckGateway(ip(ROUTER)), InUseError, "is the router of the pool lan")
