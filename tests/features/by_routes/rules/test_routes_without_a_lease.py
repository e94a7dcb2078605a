"""The routes of an address go when somebody ends its lease, and stay if that is only lost (docs/edge.md)."""

import pytest
from routed_nodes import Node, daemon, flush, in_own_network, lease, pass_time, routed, run_ip, site
from support.verbs import lose_disk
from support.worlds import leases_on

from ringipam.api.cluster import Leave, RemovePeers
from ringipam.api.leases import Allocate, ClaimAddress, Reconcile, Release
from ringipam.errors import StoreError
from ringipam.model.address import parse_cidr

pytestmark = [pytest.mark.long, pytest.mark.root]


async def lost(world):
    """Return a lease of h2 that no replica has, and the disk with it. That disk is then lost."""
    world.network.cut_between(["h2"], ["h1", "h3", "h4"])
    async with daemon(world, "h2") as asker:
        web = await lease(asker, "web")
    host = world.hosts["h2"]
    disk = host.settings, host.disk.read()
    world.crash("h2")
    world.network.mend_all()
    lose_disk(world, "h2", down_ms=3_000, run_ms=20_000)
    assert leases_on(world, "h2") == set()
    return web, disk


def test_routes_stay_if_a_recovery_drops_the_lease_of_a_directory_that_has_turned_up() -> None:
    async def play() -> None:
        world = site()
        web, (settings, disk) = await lost(world)
        await Node(world, "h2").ask(RemovePeers((settings.peer,), 30_000, off=True))
        await Node(world, "h2").ask(Allocate("later", None, 5_000))
        world.run_for(5_000)
        host = world.hosts["h2"]
        world.crash("h2")
        world.lost_peers.add(host.settings.peer)
        host.settings = settings
        world.went_back(host, disk, "its disk was put back")
        world.network.cut_between(["h2"], ["h1", "h3", "h4"])
        world.restart("h2")

        async with daemon(world, "h2") as asker:
            await pass_time(world, 3)
            assert web.at in asker.holdings.leased
            asker.holdings.note_failed_release(None)
            await pass_time(world, 2)
            world.network.mend_all()
            for _ in range(60):
                await pass_time(world, 1)
                assert asker.holdings.shown("h2")

            assert leases_on(world, "h2") == {"later"}
            assert web.at in routed()
            assert f"has lost the lease of {web.address}" in asker.holdings.warnings()[0]

    in_own_network(play)


@pytest.mark.parametrize("delete", [flush, lambda: run_ip("-6 route flush proto 201")], ids=["all", "tickets"])
def test_the_routes_of_a_lost_lease_come_back_if_another_program_deletes_them(delete) -> None:
    async def play() -> None:
        world = site()
        await lost(world)
        async with daemon(world, "h2") as asker:
            await pass_time(world, 15)
            before = routed()
            delete()
            await pass_time(world, 2)

            assert routed() == before != set()
            assert asker.holdings.warnings()

    in_own_network(play)


def test_the_routes_of_a_later_holder_count_as_published_beside_the_lease_of_an_old_replica() -> None:
    """Once a range contains an address, any route to it is deleted that does not."""

    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            old = await lease(asker, "old")
            await pass_time(world, 5)
            world.network.cut_between(["h2"], ["h1", "h3", "h4"])
            await asker.ask(Release("old"))
            await asker.ask(ClaimAddress("new", old.at, 25, 20_000, settle_ms=100))
        world.crash("h2")
        world.run_for(30_000)
        world.network.mend_all()
        lose_disk(world, "h2", down_ms=3_000, run_ms=20_000)

        async with daemon(world, "h2") as asker:
            await pass_time(world, 15)
            assert leases_on(world, "h2") == {"old"}
            assert [prefix.start for prefix, _ in asker.holdings.shown("h2")] == [old.at]

    in_own_network(play)


def test_a_lease_that_is_restored_long_after_the_start_gets_its_routes() -> None:
    async def play() -> None:
        world = site()
        earlier = world.hosts["h2"].disk.read()
        async with daemon(world, "h2") as asker:
            web = await lease(asker, "web")
            await pass_time(world, 5)
        flush()
        world.crash("h2")
        world.went_back(world.hosts["h2"], earlier, "its disk was put back")
        world.network.cut_between(["h2"], ["h1", "h3", "h4"])
        world.restart("h2")

        async with daemon(world, "h2"):
            await pass_time(world, 15)
            world.network.mend_all()
            await pass_time(world, 45)
            assert web.at in routed()

    in_own_network(play)


class FailsAfterStoring(Node):
    async def ask(self, verb):
        answer = await super().ask(verb)
        if isinstance(verb, Release | Reconcile | Leave):
            raise StoreError("the disk has failed")
        return answer


@pytest.mark.parametrize("verb", [Release("web"), Reconcile(frozenset(), 0), Leave(20_000, drop_leases=True)])
def test_routes_go_if_a_request_has_ended_the_lease_without_saying_so(verb) -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2", node=FailsAfterStoring) as asker:
            await lease(asker, "web")
            await pass_time(world, 3)
            with pytest.raises(StoreError):
                await asker.ask(verb)
            await pass_time(world, 15)

            assert routed() == set()

    in_own_network(play)


def test_routes_go_if_the_daemon_is_stopped_right_after_leave() -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            await lease(asker, "web")
            await pass_time(world, 3)
            await asker.ask(Leave(20_000, drop_leases=True))
            await asker.holdings.close()

        assert routed() == set()

    in_own_network(play)


@pytest.mark.parametrize("labels", [{"ringipam.call": "1"}, {}])
def test_a_route_of_route_table_shows_no_other_user_if_the_lease_was_made_that_way(labels) -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            web = (
                await asker.ask(Allocate("web", parse_cidr("10.60.0.0/25"), 20_000, labels=labels, settle_ms=100))
            ).lease
        run_ip(f"route add {web.address} dev lo proto 192")
        flush()

        async with daemon(world, "h2"):
            await pass_time(world, 3)

        assert (web.at in routed()) is bool(labels)

    in_own_network(play)
