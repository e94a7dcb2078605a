"""The gateway of a container network stays on its bridge when its host departs, so nobody else is given it (S37)."""

from dataclasses import replace
from itertools import product

import pytest
from support.gateways import look, with_bridge
from support.holders import allocate_all, apply, leased
from support.verbs import answer, answer_or_refusal, lose_disk, refusal, restart, submit
from support.worlds import SOON_MS, world_of

from ringipam.api.cluster import Leave, RemovePeers, UsePrefix
from ringipam.api.host import CheckGateway, GatewayAllowed, LookAround
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, Release
from ringipam.core.unleased.address_reports import OWN
from ringipam.errors import InUseError, NoSpaceError, NotReadyError, RequestError, RequestTimeoutError
from ringipam.model.address import Cidr, Range, parse_address
from ringipam.model.forming import parse_init
from ringipam.model.lease import ROLE, STATIC, VIA, gateway_id
from ringipam.model.plan import Group
from sim.assembly import World


@pytest.mark.parametrize("leaves", [True, False])
def test_no_container_gets_the_gateway_of_a_host_that_has_departed(leaves: bool) -> None:
    """Docker makes the bridge again if a machine that was removed is repaired."""
    world, gateway = with_bridge()
    if leaves:
        departed = answer(world, "h3", Leave(20_000))
    else:
        world.crash("h3")
        departed = answer(world, "h1", RemovePeers((world.hosts["h3"].settings.peer,), 30_000, off=True))
    assert isinstance(departed, dict), departed
    world.run_for(35_000)

    issued = allocate_all(world, "h1", "h2")

    assert str(gateway.address) not in issued
    assert len(issued) == 13


def test_no_container_gets_the_gateway_of_a_host_while_that_host_is_leaving() -> None:
    """The heirs have its ranges before they know that it has left."""
    world, _ = with_bridge()
    allocate_all(world, "h1", "h2")
    submit(world, "h3", Leave(20_000))
    requests = []
    for number in range(100):
        requests += [world.ask(host, Allocate(f"new{number}", None, 5_000)) for host in ("h1", "h2")]
        world.run_for(2)
    world.run_for(6_000)

    assert world.hosts["h3"].disk.durable.meta["fenced"]
    assert not [one.answer for one in requests if isinstance(one.answer, Leased)]


def test_the_gateway_of_a_network_that_was_removed_is_free() -> None:
    world, gateway = with_bridge()
    world.run_for(60_000)
    look(world, gateway.at)
    restart(world, "h3")
    answer(world, "h3", Release(gateway.id))
    look(world)
    answer(world, "h3", Leave(20_000))

    assert str(gateway.address) in allocate_all(world, "h1", "h2")


@pytest.mark.parametrize("taker", ["h1", "h3"], ids=["its owner", "another host"])
def test_a_named_gateway_is_not_issued_before_its_host_has_said_that_it_has_it(taker: str) -> None:
    world, address = World(address_range="10.0.0.0/28", checked=False), parse_address("10.0.0.2")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    world.run_for(5_000)
    assert world.owner_of("10.0.0.2") == "h1"

    assert answer(world, taker, CheckGateway(address)) == GatewayAllowed(is_certain=True, must_lease=True)

    assert "10.0.0.2" not in allocate_all(world, "h1")
    world.run_for(30_000)
    assert leased(answer(world, "h1", Allocate("later", None, 5_000))).at == address, "no host has taken it after all"


def test_a_named_gateway_is_not_issued_if_the_claim_that_kept_it_is_released() -> None:
    world, address = World(address_range="10.0.0.0/28", checked=False), parse_address("10.0.0.2")
    leased(answer(world, "h1", ClaimAddress("router", address, 28, 20_000)))
    world.run_for(5_000)
    assert answer(world, "h3", CheckGateway(address)) == GatewayAllowed(is_certain=True)

    answer(world, "h1", Release("router"))

    assert "10.0.0.2" not in allocate_all(world, "h1")


def test_a_named_gateway_is_not_issued_if_its_owner_stops_excluding_it() -> None:
    world, address = World(address_range="10.0.0.0/28", checked=False), parse_address("10.0.0.2")

    def restart_excluding(*excluded: Range) -> None:
        world.hosts["h1"].settings = replace(world.hosts["h1"].settings, excluded=excluded)
        restart(world, "h1", run_ms=3_000)

    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    restart_excluding(Range(address, address + 1))
    assert answer(world, "h3", CheckGateway(address)) == GatewayAllowed(is_certain=True, must_lease=True)

    restart_excluding()
    answer(world, "h1", UsePrefix(Cidr(address, 32)))

    assert "10.0.0.2" not in allocate_all(world, "h1")
    world.run_for(30_000)
    assert leased(answer(world, "h1", Allocate("later", None, 5_000))).at == address


def test_a_gateway_is_not_issued_between_the_last_container_and_the_next_one() -> None:
    """With `ptp`, the DEL of one container takes the gateway away while the ADD of another one is under way."""
    world, address = World(address_range="10.0.0.0/28", checked=False), parse_address("10.0.0.2")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    world.run_for(5_000)
    assert answer(world, "h3", CheckGateway(address)) == GatewayAllowed(is_certain=True, must_lease=True)
    look(world, address)
    world.run_for(30_000)

    assert answer(world, "h3", CheckGateway(address, is_taken=True)) == GatewayAllowed(is_certain=True)
    look(world)

    assert "10.0.0.2" not in allocate_all(world, "h1")
    world.run_for(30_000)
    look(world)
    assert leased(answer(world, "h1", Allocate("later", None, 5_000))).at == address, "it has not come back"


def test_a_gateway_that_was_taken_is_refused_only_once_a_group_has_its_address() -> None:
    """A mistake in the plan must not keep containers from starting."""
    world, address = World(address_range="10.0.0.0/28", copies=2, checked=False), parse_address("10.0.0.2")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    apply(world, "h1", web=Group(("10.0.0.2/28",)))
    world.run_for(5_000)
    check = CheckGateway(address, is_taken=True)
    assert answer(world, "h3", check) == GatewayAllowed(is_certain=True)

    leased(answer(world, "h3", ClaimAddress("group:web", address, 28, 20_000)))

    refusal(world, "h3", check, InUseError)


@pytest.mark.parametrize("asker", ["h1", "h3"], ids=["another host", "its host"])
def test_a_gateway_that_is_released_on_its_bridge_is_not_issued_before_its_host_has_said_that_it_has_it(
    asker: str,
) -> None:
    """An operator releases it to share it with other hosts, or after the last container of a bridge has stopped."""
    world, gateway = with_bridge()
    allocate_all(world, "h1", "h2", "h3")

    answer(world, "h3", Release(gateway.id))

    fixed = ClaimAddress("fixed", gateway.at, 28, 2_000, class_="container", is_new=True)
    assert not isinstance(answer_or_refusal(world, asker, fixed), Leased)
    refusal(world, asker, Allocate("any", None, 2_000), NoSpaceError)
    look(world, gateway.at)
    world.run_for(30_000)
    refusal(world, asker, Allocate("later", None, 2_000), NoSpaceError)


def test_an_address_of_a_released_block_is_not_issued_while_its_host_still_has_it() -> None:
    world = World(address_range="10.0.0.0/26", checked=False)
    block = leased(answer(world, "h3", AllocateBlock("net", 30, None, 20_000)))
    look(world, block.at + 1)

    answer(world, "h3", Release("net"))

    def fixed(offset: int) -> object:
        return answer_or_refusal(world, "h3", ClaimAddress(f"c{offset}", block.at + offset, 26, 2_000, is_new=True))

    assert not isinstance(fixed(1), Leased)
    assert isinstance(fixed(2), Leased)


def test_no_container_of_a_block_gets_an_address_that_the_host_has_in_it() -> None:
    """The holder of a block has put a gateway on its bridge, without a lease of its own."""
    world = World(address_range="10.0.0.0/26", checked=False)
    block = leased(answer(world, "h3", AllocateBlock("net", 30, None, 20_000)))
    look(world, block.at + 1)

    fixed = ClaimAddress("fixed", block.at + 1, 30, 2_000, class_="container", is_new=True)
    refusal(world, "h3", fixed, InUseError)
    assert leased(answer(world, "h3", Allocate("any", block.block, 2_000))).at == block.at + 2
    assert leased(answer(world, "h3", ClaimAddress("bridge", block.at + 1, 30, 2_000)))


def test_a_host_that_has_just_started_is_not_certain_that_a_gateway_is_free() -> None:
    """Its ring can be old, and the owner of the address a host that it does not know yet."""
    world = World(address_range="10.0.0.0/28", copies=2, checked=False)
    address = leased(answer(world, "h1", Allocate("first", None, 20_000))).at + 1
    world.run_for(5_000)
    restart(world, "h1")

    assert answer(world, "h1", CheckGateway(address)) == GatewayAllowed(is_certain=False, must_lease=True)
    world.run_for(5_000)
    assert answer(world, "h1", CheckGateway(address)) == GatewayAllowed(is_certain=True, must_lease=True)


def test_the_gateway_of_a_departed_host_is_not_taken_while_its_owner_is_silent() -> None:
    """What that host has told stays for ever, but the owner issues the address after 7 days."""
    world, address = World(address_range="10.0.0.0/28", checked=False), parse_address("10.0.0.2")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    look(world, address)
    answer(world, "h3", Leave(20_000))
    world.run_for(5_000)

    world.crash("h1")

    refusal(world, "h2", CheckGateway(address), NotReadyError)


def test_a_released_gateway_is_issued_last_once_its_bridge_is_gone() -> None:
    """The network may be made again."""
    world, gateway = with_bridge()

    answer(world, "h3", Release(gateway.id))
    look(world)
    world.run_for(35_000)

    assert leased(answer(world, "h3", Allocate("next", None, 2_000))).at != gateway.at


def test_a_released_block_can_be_leased_again_as_soon_as_its_bridge_is_gone() -> None:
    world = World(address_range="10.0.0.0/26", checked=False)
    block = leased(answer(world, "h3", AllocateBlock("net", 30, None, 20_000)))
    look(world, block.at + 1)

    answer(world, "h3", Release("net"))
    look(world)

    leased(answer(world, "h3", AllocateBlock("net", 30, block.block, 1_000)))


def test_no_heir_issues_a_gateway_that_was_made_just_before_its_host_left() -> None:
    world = World(address_range="10.0.0.0/28", checked=False)
    subnet, labels = world.address_range, {VIA: "docker", ROLE: "gateway"}
    gateway = leased(answer(world, "h3", Allocate(gateway_id(subnet), subnet, 20_000, STATIC, labels)))
    answer(world, "h3", LookAround((), (), {parse_address("192.168.0.3"): OWN}, {}))  # it tells nothing more for 5 s
    submit(world, "h3", LookAround((), (), {gateway.at: OWN}, {}))

    answer(world, "h3", Leave(20_000))

    fixed = ClaimAddress("fixed", gateway.at, 28, 2_000, class_="container", is_new=True)
    refusal(world, "h1", fixed, RequestTimeoutError)


def test_an_owner_of_whom_a_host_learns_during_its_check_was_not_asked() -> None:
    """h4 has joined on the other side of a partition, and given the address to a container."""
    world, address = World(copies=0, checked=False), parse_address("10.0.0.200")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    world.run_for(5_000)
    newcomer = world.add_host("h4", "observer", ["h3"])
    for near, far in product(("h1", "h2"), ("h3", "h4")):
        world.cut(near, far)
    world.restart(newcomer.name)
    world.mend("h2", "h3")
    world.cut("h1", "h2")
    world.run_for(5_000)
    leased(answer(world, "h4", ClaimAddress("web", address, 24, 20_000)))
    world.crash("h4")
    world.mend("h1", "h3")

    refusal(world, "h1", CheckGateway(address, timeout_ms=20_000), NotReadyError)


def test_no_container_of_a_block_gets_a_released_gateway_that_is_still_on_its_bridge() -> None:
    world = World(address_range="10.0.0.0/26", checked=False)
    subnet = leased(answer(world, "h3", AllocateBlock("net", 30, None, 20_000))).block
    gateway = leased(answer(world, "h3", Allocate(gateway_id(subnet), subnet, 2_000, STATIC, {VIA: "cni"})))
    leased(answer(world, "h3", Allocate("first", subnet, 2_000)))
    look(world, gateway.at)

    answer(world, "h3", Release(gateway.id))

    refusal(world, "h3", Allocate("second", subnet, 2_000), NoSpaceError)
    look(world)
    assert leased(answer(world, "h3", Allocate("second", subnet, 2_000))).at == gateway.at


@pytest.mark.parametrize("holder", ["gateway:api", "spare:db:1"])
def test_a_container_with_an_id_that_is_reserved_today_keeps_its_address(holder: str) -> None:
    """Earlier releases accepted such ids."""
    world = World(address_range="10.0.0.0/28", checked=False)
    lease = leased(answer(world, "h3", Allocate(holder, None, 20_000)))
    world.run_for(5_000)

    refusal(world, "h1", CheckGateway(lease.at), InUseError)
    left = refusal(world, "h3", Leave(20_000), RequestError)

    assert f"1 lease is held here: {holder}" in str(left)


@pytest.mark.parametrize("is_on_the_bridge", [True, False])
def test_a_gateway_from_a_replica_returns_to_its_host_only_when_all_members_have_answered(
    is_on_the_bridge: bool,
) -> None:
    """The silent member may know that it was released, and that a container has the address."""
    world = world_of(checked=False)
    ask = Allocate(gateway_id(world.address_range), world.address_range, 5_000, STATIC, {VIA: "cni"})
    gateway = leased(answer(world, "h3", ask))
    world.run_for(3_000)
    world.crash("h4")
    world.run_for(SOON_MS)
    lose_disk(world, "h3", down_ms=3_000, run_ms=15_000)
    look(world, *[gateway.at] * is_on_the_bridge)

    early = answer_or_refusal(world, "h3", ask)
    world.restart("h4")
    world.run_for(10_000)

    assert isinstance(early, Leased) if is_on_the_bridge else "still asks h4" in str(early)
    assert leased(answer(world, "h3", ask)) == gateway


@pytest.mark.long
@pytest.mark.parametrize(("holder", "host"), [("user:bob", "h3"), ("container", "h2")])
@pytest.mark.parametrize("seed", range(3))
def test_a_gateway_from_a_replica_does_not_return_before_its_host_has_heard_of_its_next_holder(
    holder: str, host: str, seed: int
) -> None:
    """h1 has the stale replica. h2 answers through it, so it has not compared its ring and leases with h3."""
    world = World(seed=seed, hosts=3, copies=2, init="consensus=3", checked=False)
    ask = Allocate(gateway_id(world.address_range), world.address_range, 9_000, STATIC, {VIA: "cni"})
    gateway = leased(answer(world, "h3", ask))
    world.run_for(5_000)
    world.crash("h1")
    answer(world, "h3", Release(gateway.id))
    world.run_for(35_000)
    leased(answer(world, host, ClaimAddress(holder, gateway.at, 24, 5_000)))
    world.run_for(5_000)
    for name in ("h2", "h3"):
        world.crash(name)
    world.lose_disk(world.hosts["h3"], parse_init("observer", world.hosts["h3"].settings.dial))
    for name in ("h1", "h3"):
        world.restart(name)
    world.run_for(30_000)

    world.cut("h2", "h3")
    world.restart("h2")
    requests = []
    for _ in range(100):
        requests.append(world.ask("h3", ask))
        world.run_for(50)

    assert not [one for one in requests if isinstance(one.answer, Leased) and one.answer.lease.at == gateway.at]
