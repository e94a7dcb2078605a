"""Leases from an old disk or a replica neither end nor take over the routes of later ones (docs/edge.md)."""

from contextlib import suppress
from math import inf

import pytest
import trio
from routed_nodes import BIRD, daemon, flush, in_own_network, lease, pass_time, publish_elsewhere, routed, run_ip, site
from support.losses import backup_returns_after_a_lost_disk, reboot_without_data
from support.verbs import answer, lose_disk, until
from support.worlds import leases_on, world_of

from ringipam.api.cluster import AddRange
from ringipam.api.leases import Allocate, ClaimAddress, Leased, Reconcile, Release
from ringipam.errors import NotReadyError
from ringipam.features.by_routes.requests import RecordLease
from ringipam.kernel.routes import PROTOCOL
from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.tickets import read_record

pytestmark = pytest.mark.long


CLAIM = ClaimAddress("web", parse_address("10.60.0.9"), 25, 20_000, settle_ms=100)


@pytest.mark.root
def test_a_host_whose_disk_was_put_back_keeps_the_routes_of_newer_leases() -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            ended = await lease(asker, "ended")
            await pass_time(world, 5)
            earlier = world.hosts["h2"].disk.read()
            newer = await lease(asker, "newer")  # before the release, or it might draw the same address
            await asker.ask(Release("ended"))
            await pass_time(world, 5)

        world.crash("h2")
        world.went_back(world.hosts["h2"], earlier, "its disk was put back")
        world.restart("h2")
        async with daemon(world, "h2") as asker:
            for _ in range(30):
                await pass_time(world, 1)
                assert newer.at in routed()
                assert ended.at not in routed(), "another host may have it"
            assert not asker.holdings.warnings()
        assert leases_on(world, "h2") == {"newer"}

    in_own_network(play)


@pytest.mark.root
def test_an_old_disk_keeps_the_lease_that_it_makes_while_it_waits_to_become_a_new_peer() -> None:
    """It has fetched its replica, and is cut off before a member has stored the new peer."""

    async def play() -> None:
        world = site()
        host = world.hosts["h2"]
        earlier = host.disk.read()
        assert isinstance(answer(world, "h2", Allocate("forgotten", None, 5_000)), Leased)
        world.run_for(5_000)
        world.crash("h2")
        world.went_back(host, earlier, "its disk was put back")
        world.restart("h2")
        until(world, lambda: "successor" in host.disk.durable.meta, 20_000)
        world.network.cut_between(["h2"], ["h1", "h3", "h4"])

        async with daemon(world, "h2") as asker:
            web = await lease(asker, "web")
            assert host.fenced
            world.network.mend_all()
            await pass_time(world, 40)

        assert web.at in routed(), "other hosts would take the address"
        assert leases_on(world, "h2") == {"forgotten", "web"}

    in_own_network(play)


@pytest.mark.root
@pytest.mark.parametrize("disk", ["old", "lost twice"])
@pytest.mark.parametrize("shown_by", ["a ticket", "a route", "a member"])
def test_a_released_lease_that_comes_back_from_a_replica_is_not_returned_if_another_host_has_the_address(
    disk: str, shown_by: str
) -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            web = await lease(asker, "web")
            await pass_time(world, 5)
            earlier = world.hosts["h2"].disk.read()
            await lease(asker, "forgotten")
            await pass_time(world, 5)
        if disk == "old":
            world.crash("h2")
            world.went_back(world.hosts["h2"], earlier, "its disk was put back")
            world.network.cut_between(["h2"], ["h1", "h3", "h4"])
            world.restart("h2")
        else:
            lose_disk(world, "h2")
        async with daemon(world, "h2") as asker:
            await pass_time(world, 20)
            await asker.ask(Release("web"))
            await pass_time(world, 20)
        assert web.at not in routed()
        first = read_record(web.at, web.ticket).ticket
        if shown_by == "a ticket":
            publish_elsewhere(web.at, first._replace(number=first.number + 1))
        elif shown_by == "a route":
            run_ip(f"route add {web.address} via 10.99.0.2 proto {BIRD} metric 32")
        else:
            other = RecordLease("", "other", web.at, 25, "container", web.labels, is_new=False)
            assert isinstance(answer(world, "h3", other), Leased)

        if disk == "old":
            world.network.mend_all()
        else:
            lose_disk(world, "h2")
        async with daemon(world, "h2") as asker:
            await pass_time(world, 30)
            assert web.at not in routed(), "that would cut the other holder off"
            assert (await lease(asker, "web")).at != web.at

    in_own_network(play)


@pytest.mark.root
@pytest.mark.parametrize(("boot", "asks"), [("boot", False), ("earlier", False), ("boot", True)])
def test_the_lease_of_an_old_replica_does_not_end_routes_that_were_won_later(boot: str, asks: bool) -> None:
    """The host was cut off from its ring before it lost its data."""

    async def play() -> None:
        world = site()
        async with daemon(world, "h2", boot) as asker:
            web = await lease(asker, "web")
            await pass_time(world, 5)
        world.network.cut_between(["h2"], ["h1", "h3", "h4"])
        if boot == "earlier":
            flush()
        async with daemon(world, "h2") as asker:
            await pass_time(world, 5)
            await asker.ask(Release("web"))
            await asker.ask(ClaimAddress("next", web.at, 25, 20_000, settle_ms=100))
            await pass_time(world, 2)
        won = routed()

        lose_disk(world, "h2")
        async with daemon(world, "h2") as asker:
            await pass_time(world, 15 if asks else 0)
            world.network.mend_all()
            if asks:  # before the daemon has seen the lease
                until(world, lambda: leases_on(world, "h2") == {"web"}, 30_000)
                with suppress(NotReadyError):
                    assert (await lease(asker, "web")).at != web.at
            await pass_time(world, 30)
            await asker.ask(Release("web"))  # its container is gone
            await pass_time(world, 15)

            assert web.at in routed(), "other hosts would take the address"
            assert routed() == won
            assert f"has lost the lease of {web.address}" in asker.holdings.warnings()[0]
            asker.holdings.is_alone = lambda: False
            assert "ip route del" not in asker.holdings.warnings()[0], "another daemon may have the lease"

    in_own_network(play)


@pytest.mark.root
def test_a_repeated_request_does_not_undo_the_claim_of_a_late_replica() -> None:
    async def play() -> None:
        world = world_of(copies=3, checked=False)
        async with daemon(world, "h2") as asker:
            web = await lease(asker, "web")
            await pass_time(world, 5)
            world.network.cut_between(["h1", "h4"], ["h2", "h3"])
            await asker.ask(ClaimAddress("web", web.at, 25, 20_000, settle_ms=100))
            await pass_time(world, 3)

        lose_disk(world, "h2")
        world.network.mend_all()
        world.network.cut_between(["h3"], ["h1", "h2", "h4"])
        async with daemon(world, "h2") as asker:
            await pass_time(world, 25)
            world.network.mend_all()
            await pass_time(world, 15)
            await lease(asker, "web")
            await pass_time(world, 1)
            await asker.ask(Reconcile(frozenset({"other"}), 0))

            assert web.at in routed(), "other hosts would take the address"

    in_own_network(play)


@pytest.mark.root
def test_the_release_of_a_holder_without_a_lease_leaves_the_routes_of_the_other() -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            lost = await lease(asker, "web")
            await asker.ask(Release("web"))
            await pass_time(world, 2)
            await asker.ask(ClaimAddress("db", lost.at, 25, 20_000, settle_ms=100))
            world.hosts["h2"].peer.state.displaced.add(lost)  # as from a replica that has missed the release

            assert (await asker.ask(Release("web"))).leases == (lost,)

            assert lost.at in routed()

    in_own_network(play)


@pytest.mark.root
@pytest.mark.parametrize("is_claimed", [False, True])
def test_a_backup_brings_back_no_lease_that_the_peer_in_between_has_released(is_claimed: bool) -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            await asker.ask(Allocate("stays", None, 5_000))
            web = (await asker.ask(CLAIM)).lease if is_claimed else await lease(asker, "web")
            await pass_time(world, 5)
        put_back = backup_returns_after_a_lost_disk(world)
        answer(world, "h2", Allocate("brief", None, 5_000))
        world.run_for(3_000)
        answer(world, "h2", Release("brief"))
        world.run_for(5_000)
        lose_disk(world, "h2", down_ms=3_000, run_ms=20_000)
        async with daemon(world, "h2") as asker:
            await pass_time(world, 5)
            await asker.ask(Release("web"))
            await pass_time(world, 15)

        put_back()

        async with daemon(world, "h2"):
            await pass_time(world, 30)
            assert web.at not in routed(), "another host may have it"

    in_own_network(play)


@pytest.mark.root
@pytest.mark.parametrize("is_taken", [False, True])
def test_a_lease_without_routes_that_is_asked_for_as_it_comes_back_gives_way_to_another_user(is_taken: bool) -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            web = await lease(asker, "web")
            await pass_time(world, 5)
        flush()
        if is_taken:
            run_ip(f"route add {web.address} via 10.99.0.2 proto {BIRD} metric 32")
        world.network.cut_between(["h2"], ["h1", "h3", "h4"])
        lose_disk(world, "h2")

        async with daemon(world, "h2") as asker:
            await asker.holdings.wait_until_known(inf)
            world.network.mend_all()
            until(world, lambda: leases_on(world, "h2") == {"web"}, 30_000)

            assert ((await lease(asker, "web")).at == web.at) is not is_taken
            assert (web.at in routed()) is not is_taken

    in_own_network(play)


@pytest.mark.root
@pytest.mark.parametrize("route", ["blackhole 10.60.0.0/26", f"10.60.0.9 via 10.99.0.2 proto {BIRD} metric 32"])
def test_a_lease_whose_ticket_was_deleted_gives_way_only_to_a_route_to_just_its_address(route: str) -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            await asker.ask(CLAIM)
        run_ip(f"-6 route flush proto {PROTOCOL}", f"route add {route}")

        async with daemon(world, "h2") as asker:
            await pass_time(world, 2)

            assert len(routed()) == (2 if "blackhole" in route else 0)

    in_own_network(play)


@pytest.mark.root
def test_a_claim_stays_if_the_daemon_stops_while_it_takes_the_address_again() -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2", "earlier") as asker:
            await asker.ask(CLAIM)
        flush()

        async with daemon(world, "h2") as asker:
            await trio.sleep(0.05)
            await asker.holdings.close()
            with pytest.raises(NotReadyError):
                await asker.ask(CLAIM)

        assert leases_on(world, "h2") == {"web"}

    in_own_network(play)


@pytest.mark.root
def test_a_backup_keeps_a_claim_that_the_peer_in_between_has_lost_by_a_reboot() -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2", "earlier") as asker:
            await asker.ask(CLAIM)
        put_back = backup_returns_after_a_lost_disk(world)
        answer(world, "h2", Allocate("last", None, 5_000))
        world.run_for(5_000)
        flush()
        reboot_without_data(world)
        answer(world, "h2", Allocate("new", None, 5_000))
        world.run_for(5_000)

        put_back()

        async with daemon(world, "h2"):
            await pass_time(world, 5)
            assert CLAIM.address in routed()

    in_own_network(play)


@pytest.mark.root
def test_a_lost_lease_is_not_missed_once_its_address_is_claimed_in_a_new_range() -> None:
    async def play() -> None:
        world = world_of(checked=False)
        async with daemon(world, "h2") as asker:
            await asker.ask(CLAIM)
        answer(world, "h2", Release("web"))  # behind the back of the daemon

        async with daemon(world, "h2") as asker:
            await asker.ask(AddRange(parse_cidr("10.60.0.0/25"), 10_000))
            await pass_time(world, 15)
            assert "lost the lease" in asker.holdings.warnings()[0]
            await asker.ask(ClaimAddress("web", CLAIM.address, 25, 10_000))
            await pass_time(world, 15)

            assert not asker.holdings.warnings()

    in_own_network(play)
