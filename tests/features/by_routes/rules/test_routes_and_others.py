"""An address that is unique by routes meets a failing disk, or a group (docs/edge.md)."""

import subprocess
from dataclasses import replace

import pytest
import trio
from msgspec import structs
from routed_nodes import Node, daemon, flush, in_own_network, lease, pass_time, publish_elsewhere, routed, run_ip, site
from support.holders import apply, leased
from support.verbs import answer, lose_disk, refusal, restart, submit, warnings
from support.worlds import leases_on

from ringipam.api.cluster import Apply, Leave
from ringipam.api.leases import Allocate, AllocateAll, ClaimAddress, LeaseList, Release
from ringipam.api.request import Answer, Verb
from ringipam.errors import InUseError, NoSpaceError, NotReadyError, RequestTimeoutError, RingIpamError, StoreError
from ringipam.features.by_routes.requests import LeaseChecked, RecordLease
from ringipam.model.address import Cidr, parse_address, parse_cidr
from ringipam.model.lease import TICKET, VIA
from ringipam.model.plan import Group, Plan, Pool
from ringipam.model.tickets import new_ticket
from sim.assembly import World

pytestmark = pytest.mark.long


ADDRESS = parse_address("10.60.0.9")


class FailingOnce(Node):
    """Its first lease is reported as failed, and found on the disk all the same."""

    has_failed = False

    async def ask(self, verb: Verb) -> Answer:
        found = await super().ask(verb)
        if isinstance(verb, RecordLease) and not verb.dry_run and not self.has_failed:
            self.has_failed = True
            raise StoreError("the disk has failed")
        return found


@pytest.mark.root
@pytest.mark.parametrize("wait_s", [0, 25])
def test_a_lease_whose_commit_has_failed_is_not_told_once_another_host_has_the_address(wait_s: int) -> None:
    async def play() -> None:
        world, claim = site(), ClaimAddress("web", ADDRESS, 25, 20_000, settle_ms=100)
        async with daemon(world, "h2", node=FailingOnce) as asker:
            with pytest.raises(StoreError):
                await asker.ask(claim)
            publish_elsewhere(ADDRESS, new_ticket(ADDRESS, (1 << 31) - 1, 0).held)
            await pass_time(world, wait_s)

            with pytest.raises(InUseError):
                await asker.ask(claim)

    in_own_network(play)


@pytest.mark.root
def test_an_address_stays_taken_if_the_data_is_lost_just_after_the_answer() -> None:
    """No other host has a copy of the lease yet."""

    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            web = await lease(asker, "web")

        lose_disk(world, "h2")
        async with daemon(world, "h2"):
            await pass_time(world, 30)

        assert web.at in routed()

    in_own_network(play)


@pytest.mark.root
@pytest.mark.parametrize(
    ("command", "is_kept"),
    [
        ("route add 10.60.0.9 dev lo", True),
        ("route add 10.60.0.8/30 dev lo", True),
        ("address add 10.60.0.9/32 dev lo", True),
        ("address add 10.60.0.9/32 dev lo; route add 10.60.0.9 dev lo proto bird", True),
        ("route add 10.60.0.9 dev lo proto bird", False),
        ("route add 10.60.0.8/30 dev lo proto bird", False),
        ("route add blackhole 10.60.0.9", False),
    ],
)
def test_after_a_reboot_the_holders_own_route_is_not_taken_for_another_host(command: str, is_kept: bool) -> None:
    """The network configuration of a service or virtual machine is there before the daemon."""

    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            await asker.ask(ClaimAddress("db", ADDRESS, 25, 20_000, settle_ms=100))
            await pass_time(world, 3)

        flush()
        run_ip(*command.split(";"))
        async with daemon(world, "h2", boot="other"):
            await pass_time(world, 15)

        assert (ADDRESS in routed()) is is_kept

    in_own_network(play)


@pytest.mark.feature("virtual")
def test_status_names_a_container_whose_address_a_group_got_in_a_partition() -> None:
    world = site()
    world.run_for(3_000)
    world.network.cut_between(["h1", "h3", "h4"], ["h2"])
    world.run_for(12_000)
    leased(answer(world, "h2", RecordLease("", "web", ADDRESS, 25, "container", {})))
    apply(world, "h1", db=Group(("10.60.0.9/25",)))

    world.network.mend_all()
    world.run_for(15_000)

    assert "10.60.0.9 of web is also an address of the group db" in warnings(world, "h2")


@pytest.mark.root
def test_an_address_whose_routes_are_missing_is_not_chosen_while_its_member_answers() -> None:
    async def play() -> None:
        world, network = site(), parse_cidr("10.61.0.0/30")
        address = network.start + 1
        leased(answer(world, "h3", RecordLease("", "web", address, 30, "container", {TICKET: "1"})))
        world.run_for(5_000)
        async with daemon(world, "h2") as asker:
            with pytest.raises(InUseError, match="in use by web on h3"):
                await asker.ask(ClaimAddress("named", address, 30, 20_000, settle_ms=100))
            assert leased(await asker.ask(Allocate("new", network, 20_000, settle_ms=100))).at != address
            with pytest.raises(NoSpaceError):
                await asker.ask(Allocate("last", network, 20_000, settle_ms=100))

            world.crash("h3")
            world.run_for(20_000)
            assert leased(await asker.ask(ClaimAddress("moved", address, 30, 20_000, settle_ms=100))).at == address

    in_own_network(play)


@pytest.mark.root
def test_an_address_that_a_member_gets_during_the_wait_is_not_kept_although_no_ticket_arrives() -> None:
    class Racing(Node):
        async def ask(self, verb: Verb) -> Answer:
            if isinstance(verb, RecordLease) and not verb.dry_run:
                leased(answer(self._world, "h3", RecordLease("", "db", ADDRESS, 25, "container", {TICKET: "1"})))
            return await super().ask(verb)

    async def play() -> None:
        world = site()
        async with daemon(world, "h2", node=Racing) as asker:
            with pytest.raises(InUseError, match="in use by db on h3"):
                await asker.ask(ClaimAddress("web", ADDRESS, 25, 20_000, settle_ms=1_000))
            await pass_time(world, 25)

            assert ADDRESS not in routed()
            assert "web" not in leases_on(world, "h2")

    in_own_network(play)


@pytest.mark.root
def test_a_lease_that_can_be_neither_checked_nor_released_keeps_its_routes() -> None:
    """Otherwise another host could get the address, and this one would publish it again with the earlier ticket."""

    class Ending(Node):
        async def ask(self, verb: Verb) -> Answer:
            found = await super().ask(verb)
            self.fails = isinstance(verb, RecordLease) and not verb.dry_run
            return found

    async def play() -> None:
        async with daemon(site(), "h2", node=Ending) as asker:
            with pytest.raises(StoreError):
                await asker.ask(ClaimAddress("web", ADDRESS, 25, 20_000, settle_ms=100))

        assert ADDRESS in routed()

    in_own_network(play)


@pytest.mark.root
def test_a_daemon_that_stops_lets_the_members_answer_about_a_new_lease_first() -> None:
    class Slow(Node):
        async def ask(self, verb: Verb) -> Answer:
            await trio.sleep(1 if isinstance(verb, RecordLease) and verb.lease else 0)
            return await super().ask(verb)

    async def play() -> None:
        async with daemon(site(), "h2", node=Slow) as asker, trio.open_nursery() as nursery:
            nursery.start_soon(asker.ask, ClaimAddress("web", ADDRESS, 25, 20_000, settle_ms=1_000))
            await trio.sleep(1.5)

            await asker.holdings.close()

            assert not nursery.child_tasks

    in_own_network(play)


@pytest.mark.root
def test_after_a_reboot_an_address_that_a_member_has_got_is_given_up_although_its_routes_are_late() -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            await asker.ask(ClaimAddress("web", ADDRESS, 25, 20_000, settle_ms=100))
        flush()
        leased(answer(world, "h3", RecordLease("", "db", ADDRESS, 25, "container", {TICKET: "1"})))

        async with daemon(world, "h2", boot="other") as asker:
            await pass_time(world, 15)

            assert ADDRESS not in routed()
            assert (await lease(asker, "web")).at != ADDRESS

    in_own_network(play)


def test_the_replica_of_a_former_peer_does_not_keep_an_address_that_its_host_has_released() -> None:
    world = site()
    leased(answer(world, "h3", RecordLease("", "web", ADDRESS, 25, "container", {TICKET: "1"})))
    world.run_for(10_000)
    lose_disk(world, "h3")
    world.run_for(30_000)

    assert isinstance(answer(world, "h3", Release("web")), LeaseList)

    checked = answer(world, "h2", RecordLease("", "new", ADDRESS, 25, "container", {}, is_named=True, dry_run=True))
    assert checked == LeaseChecked(is_searching=False)


def test_a_member_keeps_its_address_although_its_former_peer_is_silent() -> None:
    world = site()
    lose_disk(world, "h3")
    world.run_for(30_000)
    leased(answer(world, "h3", RecordLease("", "web", ADDRESS, 25, "container", {TICKET: "1"})))

    refusal(world, "h2", RecordLease("", "new", ADDRESS, 25, "container", {}, is_named=True, dry_run=True), InUseError)


def test_a_host_does_not_take_its_own_lease_for_that_of_a_namesake() -> None:
    world = site()
    twin = world.add_host("twin", "observer", ["h1"])
    twin.settings = replace(twin.settings, peer=twin.settings.peer.replace("twin", "h2"))
    twin.start()
    world.run_for(30_000)
    lease = leased(answer(world, "h2", RecordLease("", "web", ADDRESS, 25, "container", {TICKET: "1"})))

    checked = answer(world, "h2", RecordLease(lease.lease, "web", ADDRESS, 25, "container", {}, dry_run=True))

    assert checked == LeaseChecked(is_searching=False)


@pytest.mark.feature("virtual")
@pytest.mark.root
@pytest.mark.parametrize(("address", "hop"), [("10.61.0.9/24", "10.99.0."), ("fd61::9/64", "fe80::")])
def test_a_group_gets_no_address_to_which_a_route_with_several_next_hops_leads(address: str, hop: str) -> None:
    async def play() -> None:
        run_ip(
            "link add up0 up type veth peer name up1",
            "link set up1 up",
            "route add 10.99.0.0/25 dev up0",
            f"route add {address.partition('/')[0]} proto bird nexthop via {hop}2 dev up0 nexthop via {hop}3 dev up0",
        )

        async with daemon(site(), "h2") as asker:
            with pytest.raises(InUseError, match="a route leads to it"):
                await asker.ask(Apply(Plan(group={"web": Group((address,))})))

    in_own_network(play)


@pytest.mark.root
def test_a_container_whose_main_plugin_has_set_a_route_to_it_gets_its_lease_again_and_nobody_else() -> None:
    async def play() -> None:
        run_ip(
            "link add ptp0 up type veth peer name ptp1",
            "link set ptp1 up",
            "route add 10.61.0.9 dev ptp0",
        )
        claim = ClaimAddress("web", parse_address("10.61.0.9"), 24, 20_000, labels={VIA: "cni"}, settle_ms=100)

        async with daemon(site(), "h2") as asker:
            for other in (structs.replace(claim, is_new=True), structs.replace(claim, labels={})):
                with pytest.raises(InUseError, match="a route leads to it"):
                    await asker.ask(other)
            await asker.ask(claim)
            assert claim.address in asker.holdings.leased

    in_own_network(play)


@pytest.mark.root
def test_a_repeated_claim_keeps_its_lease_although_another_host_had_the_address_first() -> None:
    """Without the lease, nothing would show that both use it."""

    async def play() -> None:
        world, claim = site(), ClaimAddress("web", parse_address("10.61.0.9"), 24, 20_000, settle_ms=100)
        async with daemon(world, "h2") as asker:
            await asker.ask(claim)
            publish_elsewhere(claim.address, new_ticket(claim.address, 1, 1).held)
            await pass_time(world, 3)

            with pytest.raises(InUseError, match="had it first: restart web"):
                await asker.ask(claim)

            assert "had it first" in str(asker.holdings.warnings())

    in_own_network(play)


@pytest.mark.root
def test_a_repeated_allocation_keeps_a_contested_lease_until_it_has_got_another_address() -> None:
    async def play() -> None:
        world, subnet = site(), parse_cidr("10.61.0.0/30")
        async with daemon(world, "h2") as asker:
            web = leased(await asker.ask(again := Allocate("web", subnet, 20_000, settle_ms=100)))
            db = leased(await asker.ask(Allocate("db", subnet, 20_000, settle_ms=100)))
            publish_elsewhere(web.at, new_ticket(web.at, 1, 1).held)
            await pass_time(world, 3)

            with pytest.raises(NoSpaceError):
                await asker.ask(again)
            assert "had it first" in str(asker.holdings.warnings())

            await asker.ask(Release("db"))
            with pytest.raises(RingIpamError):
                await asker.ask(AllocateAll((again, Allocate("web", parse_cidr("10.7.0.0/24"), 1_000)), 1_000))
            assert "had it first" in str(asker.holdings.warnings())

            assert leased(await asker.ask(again)).at == db.at
            assert list(asker.holdings.leased) == [db.at]

    in_own_network(play)


@pytest.mark.root
def test_the_old_lease_ends_also_if_the_other_host_releases_the_address_during_the_wait() -> None:
    async def release_there() -> None:
        await trio.sleep(2)
        subprocess.run(["ip", "-6", "route", "flush", "proto", "bird"], check=True)

    async def play() -> None:
        world, verb = site(), Allocate("web", parse_cidr("10.61.0.0/24"), 20_000, settle_ms=6_000)
        async with daemon(world, "h2") as asker, trio.open_nursery() as nursery:
            first = leased(await asker.ask(verb))
            publish_elsewhere(first.at, new_ticket(first.at, 1, 1).held)
            await pass_time(world, 3)

            nursery.start_soon(release_there)
            second = leased(await asker.ask(verb))

            assert list(asker.holdings.leased) == [second.at]

    in_own_network(play)


@pytest.mark.root
def test_a_container_waits_for_both_families_at_once() -> None:
    async def play() -> None:
        subnets = parse_cidr("10.61.0.0/24"), parse_cidr("fd61::/64")
        async with daemon(site(), "h2") as asker:
            start_s = trio.current_time()

            await asker.ask(AllocateAll(tuple(Allocate("web", one, 60_000, settle_ms=12_000) for one in subnets), 0))

            assert (len(asker.holdings.leased), int(trio.current_time() - start_s)) == (2, 12)

    in_own_network(play)


class SlowRing(Node):
    """It waits for space from another host."""

    async def ask(self, verb: Verb) -> Answer:
        await trio.sleep(5 if isinstance(verb, AllocateAll) else 0)
        return await super().ask(verb)


@pytest.mark.root
def test_a_second_request_does_not_get_the_lease_that_the_first_one_is_replacing() -> None:
    async def play() -> None:
        world, verb = site(), Allocate("web", parse_cidr("10.61.0.0/24"), 20_000, settle_ms=3_000)
        async with daemon(world, "h2", node=SlowRing) as asker, trio.open_nursery() as nursery:
            old = leased(await asker.ask(verb))
            publish_elsewhere(old.at, new_ticket(old.at, 1, 1).held)
            await pass_time(world, 3)
            nursery.start_soon(asker.ask, AllocateAll((verb, Allocate("web", None, 5_000)), 20_000))
            await trio.sleep(1)
            run_ip("-6 route flush proto bird")
            await trio.sleep(3)

            second = leased(await asker.ask(verb))
            await trio.sleep(10)

            assert list(asker.holdings.leased) == [second.at]

    in_own_network(play)


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("crash_ms", [0, 25, 400])
def test_a_ring_that_forms_over_a_network_by_routes_issues_no_address_of_its_members(seed: int, crash_ms: int) -> None:
    """A host may crash before or after it has stored the ring. Without copies, it waits for nobody after a start."""
    copies = 0 if crash_ms else 2
    world = World(seed=seed, address_range="10.60.0.0/28", init="consensus=3", copies=copies, checked=False)
    by_routes = {parse_address(f"10.60.0.{number}"): f"h{3 - number // 6}" for number in (1, 2, 5, 6, 7, 11, 12)}

    def launch_with(ranges: tuple[Cidr, ...]) -> None:
        for name, host in world.hosts.items():
            world.crash(name)
            host.settings = replace(host.settings, ranges=ranges)
        for name in world.hosts:
            world.restart(name)

    launch_with(())
    for address, name in by_routes.items():
        leased(answer(world, name, RecordLease("", f"old-{address}", address, 28, "container", {TICKET: "1"})))
    launch_with((world.address_range,))
    world.run_for(5_000)
    if crash_ms:
        submit(world, "h2", Allocate("first", None, 10_000))
        world.run_for(crash_ms)
        restart(world, "h1")

    asked = [world.ask(host, Allocate(f"new-{number}", None, 10_000)) for host in world.hosts for number in range(2)]
    world.run_for(15_000)

    assert len({one.answer.lease.at for one in asked} - by_routes.keys()) == 6


@pytest.mark.parametrize("seed", range(8))
def test_a_new_ring_issues_no_address_that_a_linked_host_without_a_range_took_by_routes(seed: int) -> None:
    world = World(seed=seed, hosts=2, address_range="10.60.0.0/28", init="consensus=2", copies=2, checked=False)
    host = world.add_host("h3", "observer", ["h1", "h2"])
    world.crash("h3")
    host.settings = replace(host.settings, ranges=())
    world.restart("h3")
    world.run_for(5_000)
    by_routes = {parse_address(f"10.60.0.{number}") for number in (1, 2, 8, 9)}
    for address in by_routes:
        leased(answer(world, "h3", RecordLease("", f"old-{address}", address, 28, "container", {TICKET: "1"})))
    world.run_for(5_000)

    asked = [world.ask(name, Allocate(f"new-{number}", None, 10_000)) for name in ("h1", "h2") for number in range(2)]
    world.run_for(15_000)

    assert len({one.answer.lease.at for one in asked} - by_routes) == 4


@pytest.mark.root
def test_what_a_pool_never_issues_is_also_kept_from_a_request_that_names_its_subnet() -> None:
    async def play() -> None:
        world, subnet = site(), parse_cidr("10.61.0.0/29")
        pool = Pool(str(subnet), unique_by="routes", exclude=("10.61.0.0/30", "10.61.0.4"), gateway="10.61.0.6")
        answer(world, "h2", Apply(Plan(pool={"edge": pool})))

        async with daemon(world, "h2") as asker:
            await asker.ask(Allocate("first", subnet, 20_000, settle_ms=100))
            with pytest.raises(NoSpaceError):
                await asker.ask(Allocate("second", subnet, 20_000, settle_ms=100))

    in_own_network(play)


@pytest.mark.root
@pytest.mark.parametrize(("subnet", "wait_s"), [("10.61.0.0/25", 30), ("10.62.0.0/25", 1)])
def test_a_request_that_names_a_subnet_waits_as_long_as_a_pool_there_says(subnet: str, wait_s: int) -> None:
    async def play() -> None:
        world, cidr = site(), parse_cidr(subnet)
        answer(world, "h2", Apply(Plan(pool={"edge": Pool("10.61.0.0/24", unique_by="routes", settle=30)})))

        async with daemon(world, "h2") as asker:
            for verb in (
                ClaimAddress("named", cidr.start + 9, 25, 20_000, settle_ms=1_000),
                Allocate("any", cidr, 20_000, settle_ms=1_000),
            ):
                start_s = trio.current_time()
                await asker.ask(verb)
                assert int(trio.current_time() - start_s) == wait_s

    in_own_network(play)


@pytest.mark.root
def test_a_deleted_ticket_is_forgotten_although_a_null_route_covers_it() -> None:
    async def play() -> None:
        subprocess.run(["ip", "route", "add", "unreachable", "fc00::/7"], check=True)
        world, first = site(), new_ticket(ADDRESS, 1, 1).held
        async with daemon(world, "h2") as asker:
            await asker.ask(ClaimAddress("web", ADDRESS, 25, 20_000, settle_ms=100))
            publish_elsewhere(ADDRESS, first)
            await pass_time(world, 3)
            assert asker.holdings.warnings()

            subprocess.run(["ip", "-6", "route", "flush", "proto", "bird"], check=True)
            await pass_time(world, 3)

            assert not asker.holdings.warnings()

    in_own_network(play)


@pytest.mark.root
def test_an_address_without_an_id_is_published_again_after_a_reboot() -> None:
    async def play() -> None:
        world = site()
        async with daemon(world, "h2") as asker:
            await asker.ask(ClaimAddress("_", ADDRESS, 25, 20_000))
        flush()

        async with daemon(world, "h2", boot="other") as asker:
            await pass_time(world, 5)

            assert ADDRESS in asker.holdings.leased

    in_own_network(play)


def test_a_host_that_is_leaving_gives_no_new_container_an_address() -> None:
    world = World(checked=False)
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    world.run_for(5_000)
    world.crash("h3")
    refusal(world, "h2", Leave(1_000), RequestTimeoutError, "keeps trying")

    error = refusal(
        world, "h2", RecordLease("", "web", ADDRESS, 25, "container", {TICKET: "1"}, is_new=True), NotReadyError
    )

    assert "is leaving" in str(error)
