"""The gateway of a container network stays on its bridge when its host departs, so nobody else is given it (S37)."""

from __future__ import annotations

from copy import deepcopy
from dataclasses import replace
from itertools import product

import pytest
from holders import allocate_all, answer, apply, in_doubt, leased
from test_holder_absences import lose_disk
from test_replicas import world_of

from ringipam.api.cluster import Apply, Leave, RemovePeers
from ringipam.api.host import CheckGateway, GatewayAllowed, LookAround
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, Release
from ringipam.api.views import Why
from ringipam.core.space.needs import OWN
from ringipam.core.wire.gossip import Rumour
from ringipam.errors import InUseError, NotReadyError
from ringipam.model.address import Range, parse_address
from ringipam.model.config import parse_init
from ringipam.model.lease import ROLE, STATIC, VIA, Lease, gateway_id
from ringipam.model.plan import Group, Plan, Pool
from sim.cluster import World


def look(world: World, *own: int) -> None:
    """The daemon of h3 says which addresses are on its interfaces."""
    world.ask("h3", LookAround((), (), dict.fromkeys(own, OWN), {}))
    world.run_for(7_000)


def had(world: World, host: str, gateway: int, use: str = OWN) -> None:
    """A host has a gateway of `ptp` for some minutes, until its last container ends."""
    for own in {gateway: use}, {gateway: use}, {}:
        world.ask(host, LookAround((), (), own, {}))
        world.run_for(61_000 if own else 7_000)


def with_bridge() -> tuple[World, Lease]:
    """h3 has a network of Docker without containers."""
    world = World(address_range="10.0.0.0/28", checked=False)
    subnet, labels = world.address_range, {VIA: "docker", ROLE: "gateway"}
    gateway = leased(answer(world, "h3", Allocate(gateway_id(subnet), subnet, 20_000, STATIC, labels)))
    look(world, gateway.at)
    return world, gateway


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


def test_nor_does_one_that_asks_while_the_host_is_leaving() -> None:
    """The heirs have its ranges before they know that it has left."""
    world, _ = with_bridge()
    allocate_all(world, "h1", "h2")
    world.ask("h3", Leave(20_000))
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
    world.crash("h3")
    world.restart("h3")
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

    assert answer(world, taker, CheckGateway(address)) == GatewayAllowed(is_certain=True)

    assert "10.0.0.2" not in allocate_all(world, "h1")
    world.run_for(30_000)
    assert leased(answer(world, "h1", Allocate("later", None, 5_000))).at == address, "no host has taken it after all"


def test_that_also_holds_if_the_claim_that_kept_it_for_the_gateway_is_released() -> None:
    world, address = World(address_range="10.0.0.0/28", checked=False), parse_address("10.0.0.2")
    leased(answer(world, "h1", ClaimAddress("router", address, 28, 20_000)))
    world.run_for(5_000)
    assert answer(world, "h3", CheckGateway(address)) == GatewayAllowed(is_certain=True)

    answer(world, "h1", Release("router"))

    assert "10.0.0.2" not in allocate_all(world, "h1")


def test_and_if_its_owner_stops_excluding_it() -> None:
    world, address = World(address_range="10.0.0.0/28", checked=False), parse_address("10.0.0.2")

    def restart(*excluded: Range) -> None:
        world.hosts["h1"].settings = replace(world.hosts["h1"].settings, excluded=excluded)
        world.crash("h1")
        world.restart("h1")
        world.run_for(3_000)

    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    restart(Range(address, address + 1))
    assert answer(world, "h3", CheckGateway(address)) == GatewayAllowed(is_certain=True)

    restart()

    assert "10.0.0.2" not in allocate_all(world, "h1")
    world.run_for(30_000)
    assert leased(answer(world, "h1", Allocate("later", None, 5_000))).at == address


def test_a_gateway_is_not_issued_between_the_last_container_and_the_next_one() -> None:
    """With `ptp`, the DEL of one container takes the gateway away while the ADD of another one is under way."""
    world, address = World(address_range="10.0.0.0/28", checked=False), parse_address("10.0.0.2")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    world.run_for(5_000)
    assert answer(world, "h3", CheckGateway(address)) == GatewayAllowed(is_certain=True)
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

    assert isinstance(answer(world, "h3", check), InUseError)


@pytest.mark.parametrize("asker", ["h1", "h3"], ids=["another host", "its host"])
def test_a_gateway_that_is_released_on_its_bridge_is_not_issued_before_its_host_has_said_that_it_has_it(
    asker: str,
) -> None:
    """An operator releases it to share it with other hosts, or after the last container of a bridge has stopped."""
    world, gateway = with_bridge()
    allocate_all(world, "h1", "h2", "h3")

    answer(world, "h3", Release(gateway.id))

    fixed = ClaimAddress("fixed", gateway.at, 28, 2_000, class_="container", is_new=True)
    assert not isinstance(answer(world, asker, fixed), Leased)
    assert not isinstance(answer(world, asker, Allocate("any", None, 2_000)), Leased)
    look(world, gateway.at)
    world.run_for(30_000)
    assert not isinstance(answer(world, asker, Allocate("later", None, 2_000)), Leased)


def test_nor_is_an_address_of_a_released_block_that_the_host_still_has() -> None:
    world = World(address_range="10.0.0.0/26", checked=False)
    block = leased(answer(world, "h3", AllocateBlock("net", 30, None, 20_000)))
    look(world, block.at + 1)

    answer(world, "h3", Release("net"))

    def fixed(offset: int) -> object:
        return answer(world, "h3", ClaimAddress(f"c{offset}", block.at + offset, 26, 2_000, is_new=True))

    assert not isinstance(fixed(1), Leased)
    assert isinstance(fixed(2), Leased)


def test_no_container_of_a_block_gets_an_address_that_the_host_has_in_it() -> None:
    """The holder of a block has put a gateway on its bridge, without a lease of its own."""
    world = World(address_range="10.0.0.0/26", checked=False)
    block = leased(answer(world, "h3", AllocateBlock("net", 30, None, 20_000)))
    look(world, block.at + 1)

    fixed = ClaimAddress("fixed", block.at + 1, 30, 2_000, class_="container", is_new=True)
    assert isinstance(answer(world, "h3", fixed), InUseError)
    assert leased(answer(world, "h3", Allocate("any", block.block, 2_000))).at == block.at + 2
    assert leased(answer(world, "h3", ClaimAddress("bridge", block.at + 1, 30, 2_000)))


def test_a_host_that_has_just_started_is_not_certain_that_a_gateway_is_free() -> None:
    """Its ring can be old, and the owner of the address a host that it does not know yet."""
    world = World(address_range="10.0.0.0/28", copies=2, checked=False)
    address = leased(answer(world, "h1", Allocate("first", None, 20_000))).at + 1
    world.run_for(5_000)
    world.crash("h1")
    world.restart("h1")

    assert answer(world, "h1", CheckGateway(address)) == GatewayAllowed(is_certain=False)
    world.run_for(5_000)
    assert answer(world, "h1", CheckGateway(address)) == GatewayAllowed(is_certain=True)


def test_the_gateway_of_a_departed_host_is_not_taken_while_its_owner_is_silent() -> None:
    """What that host has told stays for ever, but the owner issues the address after 7 days."""
    world, address = World(address_range="10.0.0.0/28", checked=False), parse_address("10.0.0.2")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    look(world, address)
    assert isinstance(answer(world, "h3", Leave(20_000)), dict)
    world.run_for(5_000)

    world.crash("h1")

    assert isinstance(answer(world, "h2", CheckGateway(address)), NotReadyError)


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
    world.ask("h3", LookAround((), (), {gateway.at: OWN}, {}))

    assert isinstance(answer(world, "h3", Leave(20_000)), dict)

    fixed = ClaimAddress("fixed", gateway.at, 28, 2_000, class_="container", is_new=True)
    assert not isinstance(answer(world, "h1", fixed), Leased)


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

    assert isinstance(answer(world, "h1", CheckGateway(address, timeout_ms=20_000)), NotReadyError)


def test_no_container_of_a_block_gets_a_released_gateway_that_is_still_on_its_bridge() -> None:
    world = World(address_range="10.0.0.0/26", checked=False)
    subnet = leased(answer(world, "h3", AllocateBlock("net", 30, None, 20_000))).block
    gateway = leased(answer(world, "h3", Allocate(gateway_id(subnet), subnet, 2_000, STATIC, {VIA: "cni"})))
    leased(answer(world, "h3", Allocate("first", subnet, 2_000)))
    look(world, gateway.at)

    answer(world, "h3", Release(gateway.id))

    assert not isinstance(answer(world, "h3", Allocate("second", subnet, 2_000)), Leased)
    look(world)
    assert leased(answer(world, "h3", Allocate("second", subnet, 2_000))).at == gateway.at


@pytest.mark.parametrize("holder", ["gateway:api", "spare:db:1"])
def test_a_container_with_an_id_that_is_reserved_today_keeps_its_address(holder: str) -> None:
    """Earlier releases accepted such ids."""
    world = World(address_range="10.0.0.0/28", checked=False)
    lease = leased(answer(world, "h3", Allocate(holder, None, 20_000)))
    world.run_for(5_000)

    taken = answer(world, "h1", CheckGateway(lease.at))
    left = answer(world, "h3", Leave(20_000))

    assert isinstance(taken, InUseError)
    assert f"1 leases are held here: {holder}" in str(left)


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
    lose_disk(world, "h3")
    look(world, *[gateway.at] * is_on_the_bridge)

    early = answer(world, "h3", ask)
    world.restart("h4")
    world.run_for(10_000)

    assert isinstance(early, Leased) if is_on_the_bridge else "still asks h4" in str(early)
    assert leased(answer(world, "h3", ask)) == gateway


@pytest.mark.parametrize(("holder", "host"), [("user:bob", "h3"), ("container", "h2")])
@pytest.mark.parametrize("seed", range(3))
def test_nor_before_it_has_learned_what_these_know_of_its_next_holder(holder: str, host: str, seed: int) -> None:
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


@pytest.mark.parametrize("taker", ["h1", "h2"], ids=["its owner", "another host"])
def test_no_host_takes_an_address_in_conflict_as_a_new_gateway(taker: str) -> None:
    """Only a host that was removed by mistake has the lease, and nobody asks that one."""
    world = World(address_range="10.0.0.0/28", checked=False)
    lease = leased(answer(world, "h3", Allocate("c1", None, 20_000)))
    world.run_for(5_000)
    world.crash("h3")
    world.run_for(15_000)
    assert answer(world, "h1", RemovePeers((world.hosts["h3"].settings.peer,), 30_000, off=True))["taken"]
    world.restart("h3")
    world.run_for(15_000)

    refusal = answer(world, taker, CheckGateway(lease.at))

    assert isinstance(refusal, NotReadyError)
    assert "may be in use" in refusal.message

    had(world, taker, lease.at)
    assert isinstance(answer(world, taker, CheckGateway(lease.at)), GatewayAllowed), "it is not new"


@pytest.mark.parametrize("taker", ["h1", "h3"])
def test_nor_one_whose_lease_by_routes_was_lost_unless_it_is_a_gateway_already(taker: str) -> None:
    world, _ = with_bridge()
    address = parse_address("10.60.0.1")
    world.ask("h3", LookAround((), (), {}, {}, kept=frozenset([address])))
    world.run_for(7_000)
    assert isinstance(answer(world, taker, CheckGateway(address)), NotReadyError)

    world.ask("h2", LookAround((), (), {address: OWN}, {}))
    world.run_for(7_000)
    assert isinstance(answer(world, taker, CheckGateway(address)), GatewayAllowed)


def test_nor_one_whose_ticket_may_be_that_of_a_silent_member() -> None:
    world, _ = with_bridge()
    address = parse_address("10.60.0.1")
    assert isinstance(answer(world, "h1", CheckGateway(address, has_ticket=True)), GatewayAllowed), "it can be a claim"

    world.crash("h3")

    assert isinstance(answer(world, "h1", CheckGateway(address, has_ticket=True)), NotReadyError)
    assert isinstance(answer(world, "h1", CheckGateway(address)), GatewayAllowed)

    claimed = leased(answer(world, "h2", ClaimAddress("router", address + 1, 24, 5_000, outside=True))).at
    had(world, "h2", address)
    for known in claimed, address:
        assert isinstance(answer(world, "h1", CheckGateway(known, has_ticket=True)), GatewayAllowed)


@pytest.mark.parametrize("planner", ["h1", "h3"])
@pytest.mark.parametrize("later_ms", [-2_000, -20, -14, -12, -10, -8, -5, 0, 5, 2_000])
def test_of_a_group_and_a_new_gateway_outside_the_ranges_one_gets_the_address(planner: str, later_ms: int) -> None:
    world, _ = with_bridge()
    had(world, "h2", parse_address("10.60.0.1"))
    plan = Apply(Plan(group={"web": Group(("10.60.0.1/24",))}))
    first, second = [("h3", CheckGateway(parse_address("10.60.0.1"))), (planner, plan)][:: 1 if later_ms > 0 else -1]

    requests = [world.ask(*first)]
    world.run_for(abs(later_ms))
    requests.append(world.ask(*second))
    world.run_for(5_000)

    assert sorted(isinstance(one.answer, InUseError | NotReadyError) for one in requests) == [False, True]


def test_a_group_gets_the_address_of_a_gateway_that_was_not_taken_after_all() -> None:
    world, _ = with_bridge()
    answer(world, "h3", CheckGateway(parse_address("10.60.0.1")))
    plan = Apply(Plan(group={"web": Group(("10.60.0.1/24",))}))
    world.run_for(20_000)
    assert isinstance(answer(world, "h3", plan), InUseError)
    world.run_for(20_000)

    assert answer(world, "h3", plan)["changes"]


def test_a_host_whose_data_is_not_confirmed_yet_tells_new_addresses_and_withdraws_none() -> None:
    world, _ = with_bridge()
    assert world.owner_of("10.0.0.2") == world.owner_of("10.0.0.3") == "h1"
    look(world, parse_address("10.0.0.2"))
    world.hosts["h3"].settings = replace(world.hosts["h3"].settings, verify=True)
    world.crash("h2")
    world.crash("h3")
    world.restart("h3")
    world.run_for(5_000)

    look(world, parse_address("10.0.0.3"))

    for address in map(parse_address, ("10.0.0.2", "10.0.0.3")):
        assert isinstance(answer(world, "h1", ClaimAddress("c1", address, 28, 5_000, is_new=True)), InUseError)

    world.restart("h2")
    world.run_for(10_000)
    look(world)
    leased(answer(world, "h1", ClaimAddress("c1", parse_address("10.0.0.3"), 28, 5_000, is_new=True)))


def test_an_owner_that_may_have_forgotten_a_lease_allows_no_new_gateway() -> None:
    world, gateway = with_bridge()
    world.hosts["h3"].settings = replace(world.hosts["h3"].settings, verify=True)
    world.crash("h2")
    world.crash("h3")
    world.restart("h3")
    world.run_for(15_000)

    assert "h3 owns the gateway" in str(answer(world, "h1", CheckGateway(gateway.at + 1)))
    assert "h3 may have forgotten a lease" in answer(world, "h1", Why(gateway.at + 1))["free"]

    world.restart("h2")
    world.run_for(5_000)
    assert answer(world, "h1", CheckGateway(gateway.at + 1)) == GatewayAllowed(is_certain=True)


def test_the_refusal_does_not_propose_to_remove_the_former_peer_of_a_running_host() -> None:
    world = World(address_range="10.0.0.0/28", copies=2, checked=False)
    lease = leased(answer(world, "h3", Allocate("c1", None, 20_000)))
    world.run_for(5_000)
    lose_disk(world, "h3")

    assert "may have lost leases" in str(answer(world, "h1", CheckGateway(lease.at + 1)))


def test_a_lease_that_was_lost_twice_does_not_look_like_the_gateway_of_a_former_peer() -> None:
    world, _ = with_bridge()
    address = parse_address("10.60.0.1")
    for _ in range(2):
        lose_disk(world, "h3")
        world.ask("h3", LookAround((), (), {}, {}, kept=frozenset([address])))
        world.run_for(7_000)

        assert isinstance(answer(world, "h1", CheckGateway(address)), NotReadyError)


def test_a_host_that_has_missed_a_grant_does_not_take_the_word_of_the_former_owner() -> None:
    world, address = World(address_range="10.0.0.0/28", checked=False), parse_address("10.0.0.2")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    world.run_for(5_000)
    world.network.unsaid = frozenset([Rumour])
    leased(answer(world, "h3", ClaimAddress("web", address, 28, 20_000, class_="container")))
    world.crash("h3")

    assert isinstance(answer(world, "h2", CheckGateway(address, timeout_ms=30)), NotReadyError)


def test_a_fenced_host_takes_no_new_gateway_as_it_would_tell_nobody() -> None:
    world, _ = with_bridge()
    old, new = parse_address("10.60.0.1"), parse_address("10.61.0.1")
    had(world, "h3", old)
    world.crash("h3")
    world.hosts["h3"].disk.durable.meta["fenced"] = "its disk was rolled back"
    world.restart("h3")
    world.run_for(5_000)

    assert "rolled back" in str(answer(world, "h3", CheckGateway(new)))
    assert isinstance(answer(world, "h3", CheckGateway(old)), GatewayAllowed)
    elsewhere = world.ask("h1", CheckGateway(new))
    world.run_for(200)
    assert isinstance(elsewhere.answer, GatewayAllowed), "it holds up no other host"


def test_two_old_disks_do_not_withdraw_what_a_host_has_told_since() -> None:
    (world, _), address = with_bridge(), parse_address("10.0.0.2")
    snapshots = {name: deepcopy(world.hosts[name].disk.durable) for name in ("h2", "h3")}
    look(world, address)
    for name in world.hosts:
        world.crash(name)
    for name, snapshot in snapshots.items():
        host = world.hosts[name]
        host.disk.durable, host.settings = snapshot, replace(host.settings, verify=True)
        world.restart(name)
    world.run_for(8_000)
    look(world, address + 1)
    look(world, address + 1, address + 2)
    world.restart("h1")
    world.run_for(20_000)

    assert isinstance(answer(world, "h1", ClaimAddress("c1", address, 28, 5_000, is_new=True)), InUseError)


def test_a_gateway_waits_for_an_owner_that_has_just_started() -> None:
    world, gateway = with_bridge()
    world.crash("h2")
    world.crash("h3")
    world.restart("h3")
    world.run_for(100)

    request = world.ask("h1", CheckGateway(gateway.at + 1))
    world.run_for(1_000)
    assert request.open
    world.run_for(2_500)
    assert request.answer == GatewayAllowed(is_certain=True)


@pytest.mark.parametrize("is_taken", [True, False])
def test_the_claim_of_a_user_waits_until_a_host_could_tell_of_its_new_gateway(is_taken: bool) -> None:
    world, address = World(address_range="10.0.0.0/28", copies=2, checked=False), parse_address("10.0.0.2")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    world.run_for(5_000)
    answer(world, "h3", CheckGateway(address))

    assert "CNI has just asked" in str(answer(world, "h2", ClaimAddress("user:ann", address, 28, 2_000)))
    claim = world.ask("h2", ClaimAddress("user:ann", address, 28, 20_000))
    world.run_for(5_000)
    look(world, *[address] * is_taken)

    assert isinstance(claim.answer, InUseError if is_taken else Leased)


def test_no_user_claims_a_shared_gateway_on_a_host_from_which_it_has_just_gone() -> None:
    world, address = World(address_range="10.0.0.0/28", copies=2, checked=False), parse_address("10.0.0.2")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    look(world, address)
    for own in {address: OWN}, {}:
        world.ask("h1", LookAround((), (), own, {}))

    assert "used by h3" in str(answer(world, "h1", ClaimAddress("user:ann", address, 28, 2_000)))


@pytest.mark.parametrize("taker", ["h1", "h3"])
def test_no_host_takes_a_spare_address_without_its_lease_for_a_shared_gateway(taker: str) -> None:
    (world, _), address = with_bridge(), parse_address("10.0.0.2")
    world.ask("h3", LookAround((), (), {address: OWN}, {}, spare=frozenset([address])))
    world.run_for(7_000)

    assert "may be in use" in str(answer(world, taker, CheckGateway(address)))


def test_conflicts_shows_the_gateway_of_a_pool_that_its_owner_has_issued_before_it_heard_of_the_pool() -> None:
    world, _ = with_bridge()
    world.network.cut_between(["h1"], ["h2", "h3"])
    assert answer(world, "h2", Apply(Plan(pool={"lan": Pool("10.0.0.0/29", gateway="10.0.0.1")})))["changes"]
    leased(answer(world, "h1", Allocate("c1", None, 5_000)))
    world.network.mend_all()
    world.run_for(15_000)
    assert in_doubt(world, "h1") == ["10.0.0.1"]

    answer(world, "h1", Release("c1"))

    assert in_doubt(world, "h1") == []


def test_a_user_also_waits_on_a_host_that_has_the_gateway_which_another_one_is_taking() -> None:
    world, address = World(address_range="10.0.0.0/28", copies=2, checked=False), parse_address("10.0.0.2")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    answer(world, "h1", LookAround((), (), {address: OWN}, {}))
    world.run_for(7_000)
    answer(world, "h3", CheckGateway(address))

    claim = world.ask("h1", ClaimAddress("user:ann", address, 28, 20_000))
    look(world, address)

    assert isinstance(claim.answer, InUseError)


def test_an_address_without_its_lease_is_no_gateway_of_docker_nor_of_cni_while_its_host_is_silent() -> None:
    (world, _), address = with_bridge(), parse_address("10.0.0.2")
    world.ask("h3", LookAround((), (), {address: OWN}, {}, spare=frozenset([address])))
    world.run_for(7_000)
    world.crash("h3")
    of_docker = ClaimAddress(gateway_id(world.address_range), address, 28, 5_000, labels={VIA: "docker"})

    assert "in use without a lease" in str(answer(world, "h1", of_docker))
    assert "may be in use" in str(answer(world, "h1", CheckGateway(address)))


@pytest.mark.parametrize("taker", ["h2", "h3"])
def test_a_former_next_hop_is_no_gateway_that_a_host_can_take_back(taker: str) -> None:
    world, _ = with_bridge()
    vpn = leased(answer(world, "h1", Allocate("vpn", None, 5_000)))
    had(world, "h2", vpn.at, "its next hop")
    world.crash("h1")

    assert "h1 owns the gateway" in str(answer(world, taker, CheckGateway(vpn.at)))


def test_a_claim_inside_a_block_keeps_a_gateway_only_for_the_host_of_the_block() -> None:
    world = World(address_range="10.0.0.0/26", checked=False)
    address = leased(answer(world, "h3", AllocateBlock("net", 29, None, 20_000))).at + 1
    leased(answer(world, "h3", ClaimAddress("bridge", address, 29, 2_000)))
    world.run_for(5_000)

    assert isinstance(answer(world, "h3", CheckGateway(address)), GatewayAllowed)
    assert "net on h3 has it" in str(answer(world, "h1", CheckGateway(address)))


def test_the_word_of_a_former_peer_does_not_turn_a_lost_spare_address_into_a_gateway() -> None:
    (world, _), address = with_bridge(), parse_address("10.0.0.2")
    look(world, address)
    lose_disk(world, "h3")
    world.ask("h3", LookAround((), (), {address: OWN}, {}, spare=frozenset([address])))
    world.run_for(7_000)

    assert "may be in use" in str(answer(world, "h1", CheckGateway(address)))


def test_a_host_does_not_leave_while_a_holder_there_has_lost_its_lease() -> None:
    world, _ = with_bridge()
    world.ask("h3", LookAround((), (), {}, {}, kept=frozenset([parse_address("10.0.0.2")])))

    assert "10.0.0.2 is in use here without a lease" in str(answer(world, "h3", Leave(20_000)))
    assert isinstance(answer(world, "h3", Leave(20_000, drop_leases=True)), dict)
