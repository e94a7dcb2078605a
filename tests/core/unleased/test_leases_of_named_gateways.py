"""The first host that takes a gateway which CNI names leases it, as it may never tell the others (safety.md S37)."""

from types import SimpleNamespace

import pytest
import trio
from support.holders import allocate_all, in_doubt
from support.verbs import answer, answer_or_refusal, cut_off, refusal, submit
from support.worlds import world_of

from ringipam.api.cluster import Apply
from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate, ClaimAddress
from ringipam.core.unleased.address_reports import OWN
from ringipam.errors import InUseError, NotReadyError, RequestTimeoutError
from ringipam.model.address import parse_address
from ringipam.model.plan import Plan, Pool
from ringipam.runtimes.cni.issuer import Issuer
from ringipam.runtimes.cni.ranges import AddressRange
from ringipam.runtimes.docker.driver import Driver
from ringipam.runtimes.docker.pools import LOCAL, DockerPool
from sim.assembly import World

GATEWAY = "10.0.0.2"
AT = parse_address(GATEWAY)


def small_world() -> World:
    world = world_of(3, address_range="10.0.0.0/27", checked=False)
    assert world.owner_of(GATEWAY) == "h1"
    return world


def asker(world: World, host: str, before_claim=lambda: None) -> SimpleNamespace:
    async def ask(verb):
        if isinstance(verb, ClaimAddress):
            await trio.to_thread.run_sync(before_claim)
        if isinstance(found := answer_or_refusal(world, host, verb), Exception):
            raise found
        return found

    return SimpleNamespace(ask=ask)


def add(world: World, host: str, before_claim=lambda: None) -> None:
    """Do what an ADD with `ptp` and a named gateway does."""
    subnet = world.address_range
    issuer = Issuer(SimpleNamespace(asker=asker(world, host, before_claim)))
    request = Allocate(f"pod-{host}", subnet, 5_000, avoid=(AT,))
    trio.run(issuer.issue, [(AddressRange(subnet, subnet.issuable, AT, True),)], [request])


def lessees(world: World) -> list[str]:
    return [name for name, host in world.hosts.items() if host.peer.state.leases.at(AT)]


@pytest.mark.parametrize("failure", [World.crash, cut_off])
def test_nobody_gets_the_gateway_of_a_host_that_fails_before_it_has_told_of_it(failure) -> None:
    world = small_world()

    add(world, "h3")
    failure(world, "h3")

    world.run_for(60_000)
    refusal(world, "h1", ClaimAddress("user:ann", AT, 27, 5_000), RequestTimeoutError, "h3 owns it")
    assert GATEWAY not in allocate_all(world, "h1", "h2")


def test_other_hosts_and_docker_share_the_lease() -> None:
    world = small_world()
    add(world, "h3")

    add(world, "h2")
    for host in "h1", "h3":
        trio.run(Driver(asker(world, host)).hold_gateway, DockerPool(LOCAL, world.address_range), AT, 5_000)

    for host in world.hosts:
        submit(world, host, LookAround((), (), {AT: OWN}, {}))
    world.run_for(15_000)
    assert lessees(world) == ["h3"]
    assert not any(in_doubt(world, host) for host in world.hosts)
    refusal(world, "h1", ClaimAddress("other", AT, 27, 5_000), InUseError)


def test_two_hosts_take_a_new_gateway_at_the_same_time() -> None:
    world = small_world()

    add(world, "h3", before_claim=lambda: add(world, "h2"))

    assert lessees(world) == ["h2"]


@pytest.mark.parametrize("after_ms", [0, 15_000])
def test_a_new_gateway_needs_only_its_owner(after_ms: int) -> None:
    world = small_world()
    cut_off(world, "h2")
    world.run_for(after_ms)

    add(world, "h3")

    assert lessees(world) == ["h3"]


def test_no_further_host_takes_the_gateway_while_the_only_host_that_had_it_is_cut_off() -> None:
    """That host may have released the lease since, and have given the address to a container."""
    world = small_world()
    add(world, "h3")
    submit(world, "h3", LookAround((), (), {AT: OWN}, {}))
    world.run_for(7_000)
    cut_off(world, "h3")
    world.run_for(15_000)

    with pytest.raises(NotReadyError, match="h3 owns the gateway"):
        add(world, "h2")


def test_a_gateway_that_a_host_has_without_a_lease_is_taken_while_its_owner_is_cut_off() -> None:
    world = small_world()
    submit(world, "h3", LookAround((), (), {AT: OWN}, {}))
    world.run_for(7_000)
    cut_off(world, "h1")

    add(world, "h2")

    assert lessees(world) == []


def test_the_gateway_of_a_pool_needs_no_lease() -> None:
    world = small_world()
    answer(world, "h3", Apply(Plan(pool={"pods": Pool("10.0.0.0/27", gateway=GATEWAY)})))

    add(world, "h3")

    assert lessees(world) == []
