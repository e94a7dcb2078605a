"""Addresses that are unique by routes keep their routes, or others would take them (docs/edge.md)."""

import subprocess
from contextlib import suppress
from dataclasses import replace

import pytest
import trio
from routed_nodes import (
    BIRD,
    EDGE,
    LOOPBACK,
    Node,
    daemon,
    flush,
    in_own_network,
    lease,
    pass_time,
    publish_elsewhere,
    routed,
    run_ip,
    site,
)
from support.verbs import answer, lose_disk, refusal, restart, submit
from support.worlds import leases_on, world_of

from ringipam.api.cluster import AddRange, Apply
from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate, ClaimAddress, Leased, Reconcile, Release
from ringipam.core.durable import PutDocument
from ringipam.core.unleased.address_reports import OWN
from ringipam.core.wire.gossip import DocumentVersion
from ringipam.errors import InUseError, NoSpaceError, RequestError
from ringipam.features.by_routes.holdings import Holdings
from ringipam.features.by_routes.host import ByRoutesAsker
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import PROTOCOL, Route, put_route
from ringipam.model.address import Cidr, parse_address, parse_cidr
from ringipam.model.attachment import ASKED_FOR, BOOT
from ringipam.model.lease import TICKET, VIA, Lease
from ringipam.model.plan import Group, Plan, Pool
from ringipam.model.tickets import Ticket, new_ticket, read_record, read_ticket
from ringipam.server.questions import leases_of

pytestmark = pytest.mark.long


@pytest.mark.root
def test_a_host_that_has_lost_its_data_keeps_its_routes_until_it_has_its_leases_back() -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            web = await lease(asker, "web")
            await pass_time(world, 5)
        assert web.at in routed()

        lose_disk(world, "h2")
        has_route = []
        async with daemon(world, "h2") as asker:
            for _ in range(30):
                await pass_time(world, 1)
                has_route.append(web.at in routed())
            assert not asker.holdings.warnings()
            assert await lease(asker, "web") == web
            await asker.ask(Release("web"))

        assert all(has_route), "other hosts would take the address"
        assert leases_on(world, "h2") == set()
        assert web.at not in routed()

    in_own_network(play)


@pytest.mark.root
def test_a_container_that_asks_at_once_after_the_loss_has_its_address_again() -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            web = await lease(asker, "web")
            await pass_time(world, 5)

        lose_disk(world, "h2")
        async with daemon(world, "h2") as asker, trio.open_nursery() as nursery:
            nursery.start_soon(pass_time, world, 20)
            assert await lease(asker, "web") == web

    in_own_network(play)


@pytest.mark.root
@pytest.mark.parametrize("is_first", [True, False])
def test_routes_that_were_lost_with_the_data_are_back_once_no_other_host_has_the_address(is_first: bool) -> None:
    """Another host has taken the address meanwhile, or had it before both could reach each other."""

    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            web = await lease(asker, "web")
            await pass_time(world, 5)
        before = next(ticket for ticket in map(read_ticket, routed()) if ticket)

        flush()
        lose_disk(world, "h2")
        publish_elsewhere(web.at, before._replace(number=before.number + (1 if is_first else -1)))
        async with daemon(world, "h2") as asker:
            await pass_time(world, 30)
            assert not routed(), "the lease may have ended, and its route would cut the other holder off"
            assert "web must not use the address" in asker.holdings.warnings()[0]

            run_ip(f"route flush proto {BIRD}", f"-6 route flush proto {BIRD}")
            await pass_time(world, 15)
            assert web.at in routed()
            assert not asker.holdings.warnings()

    in_own_network(play)


@pytest.mark.root
def test_an_address_stays_taken_if_nobody_has_a_copy_of_its_lease_until_it_is_freed_by_hand() -> None:
    async def play() -> None:
        world = site()
        for host in world.hosts.values():
            host.settings = replace(host.settings, copies=0)
            restart(world, host.name)
        world.run_for(5_000)
        async with daemon(world, "h2") as asker:
            web = await lease(asker, "web")
            await pass_time(world, 5)

        lose_disk(world, "h2")
        for _ in range(2):  # also after a further restart
            async with daemon(world, "h2") as asker:
                await pass_time(world, 30)
                assert web.at in routed()
                [warning] = asker.holdings.warnings()
                with pytest.raises(InUseError, match="needs no claim"):  # the warning about the old peer proposes one
                    await asker.ask(ClaimAddress("web", web.at, 25, 20_000, settle_ms=100))
        async with daemon(world, "h2") as asker:
            await pass_time(world, 5)
            subprocess.run(warning.split("`")[1].split(), check=True)
            await pass_time(world, 15)
            assert not asker.holdings.warnings()
            assert not any(map(read_ticket, routed()))

    in_own_network(play)


@pytest.mark.root
def test_a_container_keeps_its_address_if_only_the_boot_id_has_changed() -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            web = await lease(asker, "web")
            await pass_time(world, 5)
        before = routed()

        async with daemon(world, "h2", boot="other") as asker:
            for _ in range(15):
                await pass_time(world, 1)
                assert routed() == before
            assert await lease(asker, "web") == web

    in_own_network(play)


@pytest.mark.root
def test_a_container_keeps_its_address_while_the_disk_fails_at_the_start() -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            web = await lease(asker, "web")
            await pass_time(world, 5)

        node = Node(world, "h2")
        node.fails = True
        asker = ByRoutesAsker(node, Holdings(node, "boot", is_able=True))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(asker.holdings.run)
            await pass_time(world, 5)
            node.fails = False
            assert await lease(asker, "web") == web
            nursery.cancel_scope.cancel()

    in_own_network(play)


@pytest.mark.root
def test_an_address_whose_routes_were_deleted_during_the_wait_is_given_up() -> None:
    """Another host may have begun to wait for it meanwhile."""

    async def play() -> None:
        async with daemon(site(), "h2") as asker, trio.open_nursery() as nursery:

            async def interfere() -> None:
                await trio.sleep(1)
                published.update(filter(None, map(read_ticket, routed(PROTOCOL))))
                flush()

            published: set[Ticket] = set()
            nursery.start_soon(interfere)
            wanted = Allocate("web", parse_cidr("10.60.0.0/25"), 20_000, settle_ms=2_000)
            leased = await asker.ask(wanted)
            assert isinstance(leased, Leased)
            assert published
            assert published.isdisjoint(map(read_ticket, routed(PROTOCOL)))

    in_own_network(play)


@pytest.mark.feature("virtual")
def test_a_pool_that_is_unique_by_routes_contains_no_group() -> None:
    world = world_of(checked=False)
    groups = {"web": Group(("10.0.0.9/24", "10.60.0.3/25"))}

    refused = refusal(world, "h2", Apply(Plan(EDGE.pool, groups)), RequestError)

    assert refused.message.startswith("group web: 10.60.0.3 lies in the pool edge")


@pytest.mark.feature("virtual")
@pytest.mark.root
def test_no_container_gets_the_address_of_a_group_in_a_pool_that_is_unique_by_routes() -> None:
    """Neither in a network that only CNI knows, nor in a pool of a plan that an earlier release has stored."""

    async def play() -> None:
        world = world_of(checked=False)
        group = Group(("10.60.0.3/29", "10.61.0.3/29"))
        plan = Plan({"edge": Pool("10.60.0.0/29", unique_by="routes", settle=0.1)}, {"web": group})
        world.crash("h2")
        for name, content in plan.documents().items():
            version = DocumentVersion(name, 1, world.hosts["h2"].settings.peer, content, ())
            world.hosts["h2"].disk.durable.apply(PutDocument(name, (version,)))
        world.restart("h2")
        world.run_for(5_000)
        issued = set()
        async with daemon(world, "h2") as asker:
            for number in range(6):
                for verb in (
                    Allocate(f"pool{number}", None, 5_000, pool="edge"),
                    Allocate(f"cni{number}", parse_cidr("10.61.0.0/29"), 5_000, settle_ms=100),
                ):
                    with suppress(NoSpaceError):
                        leased = await asker.ask(verb)
                        issued.add(str(leased.lease.address) if isinstance(leased, Leased) else "")
            with pytest.raises(InUseError, match="is an address of the group web"):
                await asker.ask(ClaimAddress("wanted", parse_address("10.61.0.3"), 29, 5_000, settle_ms=100))

        assert issued == {f"10.60.0.{last}" for last in (2, 4, 5, 6)} | {f"10.61.0.{last}" for last in (1, 2, 4, 5, 6)}

    in_own_network(play)


@pytest.mark.root
@pytest.mark.parametrize("boot", ["boot", "other"])
def test_a_repeated_request_stores_where_the_container_runs_now(boot: str) -> None:
    """Otherwise the reaper, or a late DEL, releases the address of a running container."""

    async def add(asker: ByRoutesAsker, netns: str) -> Lease:
        labels = {"network": "edge", "netns": netns}
        subnet = parse_cidr("10.60.0.0/25")
        await asker.ask(Allocate("web", subnet, 20_000, labels=labels, same=("network",), settle_ms=100))
        (stored,) = await leases_of(asker, "web")
        return stored

    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            before = await add(asker, "old")
        if boot == "other":
            flush()

        async with daemon(world, "h2", boot) as asker:
            after = await add(asker, "new")
            await pass_time(world, 2)

        assert (after.lease, after.labels["netns"]) == (before.lease, "new")
        assert routed() == {before.at, read_record(after.at, after.labels[TICKET]).ticket.route}

    in_own_network(play)


async def allocate_all(asker: ByRoutesAsker, subnet: str) -> set[int]:
    """Allocate until no address is free. Returns the last byte of each address."""
    found: set[int] = set()
    with suppress(NoSpaceError):
        while True:
            leased = await asker.ask(Allocate(f"c{len(found)}", parse_cidr(subnet), 20_000, settle_ms=100))
            assert isinstance(leased, Leased)
            found.add(leased.lease.at & 255)
    return found


@pytest.mark.root
@pytest.mark.parametrize("class_", ["static", "container"])
def test_no_new_holder_gets_the_address_of_a_member_and_only_a_claim_keeps_it_over_a_reboot(class_: str) -> None:
    def claim(holder: str, address: str) -> ClaimAddress:
        return ClaimAddress(holder, parse_address(address), 29, 5_000, class_=class_, settle_ms=100)

    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            await asker.ask(claim("old", "10.61.0.2"))
        own = dict.fromkeys(map(parse_address, ("10.61.0.2", "10.61.0.3")), OWN)
        submit(world, "h1", LookAround((), (), own, {}))
        world.run_for(5_000)
        flush()

        async with daemon(world, "h2", boot="other") as asker:
            with pytest.raises(InUseError, match="h1, as its own address"):
                await asker.ask(claim("new", "10.61.0.3"))
            assert await allocate_all(asker, "10.61.0.0/29") == {1, 4, 5, 6}
            assert (parse_address("10.61.0.2") in routed()) == (class_ == "static")

    in_own_network(play)


@pytest.mark.root
@pytest.mark.parametrize("device", [LOOPBACK, 0])
def test_a_route_to_a_part_of_the_subnet_takes_its_addresses(device: int) -> None:
    async def play() -> None:
        with Netlink() as netlink:
            put_route(netlink, Route(parse_cidr("10.61.0.0/28"), LOOPBACK, protocol=BIRD, metric=32))
            put_route(netlink, Route(parse_cidr("10.61.0.8/29"), device, protocol=BIRD, metric=32))
        async with daemon(site(), "h2") as asker:
            assert await allocate_all(asker, "10.61.0.0/28") == set(range(1, 8))

    in_own_network(play)


@pytest.mark.root
def test_an_address_is_given_up_if_a_route_to_its_network_arrives_during_the_wait() -> None:
    async def arrive() -> None:
        await trio.sleep(1)
        with Netlink() as netlink:
            put_route(netlink, Route(parse_cidr("10.61.0.8/29"), LOOPBACK, protocol=BIRD, metric=32))

    async def play() -> None:
        async with daemon(site(), "h2") as asker, trio.open_nursery() as nursery:
            nursery.start_soon(arrive)
            with pytest.raises(InUseError, match="a route leads to it"):
                await asker.ask(ClaimAddress("web", parse_address("10.61.0.9"), 24, 20_000, settle_ms=2_000))

    in_own_network(play)


@pytest.mark.feature("virtual")
@pytest.mark.root
@pytest.mark.parametrize("has_ticket", [True, False])
def test_a_group_gets_no_address_that_a_container_of_a_silent_host_has_by_routes(has_ticket: bool) -> None:
    async def play() -> None:
        world, address = site(), parse_address("10.61.0.9")
        world.crash("h3")
        if has_ticket:
            publish_elsewhere(address, new_ticket(address, 1, 1).held)
        else:
            with Netlink() as netlink:
                put_route(netlink, Route(Cidr(address, 32), LOOPBACK, parse_address("10.99.0.3"), BIRD, 32))

        async with daemon(world, "h2") as asker:
            with pytest.raises(InUseError, match="a route leads to it"):
                await asker.ask(Apply(Plan(group={"web": Group(("10.61.0.9/24",))})))
            assert await asker.ask(Apply(Plan(group={"web": Group(("10.61.0.10/24",))})))

    in_own_network(play)


@pytest.mark.root
def test_a_lease_that_is_asked_for_again_ends_no_sooner_than_a_new_one() -> None:
    """Else `reconcile` releases the first two, and the reaper of CNI the third."""

    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            again = Allocate("again", None, 20_000, pool="edge")
            of_cni = Allocate("pod", None, 20_000, labels={VIA: "cni", BOOT: "earlier"}, pool="edge")
            claimed = await lease(asker, "claimed")
            await asker.ask(ClaimAddress("claimed", claimed.at, 25, 20_000))
            for verb in again, of_cni:
                await asker.ask(verb)
            await pass_time(world, 4)

            await asker.ask(again)
            await asker.ask(Allocate("pod", None, 20_000, pool="edge"))
            await asker.ask(Reconcile(frozenset(), 2_000))

            left = {one.id: ASKED_FOR in one.labels for one in await leases_of(asker)}
            assert left == {"claimed": False, "again": False, "pod": True}

    in_own_network(play)


@pytest.mark.root
def test_a_claim_outlives_a_reboot_after_a_range_was_added_there() -> None:
    """The ring decides by then, and the host has a route to the address as to each of its ranges."""

    async def play() -> None:
        world, address = world_of(checked=False), parse_address("10.61.0.5")
        async with daemon(world, "h2") as asker:
            await asker.ask(ClaimAddress("service", address, 28, 5_000, settle_ms=100))
        answer(world, "h1", AddRange(parse_cidr("10.61.0.0/28"), 5_000))
        world.run_for(2_000)
        flush()
        with Netlink() as netlink:
            put_route(netlink, Route(Cidr(address, 32)))

        async with daemon(world, "h2", boot="other"):
            await pass_time(world, 15)

        refusal(world, "h1", ClaimAddress("other", address, 28, 5_000), InUseError)

    in_own_network(play)
