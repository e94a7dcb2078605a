"""Two hosts with the same name share no device, gateway or address of their own."""

from dataclasses import replace

from support.holders import lease_for, leased
from support.solo import ip
from support.verbs import answer, refusal

from ringipam.api.cluster import Apply
from ringipam.api.host import CheckGateway, LookAround
from ringipam.api.leases import Allocate, ClaimAddress, Release
from ringipam.core.unleased.address_reports import OWN
from ringipam.errors import InUseError, NotFoundError
from ringipam.model.lease import STATIC, VIA, gateway_id
from ringipam.model.plan import Plan, Pool
from sim.assembly import World

DEVICE = ClaimAddress("db", ip("10.0.0.35"), 24, 5_000)


def namesakes() -> World:
    """h2 and h3 have one name, and a device was claimed on h2."""
    world = World(hosts=3, copies=2, address_range="10.0.0.0/24", init="consensus=3", checked=False, start=False)
    world.hosts["h3"].settings = replace(world.hosts["h3"].settings, peer="h2.00000000beef")
    for host in world.hosts.values():
        host.start()
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    answer(world, "h1", Apply(Plan(pool={"fixed": Pool("10.0.0.32/28", managed=False)})))
    world.run_for(25_000)
    leased(answer(world, "h2", DEVICE))
    world.run_for(3_000)
    return world


def test_a_container_does_not_get_the_address_of_a_device_of_a_host_with_the_same_name() -> None:
    assert leased(answer(namesakes(), "h3", Allocate("db", None, 5_000))).at != DEVICE.address


def test_a_release_does_not_end_the_device_of_a_host_with_the_same_name() -> None:
    world = namesakes()

    refusal(world, "h3", Release("db"), NotFoundError, "another host called h2")

    refusal(world, "h1", ClaimAddress("other", DEVICE.address, 24, 5_000), InUseError)


def test_a_host_does_not_take_the_gateway_that_a_host_with_the_same_name_has_chosen() -> None:
    world = namesakes()
    verb = Allocate(gateway_id(world.address_range), None, 5_000, STATIC, {VIA: "cni"})
    gateway = leased(answer(world, "h2", verb))

    refusal(world, "h3", CheckGateway(gateway.at), InUseError)
    answer(world, "h2", CheckGateway(gateway.at))


def test_a_host_cannot_claim_the_own_address_of_a_host_with_the_same_name() -> None:
    world, claim = namesakes(), ClaimAddress("user:bob", ip("10.0.0.9"), 24, 5_000)
    answer(world, "h2", LookAround((), (), {claim.address: OWN}, {}))
    world.run_for(7_000)

    refusal(world, "h3", claim, InUseError)
    assert leased(answer(world, "h2", claim))


def test_two_hosts_with_one_name_do_not_share_a_device() -> None:
    world = World(hosts=3, copies=2, address_range="10.0.0.0/24", init="consensus=3", checked=False, start=False)
    world.hosts["h3"].settings = replace(world.hosts["h3"].settings, peer="h2.00000000beef")
    for host in world.hosts.values():
        host.start()
    lease_for(world, "h1", Allocate("first", None, 20_000))
    answer(world, "h1", Apply(Plan(pool={"fixed": Pool("10.0.0.32/28", managed=False)})))
    world.run_for(25_000)
    claim = ClaimAddress("db", ip("10.0.0.35"), 24, 5_000)
    lease_for(world, "h2", claim)
    world.run_for(3_000)

    refusal(world, "h3", claim, InUseError)
