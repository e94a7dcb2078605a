"""A claim by routes outlives a reboot: its holder may use the address without asking (docs/edge.md)."""

import pytest
import trio
from msgspec.structs import replace
from routed_nodes import Node, daemon, flush, in_own_network, pass_time, publish_elsewhere, routed, run_ip, site
from support.holders import apply, leased
from support.verbs import answer, answer_or_refusal

from ringipam.api.cluster import AddRange, RemovePeers
from ringipam.api.leases import Allocate, AllocateAll, ClaimAddress, Leases, Release
from ringipam.errors import InUseError, StoreError
from ringipam.features.by_routes.publisher import recorded_again
from ringipam.features.by_routes.requests import RecordLease
from ringipam.features.by_routes.table import route_to
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import put_route
from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.lease import OUTRUN, TICKET
from ringipam.model.plan import Group
from ringipam.model.tickets import new_ticket
from ringipam.server.questions import leases_of

pytestmark = [pytest.mark.long, pytest.mark.root]

ADDRESS = parse_address("10.61.0.9")
CLAIM = ClaimAddress("db", ADDRESS, 24, 20_000, settle_ms=1_000)
WEB = replace(CLAIM, id="web")
REFUSED = "a repeated claim of db is refused, as 10.61.0.9 is in use on h1 too"
CANDIDATE = new_ticket(ADDRESS, 1, 1)


async def claim_and_reboot():
    async with daemon(world := site(), "h2") as asker:
        lease = leased(await asker.ask(CLAIM))
    flush()
    return world, lease.lease


@pytest.mark.parametrize("ticket", [CANDIDATE, CANDIDATE.held], ids=["candidate", "holder"])
def test_a_claim_whose_address_another_host_has_is_shown_and_comes_back_when_that_gives_it_up(ticket) -> None:
    async def play() -> None:
        world, number = await claim_and_reboot()
        publish_elsewhere(ADDRESS, ticket)

        async with daemon(world, "h2", boot="other") as asker:
            await pass_time(world, 25)
            assert not routed(), "the other holder is not disturbed"
            for claim in CLAIM, replace(CLAIM, is_new=True):
                with pytest.raises(InUseError, match="db must not use the address"):
                    await asker.ask(claim)
            (warning,) = asker.holdings.warnings()
            assert warning.startswith("10.61.0.9 of db was taken while this host was off")

            run_ip("-4 route flush proto bird", "-6 route flush proto bird")
            await pass_time(world, 15)
            assert ADDRESS in routed()
            assert not asker.holdings.warnings()
            assert [lease.lease for lease in await leases_of(asker)] == [number]

    in_own_network(play)


def test_the_warning_ends_with_the_claim() -> None:
    async def play() -> None:
        world, _ = await claim_and_reboot()
        publish_elsewhere(ADDRESS, CANDIDATE.held)

        async with daemon(world, "h2", boot="other") as asker:
            await pass_time(world, 2)
            assert asker.holdings.warnings()
            await asker.ask(Release("db"))
            await pass_time(world, 2)
            assert not asker.holdings.warnings()

    in_own_network(play)


async def take_on_h1_while_h2_is_off(world, claim=WEB):
    """The routes of h1 do not reach h2."""
    world.crash("h2")
    async with daemon(world, "h1") as other:
        lease = leased(await other.ask(claim))
    flush()
    world.restart("h2")
    world.run_for(10_000)
    return lease.lease


@pytest.mark.parametrize("class_", ["static", "container"])
def test_the_holder_that_has_outrun_a_claim_keeps_the_address_over_its_own_reboot(class_: str) -> None:
    async def play() -> None:
        world, _ = await claim_and_reboot()
        number = await take_on_h1_while_h2_is_off(world, web := replace(WEB, class_=class_))
        async with daemon(world, "h2", boot="other"):
            await pass_time(world, 5)

        async with daemon(world, "h1", boot="other") as asker:
            assert leased(await asker.ask(web)).lease == number
            assert ADDRESS in routed()

    in_own_network(play)


async def outrun_and_cut_off():
    """h1 has taken the address, and h2 comes back without a link to any host."""
    world, _ = await claim_and_reboot()
    await take_on_h1_while_h2_is_off(world)
    world.network.cut_between(["h2"], [name for name in world.hosts if name != "h2"])
    return world


def test_a_repeated_claim_asks_the_members_that_could_not_be_reached_after_the_reboot() -> None:
    async def play() -> None:
        world = await outrun_and_cut_off()

        async with daemon(world, "h2", boot="other") as asker:
            await pass_time(world, 10)
            assert ADDRESS in routed()
            await asker.ask(CLAIM)

        async with daemon(world, "h2", boot="other") as asker:
            world.network.mend_all()
            await pass_time(world, 30)

            with pytest.raises(InUseError, match="web on h1"):
                await asker.ask(CLAIM)
            await pass_time(world, 25)
            assert asker.holdings.warnings() == [REFUSED]
            with pytest.raises(InUseError, match=REFUSED):  # as by Weave's API, which knows no routes
                await asker.ask(replace(CLAIM, settle_ms=0, outside=True))

            answer(world, "h1", Release("web"))
            await pass_time(world, 15)
            assert not asker.holdings.warnings()
            await asker.ask(CLAIM)

    in_own_network(play)


def test_a_refusal_outlives_a_reboot_and_the_silence_of_the_other_host_until_that_is_removed() -> None:
    async def play() -> None:
        world = await outrun_and_cut_off()
        async with daemon(world, "h2", boot="other") as asker:
            await pass_time(world, 10)
            world.network.mend_all()
            await pass_time(world, 30)
            with pytest.raises(InUseError, match="web on h1"):
                await asker.ask(CLAIM)

        world.crash("h1")
        flush()
        async with daemon(world, "h2", boot="third") as asker:
            with pytest.raises(InUseError, match=REFUSED):
                await asker.ask(replace(CLAIM, settle_ms=0, outside=True))
            await pass_time(world, 25)
            assert ADDRESS in routed()
            assert asker.holdings.warnings() == [REFUSED]
            with pytest.raises(InUseError, match="on h1 too, and no answer comes"):
                await asker.ask(CLAIM)

            answer(world, "h2", RemovePeers(("h1",), off=True, force=False, timeout_ms=20_000))
            assert not leased(await asker.ask(CLAIM)).also_on
            await pass_time(world, 15)
            assert not asker.holdings.warnings()

    in_own_network(play)


def test_an_outrun_claim_waits_for_a_silent_host_that_had_the_address_also_after_a_third_one_had_it() -> None:
    async def play() -> None:
        world, number = await claim_and_reboot()
        await take_on_h1_while_h2_is_off(world)
        async with daemon(world, "h2", boot="other"):
            await pass_time(world, 5)
        world.crash("h1")
        world.network.cut_between(["h3"], [name for name in world.hosts if name != "h3"])
        world.run_for(20_000)
        async with daemon(world, "h3") as third:
            await third.ask(replace(CLAIM, id="third"))
        flush()
        world.network.mend_all()
        world.run_for(30_000)

        async with daemon(world, "h2", boot="other") as asker:
            await pass_time(world, 12)
            answer(world, "h3", Release("third"))
            await pass_time(world, 25)

            assert not routed()
            with pytest.raises(InUseError, match="db must not use the address"):
                await asker.ask(CLAIM)
            assert [lease.lease for lease in await leases_of(asker, "db")] == [number]

    in_own_network(play)


def test_the_holder_that_has_outrun_a_claim_loses_nothing_before_that_is_marked() -> None:
    async def play() -> None:
        world, _ = await claim_and_reboot()
        world.crash("h2")
        async with daemon(world, "h1") as asker:
            number = leased(await asker.ask(WEB)).lease
            world.restart("h2")
            world.run_for(10_000)

            with pytest.raises(InUseError, match="db on h2"):
                await asker.ask(Allocate("web", parse_cidr("10.61.0.0/24"), 20_000, "static", settle_ms=1_000))

            assert [lease.lease for lease in await leases_of(asker, "web")] == [number]
            assert ADDRESS in routed()

    in_own_network(play)


class Slow(Node):
    async def ask(self, verb):
        await trio.sleep(0.001)
        return await super().ask(verb)


def test_a_claim_that_is_repeated_twice_at_once_stays() -> None:
    async def play() -> None:
        async with daemon(site(), "h2", node=Slow) as asker:
            number = leased(await asker.ask(CLAIM)).lease

            both = await asker.ask(AllocateAll((CLAIM, CLAIM), 20_000))

            assert [one.lease.lease for one in both.leased] == [number, number]

    in_own_network(play)


def test_a_new_range_does_not_revive_a_claim_whose_address_another_host_has() -> None:
    async def play() -> None:
        world, _ = await claim_and_reboot()
        publish_elsewhere(ADDRESS, CANDIDATE.held)
        async with daemon(world, "h2", boot="other"):
            await pass_time(world, 2)
        run_ip("-6 route flush proto bird")  # without a ticket, it is another user all the same
        answer(world, "h1", AddRange(parse_cidr("10.61.0.0/24"), 20_000))

        async with daemon(world, "h2", boot="other") as asker:
            await pass_time(world, 25)
            assert not routed()
            assert "db must not use the address" in asker.holdings.warnings()[0]
            claim, further = replace(CLAIM, settle_ms=0), Allocate("db", None, 20_000)
            for verb in claim, AllocateAll((claim, further), 20_000):
                with pytest.raises(InUseError, match="db must not use the address"):
                    await asker.ask(verb)
            assert [lease.at for lease in await leases_of(asker, "db")] == [ADDRESS]

    in_own_network(play)


def test_of_two_claims_that_are_both_marked_only_the_later_one_may_return() -> None:
    """Their hosts have started together, and each has seen the lease of the other."""

    async def play() -> None:
        world, _ = await claim_and_reboot()
        await take_on_h1_while_h2_is_off(world)
        leases = {host: one for host in ("h2", "h1") for one in answer(world, host, Leases()).leases if one.ticket}
        for host, lease in leases.items():
            leased(answer(world, host, recorded_again(lease, {TICKET: lease.ticket.replace("boot", OUTRUN)})))

        checks = {host: replace(recorded_again(lease), dry_run=True, was_off=True) for host, lease in leases.items()}
        assert [
            host for host, check in checks.items() if isinstance(answer_or_refusal(world, host, check), InUseError)
        ] == ["h2"]

    in_own_network(play)


def test_a_claim_whose_address_a_group_has_got_is_shown_too() -> None:
    async def play() -> None:
        world, _ = await claim_and_reboot()
        world.crash("h2")
        apply(world, "h1", web=Group(("10.61.0.9/24",)))
        world.restart("h2")
        world.run_for(10_000)

        async with daemon(world, "h2", boot="other") as asker:
            await pass_time(world, 5)
            assert "db must not use the address" in asker.holdings.warnings()[0]

    in_own_network(play)


class FullDisk(Node):
    async def ask(self, verb):
        if isinstance(verb, RecordLease) and not verb.dry_run:
            raise StoreError("the disk is full")
        return await super().ask(verb)


@pytest.mark.parametrize("node", [Node, FullDisk])
def test_a_holder_without_routes_is_not_cut_off_by_each_further_try(node: type[Node]) -> None:
    async def play() -> None:
        world, _ = await claim_and_reboot()
        await take_on_h1_while_h2_is_off(world)

        async with daemon(world, "h2", boot="other", node=node) as asker:
            await pass_time(world, 5)
            for _ in range(60):
                await trio.sleep(0.5)
                assert not routed()
            assert asker.holdings.warnings()

    in_own_network(play)


def test_a_claim_is_taken_again_although_a_killed_process_has_left_its_route_without_a_ticket() -> None:
    async def play() -> None:
        world, number = await claim_and_reboot()
        with Netlink() as netlink:
            put_route(netlink, route_to(ADDRESS))

        async with daemon(world, "h2", boot="other") as asker:
            assert leased(await asker.ask(CLAIM)).lease == number

    in_own_network(play)


def test_a_claim_is_taken_again_although_its_new_ticket_is_deleted_during_the_wait() -> None:
    """As by `ip route flush`, or when `lo` goes down. No other host has the address."""

    async def play() -> None:
        world, number = await claim_and_reboot()

        async with daemon(world, "h2", boot="other") as asker:
            await asker.holdings.wait_until_known(trio.current_time() + 20)
            await trio.sleep(0.3)
            assert ADDRESS in routed()
            flush()

            assert leased(await asker.ask(CLAIM)).lease == number

    in_own_network(play)
