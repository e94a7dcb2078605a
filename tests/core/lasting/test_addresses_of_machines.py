"""The address of a removed machine rests until its DHCP client has to ask again (S38)."""

import pytest
from support.holders import apply, lease_for, leased
from support.removed_machines import OFFERED_MS, removed
from support.solo import ip
from support.verbs import answer, answer_or_refusal, refusal, restart, submit, until
from support.worlds import world_of

from ringipam.api.cluster import Apply, Leave, Rejoin, RemovePeers
from ringipam.api.host import CheckGateway, GatewayAllowed
from ringipam.api.leases import Allocate, ClaimAddress, Leased, Release
from ringipam.core import keys
from ringipam.core.wire.leases import StoreLasting
from ringipam.core.wire.space import Grant
from ringipam.errors import InUseError, NotReadyError, RequestTimeoutError
from ringipam.features.importing.ground import Gather
from ringipam.features.machines.requests import AddressMachine, PutMachine, RemoveMachine
from ringipam.model.address import Range
from ringipam.model.lease import gateway_id
from ringipam.model.plan import Group, Plan
from sim.assembly import World
from sim.features.machines import daemon as dhcp
from sim.features.machines.daemon import POOL, SLOWEST_MS, SPAN, begin

pytestmark = pytest.mark.long


def next_address(world: World, host: str) -> int:
    found = answer(world, host, AddressMachine("m2", POOL, 8_000))
    assert isinstance(found, Leased), found
    return found.lease.at


def test_the_next_machine_gets_another_address() -> None:
    world, lease = removed()
    world.run_for(60_000)

    assert next_address(world, "h1") != lease.at


@pytest.mark.parametrize("runtime", ["cni", "docker"])
def test_no_host_takes_the_address_of_a_removed_machine_as_a_named_gateway(runtime: str) -> None:
    world, lease = removed()
    world.run_for(5_000)
    claim = ClaimAddress(gateway_id(lease.block), lease.at, lease.prefix_len, 5_000)
    verb = CheckGateway(lease.at) if runtime == "cni" else claim

    refusal(world, "h2", verb, InUseError)
    world.run_for(OFFERED_MS)
    assert isinstance(answer(world, "h2", verb), GatewayAllowed | Leased)


@pytest.mark.parametrize("knows", [True, False])
def test_a_host_that_started_after_the_pool_was_removed_takes_no_resting_address_as_a_gateway(knows: bool) -> None:
    """If it never knew that the pool had DHCP, the owner of the address knows better."""
    world = begin(1).world
    world.run_for(20_000)
    answer(world, "h1", PutMachine("m1", "02:00:5e:10:00:01"))
    lease = leased(answer(world, "h1", AddressMachine("m1", POOL, 8_000)))
    apply(world, "h1")
    world.run_for(5_000)
    for name, host in world.hosts.items():
        world.crash(name)
        if name == "h3" and not knows:
            del host.disk.durable.meta[keys.HAD_DHCP.name]
        world.restart(name)
    world.run_for(20_000)
    assert answer(world, "h1", RemoveMachine("m1")) is None
    world.run_for(5_000)

    refusal(world, "h3", CheckGateway(lease.at), InUseError)
    world.run_for(OFFERED_MS)
    assert isinstance(answer(world, "h3", CheckGateway(lease.at)), GatewayAllowed)


def test_a_host_that_rejoins_remembers_which_pools_had_dhcp() -> None:
    world = begin(1).world
    apply(world, "h1")
    world.run_for(5_000)

    answer(world, "h3", Leave(20_000))
    answer(world, "h3", Rejoin())
    world.run_for(5_000)

    assert SPAN.start in world.hosts["h3"].peer.state.pools.had_dhcp


def test_the_address_of_a_removed_machine_rests_anew_after_a_restart() -> None:
    """The clock may have been wrong, so nobody knows how much time has passed."""
    world, lease = removed()
    world.run_for(OFFERED_MS - 30_000)
    for host in world.hosts:
        restart(world, host)
    world.run_for(60_000)

    assert next_address(world, "h1") != lease.at


def test_a_rest_that_has_ended_does_not_begin_again() -> None:
    world, lease = removed()
    world.run_for(OFFERED_MS + 15_000)
    for host in world.hosts:
        restart(world, host)
    world.run_for(40_000)

    assert next_address(world, "h1") == lease.at


def test_the_address_of_a_removed_machine_rests_with_a_new_owner() -> None:
    world, lease = removed()
    owner = world.hosts[world.owner_of(str(lease.address))]
    world.orders.kill(owner)
    world.run_for(12_000)
    other = next(name for name, host in world.hosts.items() if host.up)
    removal = answer(world, other, RemovePeers((owner.settings.peer,), 20_000, off=True))
    assert isinstance(removal, dict), removal
    world.run_for(60_000)

    claimed = [
        answer(world, other, Allocate(f"c{number}", SPAN, 2_000), may_fail=RequestTimeoutError) for number in range(6)
    ]

    assert lease.at not in [found.lease.at for found in claimed if isinstance(found, Leased)]


@pytest.mark.parametrize("seed", range(4))
def test_the_address_of_a_removed_machine_rests_with_a_host_that_has_joined_since(seed: int) -> None:
    """That host can learn of the removal before it learns that the pool has DHCP."""
    world, lease = removed()
    name = f"new{seed}"
    world.add_host(name, "observer", ["h1"]).start()
    world.run_for(15_000)
    owner = world.hosts[world.owner_of(str(lease.address))]
    world.orders.kill(owner)
    world.run_for(12_000)
    removal = answer(world, name, RemovePeers((owner.settings.peer,), 20_000, off=True))
    assert isinstance(removal, dict), removal
    world.run_for(60_000)

    claimed = [
        answer(world, name, Allocate(f"c{number}", SPAN, 2_000), may_fail=RequestTimeoutError) for number in range(6)
    ]

    assert lease.at not in [found.lease.at for found in claimed if isinstance(found, Leased)]


def test_an_address_rests_with_a_newcomer_that_learns_of_the_plan_first_and_the_pool_has_gone() -> None:
    world, lease = removed()
    apply(world, "h1")
    world.network.unsaid = frozenset([StoreLasting])
    world.add_host("new", "observer", ["h1"]).start()
    world.run_for(10_000)
    world.network.unsaid = frozenset()
    world.run_for(15_000)
    owner = world.hosts[world.owner_of(str(lease.address))]
    world.orders.kill(owner)
    world.run_for(12_000)
    removal = answer(world, "new", RemovePeers((owner.settings.peer,), 20_000, off=True))
    assert isinstance(removal, dict), removal
    world.run_for(60_000)

    claimed = [
        answer(world, "new", Allocate(f"c{number}", SPAN, 2_000), may_fail=RequestTimeoutError) for number in range(6)
    ]

    assert lease.at not in [found.lease.at for found in claimed if isinstance(found, Leased)]


def test_two_machines_that_got_one_name_in_a_partition_keep_their_addresses() -> None:
    servers = begin(1)
    world = servers.world
    for host, address in (("h1", "10.0.0.2"), ("h2", "10.0.0.5")):  # each side owns a part of the pool
        leased(answer(world, host, ClaimAddress("c", ip(address), 29, 8_000)))
        answer(world, host, Release("c"))
    world.run_for(5_000)
    world.network.cut_between(["h1", "h3"], ["h2", "h4"])
    world.run_for(15_000)
    has = {}
    for host, mac in (("h1", "02:00:5e:10:00:01"), ("h2", "02:00:5e:10:00:02")):
        assert answer(world, host, PutMachine("m1", mac)) is None
        has[leased(answer(world, host, AddressMachine("m1", POOL, 8_000))).at] = mac

    world.network.mend_all()
    for _ in range(90):
        world.run_for(1_000)
        for offers in servers.offers.values():
            assert offers.items() <= has.items(), "the other machine got it by DHCP a minute ago"


@pytest.mark.parametrize("mac", ["02:00:5e:10:00:01", "02:00:5e:10:00:09"], ids=["the same", "other"])
def test_of_machines_with_its_name_only_the_same_hardware_claims_it_at_once(mac: str) -> None:
    world, lease = removed()
    assert answer(world, "h1", PutMachine("m1", mac)) is None

    claimed = answer_or_refusal(world, "h1", ClaimAddress("machine:m1", lease.at, 29, 5_000))

    assert isinstance(claimed, Leased) == (mac == lease.mac)


@pytest.mark.parametrize("seed", [7, 8, 9])
def test_an_address_rests_with_a_host_that_has_never_heard_of_its_machine(seed: int) -> None:
    """A claim waits for the end of a partition. The grant of the address is faster than anti-entropy."""
    world = begin(seed).world
    world.run_for(20_000)
    world.network.cut_between(["h1", "h2"], ["h3", "h4"])
    world.run_for(12_000)
    assert answer(world, "h1", PutMachine("m1", "02:00:5e:10:00:01")) is None
    lease = leased(answer(world, "h1", AddressMachine("m1", POOL, 8_000)))
    world.run_for(20_000)
    assert answer(world, "h1", RemoveMachine("m1")) is None

    claim = world.ask("h3", ClaimAddress("user:bob", lease.at, 29, 30_000))
    world.run_for(1_000)
    world.network.mend_all()
    world.run_for(30_000)

    assert isinstance(claim.answer, InUseError)


@pytest.mark.parametrize("seed", range(4))
def test_a_request_that_fails_does_not_end_the_lease_that_another_one_was_told(seed: int) -> None:
    """The questions of the first request are lost, and its time ends before they are repeated."""
    world = begin(seed).world
    world.run_for(20_000)
    assert answer(world, "h1", PutMachine("m1", "02:00:5e:10:00:01")) is None
    leased(answer(world, "h1", Allocate("c", SPAN, 5_000)))  # now h1 owns a part of the pool
    world.run_for(3_000)
    for _ in range(3):
        world.drop_next(StoreLasting)

    submit(world, "h1", AddressMachine("m1", POOL, 500), may_fail=NotReadyError)
    world.run_for(10)
    second_answer = answer(world, "h1", AddressMachine("m1", POOL, 8_000), may_fail=NotReadyError)
    world.run_for(15_000)

    if isinstance(second_answer, Leased):  # a slow DHCP server lets both fail
        refusal(world, "h1", ClaimAddress("next", second_answer.lease.at, 29, 5_000), InUseError)


@pytest.mark.feature("importing")
@pytest.mark.parametrize("seed", [3, 7])
def test_an_address_rests_inside_a_range_that_an_import_has_got_after_a_partition(seed: int) -> None:
    world = begin(seed).world
    world.run_for(20_000)
    world.network.cut_between(["h1", "h2"], ["h3", "h4"])
    world.run_for(12_000)
    for number in (1, 2):
        assert answer(world, "h1", PutMachine(f"m{number}", f"02:00:5e:10:00:0{number}")) is None
        lease = leased(answer(world, "h1", AddressMachine(f"m{number}", POOL, 8_000)))
    world.run_for(20_000)
    for number in (1, 2):
        assert answer(world, "h1", RemoveMachine(f"m{number}")) is None
    world.network.mend_all()
    world.run_for(1_000)

    assert answer(world, "h3", Gather((Range(lease.at - 1, lease.at + 1),))) is None

    refusal(world, "h3", ClaimAddress("user:bob", lease.at, 29, 30_000), InUseError)


def test_a_machine_without_a_known_mac_address_does_not_claim_it_at_once() -> None:
    """`machine add` could then give it to other hardware."""
    world, lease = removed()

    refusal(world, "h1", ClaimAddress("machine:m1", lease.at, 29, 5_000), InUseError)


def test_an_address_rests_with_a_host_that_gets_it_before_it_learns_of_the_removal() -> None:
    """The grant is lost with the link, and gossip brings the ring before the leases."""
    world = begin(1).world
    world.run_for(20_000)
    world.network.cut_between(["h1", "h2"], ["h3", "h4"])
    world.run_for(12_000)
    assert answer(world, "h1", PutMachine("m1", "02:00:5e:10:00:01")) is None
    lease = leased(answer(world, "h1", AddressMachine("m1", POOL, 8_000)))
    assert answer(world, "h1", RemoveMachine("m1")) is None
    world.run_for(10_000)
    world.network.unsaid = frozenset([StoreLasting, Grant])
    world.network.mend_all()
    claim = world.ask("h3", ClaimAddress("user:bob", lease.at, 29, 30_000))
    until(world, lambda: world.owner_of(str(lease.address)) == "h3", 20_000)
    world.cancel(claim)
    world.run_for(1_000)
    world.network.unsaid = frozenset()
    world.run_for(60_000)

    claimed = [
        answer(world, "h3", Allocate(f"c{number}", SPAN, 2_000), may_fail=RequestTimeoutError) for number in range(6)
    ]

    assert lease.at not in [found.lease.at for found in claimed if isinstance(found, Leased)]


def test_a_late_removal_ends_no_lease_that_a_silent_server_offers_again() -> None:
    """h4 misses the answer to its first step. Meanwhile the machine is told its address, and another removal begins."""
    servers = begin(1)
    world = servers.world
    world.run_for(20_000)
    assert answer(world, "h1", PutMachine("m1", "02:00:5e:10:00:01")) is None
    lease = leased(answer(world, "h1", AddressMachine("m1", POOL, 8_000)))
    world.run_for(3_000)
    submit(world, "h4", RemoveMachine("m1"), may_fail=NotReadyError)
    until(world, lambda: not world.hosts["h1"].disk.durable.register[lease.at].lease.mac, 1_000)
    world.network.cut_between(["h4"], ["h1", "h2", "h3"])
    world.run_for(SLOWEST_MS + 50)
    leased(answer(world, "h3", AddressMachine("m1", POOL, 8_000)))
    world.network.mend_all()
    world.network.cut_between(["h2"], ["h1", "h3", "h4"])
    submit(world, "h3", RemoveMachine("m1"), may_fail=NotReadyError)
    world.run_for(10_000)

    assert servers.offers["h2"] == {lease.at: lease.mac}
    refusal(world, "h1", ClaimAddress("next", lease.at, 29, 5_000), InUseError)


def test_a_failed_choice_between_two_machines_with_one_name_does_not_choose_the_other_one() -> None:
    """The operator has switched the second one off. The owner of the first one's address is down."""
    servers = begin(1)
    world = servers.world
    first, second = "02:00:5e:10:00:01", "02:00:5e:10:00:02"
    for host, address in (("h3", "10.0.0.2"), ("h4", "10.0.0.5")):
        leased(answer(world, host, ClaimAddress("c", ip(address), 29, 8_000)))
        answer(world, host, Release("c"))
    world.run_for(20_000)
    world.network.cut_between(["h1", "h3"], ["h2", "h4"])
    world.run_for(15_000)
    given = {}
    for host, mac in (("h3", first), ("h4", second)):
        assert answer(world, host, PutMachine("m1", mac)) is None
        given[mac] = leased(answer(world, host, AddressMachine("m1", POOL, 8_000))).at
    world.network.mend_all()
    world.run_for(20_000)
    world.crash("h3")
    world.run_for(8_000)

    refusal(world, "h1", PutMachine("m1", first), NotReadyError)
    world.restart("h3")
    world.run_for(60_000)

    assert [offers.get(given[first]) for offers in servers.offers.values()] == [first, first], "it is running"


@pytest.mark.feature("virtual")
@pytest.mark.parametrize("first", ["192.0.2.9/24", "192.0.2.255/24"])
def test_no_address_of_a_group_is_claimed_by_somebody_or_a_broadcast_address(first: str) -> None:
    world = world_of(checked=False)
    lease_for(world, "h2", ClaimAddress("c1", ip("192.0.2.9"), 24, 5_000, outside=True))

    refusal(world, "h1", Apply(Plan(group={"web": Group((first, "192.0.2.10/24"))})), InUseError)


def test_only_the_removed_machine_itself_can_claim_its_address_at_once() -> None:
    world, lease = removed()
    world.run_for(2_000)

    refusal(world, "h1", ClaimAddress("machine:m2", lease.at, lease.prefix_len, 5_000), InUseError)
    answer(world, "h1", PutMachine("m1", lease.mac))
    lease_for(world, "h1", ClaimAddress(lease.id, lease.at, lease.prefix_len, 5_000))


def test_the_address_of_a_machine_rests_although_its_pool_was_removed_first() -> None:
    world = dhcp.begin(1).world
    world.run_for(20_000)
    answer(world, "h1", PutMachine("m1", "02:00:5e:10:00:01"))
    lease = lease_for(world, "h1", AddressMachine("m1", dhcp.POOL, 8_000))
    answer(world, "h1", Apply(Plan()))
    world.run_for(5_000)

    assert answer(world, "h1", RemoveMachine("m1")) is None
    world.run_for(35_000)

    refusal(world, "h1", ClaimAddress("c1", lease.at, 24, 5_000, is_new=True), RequestTimeoutError)
