"""A DHCP server offers a new address only once the lease would outlive its host (S30)."""

from dataclasses import replace
from unittest.mock import patch

import pytest
from support.holders import in_doubt, leased
from support.two_rings import give_up, two_rings
from support.verbs import answer, cut_off, lose_disk, refusal, restart, submit, until

from ringipam.api.cluster import Apply, Connect, Rejoin, RemovePeers
from ringipam.api.host import LookAround
from ringipam.api.leases import ClaimAddress, Leased, Release
from ringipam.api.views import ShowStatus
from ringipam.core import keys
from ringipam.core.wire.leases import StoreLasting
from ringipam.errors import NotReadyError
from ringipam.features.machines.requests import PutMachine
from ringipam.model.address import parse_cidr
from ringipam.model.plan import Plan, Pool
from sim.assembly import World
from sim.features.machines.daemon import POOL, SPAN, Servers, begin

pytestmark = pytest.mark.long


MAC, OTHER_MAC = "02:00:5e:10:00:01", "02:00:5e:10:00:77"


def asked_just_after_a_cut(host: str = "h1") -> tuple[Servers, int]:
    """A host gives a machine one of its own addresses. It has not noticed yet that it is cut off. h1 has a server."""
    servers = begin(1)
    world, address = servers.world, SPAN.start + 3
    world.run_for(20_000)
    leased(answer(world, host, ClaimAddress("makes-it-the-owner", address, SPAN.prefix_len, 5_000)))
    answer(world, host, Release("makes-it-the-owner"))
    answer(world, host, PutMachine("m1", MAC))
    world.run_for(5_000)
    for other in sorted(world.hosts.keys() - {host}):
        world.network.cut(host, other)
    submit(world, host, ClaimAddress("machine:m1", address, SPAN.prefix_len, 8_000), may_fail=NotReadyError)
    world.run_for(1_000)
    assert world.hosts[host].disk.durable.register[address].held
    return servers, address


def test_s30_an_address_that_a_removal_of_the_host_would_free_is_not_offered() -> None:
    servers, address = asked_just_after_a_cut()
    world = servers.world
    offered = dict(servers.offers["h1"])
    world.crash("h1")
    world.run_for(20_000)

    removal = answer(world, "h2", RemovePeers((world.hosts["h1"].settings.peer,), 30_000, off=True))
    world.run_for(5_000)

    assert isinstance(removal, dict), removal
    assert leased(answer(world, "h2", ClaimAddress("container", address, SPAN.prefix_len, 5_000))).at == address
    assert offered == {}


@pytest.mark.parametrize("restarts", [False, True])
def test_s30_an_address_is_offered_once_the_others_have_stored_it(restarts: bool) -> None:
    servers, address = asked_just_after_a_cut()
    world = servers.world
    if restarts:
        restart(world, "h1")
    for _ in range(60):
        world.run_for(500)
        assert servers.offers["h1"] == {}

    world.network.mend_all()
    world.run_for(45_000)

    assert servers.offers == {"h1": {address: MAC}, "h2": {address: MAC}}


def removed_by_mistake() -> tuple[Servers, int]:
    """h4 is cut off and removed. It has just given a machine one of its addresses."""
    servers, address = asked_just_after_a_cut("h4")
    world = servers.world
    world.run_for(19_000)
    answer(world, "h3", RemovePeers((world.hosts["h4"].settings.peer,), 30_000, off=True))
    world.run_for(5_000)
    return servers, address


def hear_of_the_lease(servers: Servers, address: int) -> None:
    world = servers.world
    change = world.hosts["h4"].disk.durable.register[address]
    world.network.mend_all()
    world.run_for(30_000)
    assert world.hosts["h1"].disk.durable.register[address] == change


@pytest.mark.parametrize("holder", ["h1", "h3"])
def test_s30_an_address_that_a_removed_host_gave_is_not_offered_beside_its_new_holder(holder: str) -> None:
    servers, address = removed_by_mistake()
    leased(answer(servers.world, holder, ClaimAddress("container", address, SPAN.prefix_len, 5_000)))

    hear_of_the_lease(servers, address)
    servers.world.crash("h2")
    servers.world.restart("h2")
    servers.world.run_for(20_000)
    again = refusal(servers.world, "h2", ClaimAddress("machine:m1", address, SPAN.prefix_len, 8_000), NotReadyError)

    assert not isinstance(again, Leased)
    assert servers.offers == {"h1": {}, "h2": {}}


@pytest.mark.parametrize("has_container", [True, False])
def test_s30_after_a_second_takeover_it_is_offered_only_if_nobody_else_has_it(has_container: bool) -> None:
    servers, address = removed_by_mistake()
    world = servers.world
    leased(answer(world, "h3", ClaimAddress("container", address, SPAN.prefix_len, 5_000)))
    if not has_container:
        answer(world, "h3", Release("container"))
    hear_of_the_lease(servers, address)
    old = world.hosts["h3"].settings.peer
    lose_disk(world, "h3", run_ms=30_000)

    answer(world, "h1", RemovePeers((old,), 30_000, off=True))
    world.run_for(60_000)

    assert servers.offers["h1"] == servers.offers["h2"] == ({} if has_container else {address: MAC})


def test_s30_a_second_takeover_does_not_confirm_a_lease_that_the_first_one_has_missed() -> None:
    """The new owner confirms the lease later, and only then do the servers offer it."""
    servers, address = removed_by_mistake()
    world = servers.world
    hear_of_the_lease(servers, address)
    world.crash("h3")
    world.run_for(20_000)

    answer(world, "h1", RemovePeers((world.hosts["h3"].settings.peer,), 30_000, off=True))
    world.run_for(5_000)

    assert servers.offers == {"h1": {}, "h2": {}}
    world.run_for(30_000)
    assert servers.offers == {"h1": {address: MAC}, "h2": {address: MAC}}


def test_an_address_that_a_removed_host_gave_is_offered_once_somebody_asks_for_it_again() -> None:
    servers, address = removed_by_mistake()
    world = servers.world
    hear_of_the_lease(servers, address)
    assert "a host that was removed gave it to machine:m1" in str(answer(world, "h1", ShowStatus()))

    leased(answer(world, "h2", ClaimAddress("machine:m1", address, SPAN.prefix_len, 8_000)))

    assert servers.offers == {"h1": {address: MAC}, "h2": {address: MAC}}
    assert "does not offer" not in str(answer(world, "h1", ShowStatus()))


def test_a_machine_keeps_its_offer_after_a_removal_whose_coordinator_fails_at_once() -> None:
    servers = begin(1)
    world, address = servers.world, SPAN.start + 3
    world.run_for(20_000)
    answer(world, "h4", PutMachine("m1", MAC))
    leased(answer(world, "h4", ClaimAddress("machine:m1", address, SPAN.prefix_len, 8_000)))
    world.crash("h4")
    world.run_for(20_000)
    answer(world, "h3", RemovePeers((world.hosts["h4"].settings.peer,), 30_000, off=True))
    world.run_for(100)

    for host in ("h3", "h1"):
        world.crash(host)
    world.restart("h1")
    world.run_for(30_000)

    assert servers.offers["h1"] == {address: MAC}


def test_an_address_that_a_removed_host_gave_holds_back_no_other_offer() -> None:
    servers, address = removed_by_mistake()
    world = servers.world
    leased(answer(world, "h1", ClaimAddress("machine:m1", address + 1, SPAN.prefix_len, 8_000)))

    hear_of_the_lease(servers, address)

    assert servers.offers == {"h1": {address + 1: MAC}, "h2": {address + 1: MAC}}


def beside_a_container(server: str) -> tuple[Servers, int]:
    """A container on h4 has brought the address of a machine from another ring. Then a DHCP server begins."""
    (world, _), address = two_rings(), SPAN.start + 3
    leased(answer(world, "h4", ClaimAddress("container", address, SPAN.prefix_len, 8_000)))
    answer(world, "h1", PutMachine("m1", MAC))
    leased(answer(world, "h1", ClaimAddress("machine:m1", address, SPAN.prefix_len, 8_000)))
    give_up(world)
    servers = Servers(world, world.stream("faults"), server)
    answer(world, "h1", Apply(Plan(pool={POOL: Pool(str(SPAN), announce=("dhcp",))})))
    world.run_for(30_000)
    return servers, address


@pytest.mark.parametrize(("server", "who"), [("h4", "container"), ("h1", "somebody on h4"), ("h2", "somebody on h4")])
def test_s30_a_server_offers_no_address_while_a_container_has_it(server: str, who: str) -> None:
    servers, address = beside_a_container(server)
    world = servers.world
    assert servers.offers[server] == {}
    assert f"as {who} has it too" in str(answer(world, server, ShowStatus()))

    answer(world, "h4", Release("container"))
    world.run_for(10_000)

    assert servers.offers[server] == {address: MAC}


def test_s30_the_container_of_a_silent_host_holds_an_offer_back_until_that_host_is_removed() -> None:
    servers, address = beside_a_container("h2")
    world = servers.world
    world.crash("h4")
    restart(world, "h2", run_ms=30_000)
    assert servers.offers["h2"] == {}

    removal = answer(world, "h2", RemovePeers((world.hosts["h4"].settings.peer,), 30_000, off=True))
    world.run_for(10_000)

    assert isinstance(removal, dict), removal
    assert servers.offers["h2"] == {address: MAC}


def test_a_confirmed_address_is_offered_by_a_host_that_restarts_while_it_is_cut_off() -> None:
    servers, address = asked_just_after_a_cut()
    world = servers.world
    world.network.mend_all()
    world.run_for(20_000)
    leased(answer(world, "h1", ClaimAddress("machine:m1", address, SPAN.prefix_len, 8_000)))

    for other in ("h2", "h3", "h4"):
        world.network.cut("h1", other)
    restart(world, "h1", run_ms=10_000)

    assert servers.offers["h1"] == {address: MAC}


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_second_address_is_refused_while_the_first_one_waits_for_its_copies(seed: int) -> None:
    servers = begin(seed)
    world, first, second = servers.world, SPAN.start + 3, SPAN.start + 4
    servers.networks["h2"] = ()
    world.run_for(20_000)
    for host, address in (("h1", first), ("h3", second)):
        leased(answer(world, host, ClaimAddress("makes-it-the-owner", address, SPAN.prefix_len, 5_000)))
        answer(world, host, Release("makes-it-the-owner"))
    answer(world, "h1", PutMachine("m1", MAC))
    world.run_for(5_000)

    earlier = world.ask("h1", ClaimAddress("machine:m1", first, SPAN.prefix_len, 8_000))
    world.run_for(1)
    later = refusal(world, "h3", ClaimAddress("machine:m1", second, SPAN.prefix_len, 8_000), NotReadyError)
    world.run_for(5_000)

    assert leased(earlier.answer).at == first
    assert servers.offers["h1"] == {first: MAC}
    assert "already offers 10.0.0.3" in later.message


def test_s29_a_failed_request_does_not_interrupt_the_offer_that_a_repeated_one_was_told() -> None:
    """All copies that the first request sends are lost."""
    servers = begin(1)
    world, address = servers.world, SPAN.start + 3
    world.run_for(20_000)
    answer(world, "h3", PutMachine("m1", MAC))
    claim = ClaimAddress("machine:m1", address, SPAN.prefix_len, 8_000)
    tasks = world.hosts["h3"].peer.confirmations._tasks
    first = world.ask("h3", claim)
    until(world, lambda: bool(tasks), 5_000)
    [task] = tasks

    def is_lost(end, message) -> bool:
        return isinstance(body := getattr(message, "body", None), StoreLasting) and body.number == task.number

    with patch.object(world.network, "_lost", is_lost):
        leased(answer(world, "h3", claim))
        assert first.open
        is_interrupted = world.run_until(lambda: any(one != {address: MAC} for one in servers.offers.values()), 15_000)

    assert not is_interrupted
    assert isinstance(first.answer, NotReadyError)


def test_a_machine_from_another_ring_keeps_its_offer_when_it_is_added_and_the_server_is_cut_off() -> None:
    (world, _), address = two_rings(), SPAN.start + 3
    answer(world, "h4", PutMachine("m1", MAC))
    leased(answer(world, "h4", ClaimAddress("machine:m1", address, SPAN.prefix_len, 8_000)))
    world.run_for(5_000)
    give_up(world)
    servers = Servers(world, world.stream("faults"), "h4")
    answer(world, "h1", Apply(Plan(pool={POOL: Pool(str(SPAN), announce=("dhcp",))})))
    world.run_for(30_000)
    assert servers.offers["h4"] == {address: MAC}

    answer(world, "h4", PutMachine("m1", MAC))
    for other in sorted(world.hosts.keys() - {"h4"}):
        world.network.cut("h4", other)
    world.run_for(30_000)

    assert servers.offers["h4"] == {address: MAC}


def test_a_mark_that_outlived_a_return_to_release_0_2_holds_back_no_offer() -> None:
    """Release 0.2 keeps the marks in `meta`, also when their addresses are released or get another owner."""
    servers = begin(1)
    world, address, released = servers.world, SPAN.start + 3, SPAN.start + 4
    world.run_for(20_000)
    leased(answer(world, "h1", ClaimAddress("user:ann", released, SPAN.prefix_len, 5_000)))
    answer(world, "h1", Release("user:ann"))
    answer(world, "h3", PutMachine("m1", MAC))
    leased(answer(world, "h3", ClaimAddress("machine:m1", address, SPAN.prefix_len, 8_000)))
    world.run_for(5_000)

    world.crash("h1")
    world.hosts["h1"].disk.durable.meta |= {f"{keys.ONLY_HERE.name}{at}": "1" for at in (address, released)}
    world.restart("h1")
    world.run_for(30_000)

    assert servers.offers["h1"] == {address: MAC}
    assert not [key for key in world.hosts["h1"].disk.durable.meta if key.startswith(keys.ONLY_HERE.name)]


def test_an_older_address_in_a_pool_without_dhcp_holds_back_no_offer() -> None:
    servers = begin(1)
    world, address, plain = servers.world, SPAN.start + 3, parse_cidr("10.0.0.16/29")
    servers.networks = dict.fromkeys(servers.networks, (parse_cidr("10.0.0.0/24"),))
    answer(world, "h1", Apply(Plan(pool={POOL: Pool(str(SPAN), announce=("dhcp",)), "plain": Pool(str(plain))})))
    world.run_for(20_000)
    answer(world, "h1", PutMachine("m1", MAC))
    leased(answer(world, "h1", ClaimAddress("machine:m1", plain.start + 1, plain.prefix_len, 8_000)))

    leased(answer(world, "h1", ClaimAddress("machine:m1", address, SPAN.prefix_len, 8_000)))

    assert servers.offers == {"h1": {address: MAC}, "h2": {address: MAC}}


def beside_a_fenced_server() -> tuple[World, int]:
    """h2 is fenced. Then h1 gives the machine m1 this address."""
    world, address = begin(1).world, SPAN.start + 3
    world.run_for(20_000)
    clone = world.copy_host(world.hosts["h2"], "clone")
    answer(world, "h2", PutMachine("m1", MAC))
    world.run_for(5_000)
    world.crash("h2")
    clone.start()
    world.run_for(20_000)
    assert clone.fenced

    leased(answer(world, "h1", ClaimAddress("machine:m1", address, SPAN.prefix_len, 8_000)))
    return world, address


def test_s30_a_fenced_server_holds_up_the_end_of_an_offer_but_not_its_beginning() -> None:
    world, _ = beside_a_fenced_server()

    refusal(world, "h1", Release("machine:m1"), NotReadyError, "h2 is fenced")


def test_a_host_that_does_not_own_the_address_names_the_fenced_server_too() -> None:
    world, address = beside_a_fenced_server()
    before = world.hosts["h1"].disk.durable.register[address].number

    refusal(world, "h3", Release("machine:m1"), NotReadyError, "h2 is fenced")

    assert world.hosts["h1"].disk.durable.register[address].number - before < 15, "it asks twice a second"


def without_servers() -> tuple[Servers, int, str, str]:
    """Return a world whose servers have ended, the address of a machine, its owner, and another host with a server."""
    servers = begin(1)
    world, address = servers.world, SPAN.start + 3
    world.run_for(20_000)
    answer(world, "h3", PutMachine("m1", MAC))
    leased(answer(world, "h3", ClaimAddress("machine:m1", address, SPAN.prefix_len, 8_000)))
    owner = world.owner_of("10.0.0.3")
    servers.networks = {"h1": (), "h2": ()}
    world.run_for(20_000)
    return servers, address, owner, "h2" if owner == "h1" else "h1"


def begin_server(servers: Servers, host: str) -> None:
    """Run until the host has just told the others of its server."""
    servers.networks[host] = (SPAN,)
    until(servers.world, lambda: any(servers.world.hosts[host].peer.state.holders.machines.dhcp.values()), 20_000)


def test_s30_a_server_does_not_begin_with_a_lease_whose_last_change_it_has_missed() -> None:
    servers, address, owner, server = without_servers()
    world, offers = servers.world, []
    servers.offered = lambda name, new: offers.extend(new.items())

    def is_lost(end, message) -> bool:
        return end.other_host == server and isinstance(getattr(message, "body", None), StoreLasting)

    begin_server(servers, server)
    with patch.object(world.network, "_lost", is_lost):
        submit(world, owner, PutMachine("m1", OTHER_MAC))
        world.run_for(7_000)
        assert "has the same leases" in str(answer(world, server, ShowStatus()))
    world.run_for(10_000)

    assert offers == [(address, OTHER_MAC)]


def test_s30_an_address_does_not_become_free_while_a_server_offers_it_that_has_begun_during_its_release() -> None:
    servers, address, owner, server = without_servers()
    world = servers.world
    for other in sorted(world.hosts.keys() - {owner, server}):
        world.network.slow(other, owner, 700)

    begin_server(servers, server)
    release = world.ask(owner, Release("machine:m1"))
    until(world, lambda: bool(servers.offers[server]), 5_000)
    until(world, lambda: not release.open, 10_000)

    assert isinstance(release.answer, NotReadyError)
    assert world.hosts[owner].disk.durable.register[address].held
    assert answer(world, owner, Release("machine:m1")).leases
    assert servers.offers == {"h1": {}, "h2": {}}


def test_s30_a_host_whose_data_is_not_confirmed_yet_holds_an_offer_back_too() -> None:
    (world, _), address = two_rings(), SPAN.start + 3
    leased(answer(world, "h4", ClaimAddress("container", address, SPAN.prefix_len, 8_000)))
    answer(world, "h1", PutMachine("m1", MAC))
    leased(answer(world, "h1", ClaimAddress("machine:m1", address, SPAN.prefix_len, 8_000)))
    servers = Servers(world, world.stream("faults"), "h1")
    answer(world, "h1", Apply(Plan(pool={POOL: Pool(str(SPAN), announce=("dhcp",))})))
    world.run_for(30_000)
    assert servers.offers["h1"] == {address: MAC}
    world.crash("h3")
    answer(world, "h4", Connect("h1:6783"))
    world.run_for(3_000)
    answer(world, "h4", Rejoin())
    world.run_for(1_000)
    world.hosts["h4"].settings = replace(world.hosts["h4"].settings, verify=True)

    for host in "h4", "h1":
        restart(world, host, run_ms=10_000)

    assert "waiting for h3" in answer(world, "h4", ShowStatus())["reason"]
    assert servers.offers["h1"] == {}


@pytest.mark.parametrize("holder", ["machine:m1", "user:bob"])
@pytest.mark.parametrize("was_running", [False, True])
def test_s30_the_gateway_of_a_pool_is_not_offered_until_its_holder_claims_it(holder: str, was_running: bool) -> None:
    (world, _), address = two_rings(), SPAN.start + 3
    claim = ClaimAddress(holder, address, SPAN.prefix_len, 8_000)
    answer(world, "h4", PutMachine("m1", MAC))
    if was_running:
        leased(answer(world, "h4", ClaimAddress("owner", address, SPAN.prefix_len, 8_000)))
        answer(world, "h4", Release("owner"))
        answer(world, "h4", LookAround(answers={address: f"{MAC} on eth0"}))
    assert bool(leased(answer(world, "h4", claim)).foreign) == was_running
    servers = Servers(world, world.stream("faults"), "h2")
    answer(world, "h1", Apply(Plan(pool={POOL: Pool(str(SPAN), gateway="10.0.0.3", announce=("dhcp",))})))

    give_up(world)
    answer(world, "h1", PutMachine("m1", MAC))
    world.run_for(20_000)

    assert servers.offers["h2"] == {}
    assert "10.0.0.3" in in_doubt(world, "h4")
    assert "also the gateway of a pool" in str(answer(world, "h1", ShowStatus()))

    leased(answer(world, "h1", claim))
    world.run_for(10_000)

    assert "10.0.0.3" not in in_doubt(world, "h4")
    assert servers.offers["h2"] == ({address: MAC} if holder == "machine:m1" else {})


def test_a_router_that_claims_the_gateway_of_its_pool_is_offered_it_at_once() -> None:
    (world, _), address = two_rings(), SPAN.start + 3
    servers = Servers(world, world.stream("faults"), "h1", "h2")
    answer(world, "h1", Apply(Plan(pool={POOL: Pool(str(SPAN), gateway="10.0.0.3", announce=("dhcp",))})))
    answer(world, "h1", PutMachine("m1", MAC))
    world.run_for(30_000)

    leased(answer(world, "h1", ClaimAddress("machine:m1", address, SPAN.prefix_len, 8_000)))

    assert servers.offers == {"h1": {address: MAC}, "h2": {address: MAC}}
    assert not in_doubt(world, "h1")


def test_a_router_whose_claim_has_no_mark_keeps_its_offer() -> None:
    """Release 0.2 makes such leases, and so does a host that has not heard of the gateway."""
    (world, _), address = two_rings(), SPAN.start + 3
    cut_off(world, "h3")
    answer(world, "h3", Apply(Plan(pool={POOL: Pool(str(SPAN), gateway="10.0.0.3", announce=("dhcp",))})))
    answer(world, "h1", PutMachine("m1", MAC))
    assert not leased(answer(world, "h1", ClaimAddress("machine:m1", address, SPAN.prefix_len, 20_000))).is_named
    for host in ("h1", "h2"):
        world.mend("h3", host)

    servers = Servers(world, world.stream("faults"), "h2")
    world.run_for(40_000)

    assert servers.offers["h2"] == {address: MAC}
    assert "10.0.0.3" in in_doubt(world, "h1")


def test_an_error_names_the_old_peer_of_a_server_that_has_lost_its_disk() -> None:
    world = begin(1).world
    world.run_for(20_000)
    answer(world, "h3", PutMachine("m1", MAC))
    leased(answer(world, "h3", ClaimAddress("machine:m1", SPAN.start + 3, SPAN.prefix_len, 8_000)))
    old = world.hosts["h1"].settings.peer
    lose_disk(world, "h1", run_ms=30_000)

    refusal(world, "h3", Release("machine:m1"), NotReadyError, f"{old} may still offer")
