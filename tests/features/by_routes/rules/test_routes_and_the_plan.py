"""The plan changes while a container waits for an address by routes, or after it has got one (docs/edge.md)."""

import dataclasses

import pytest
import trio
from msgspec.structs import replace
from routed_nodes import daemon, flush, in_own_network, pass_time, publish_elsewhere, routed, site
from support.holders import leased
from support.verbs import answer, answer_or_refusal, refusal, restart, submit
from support.worlds import leases_on, world_of

from ringipam.api.cluster import Apply
from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate, ClaimAddress, Release
from ringipam.core.unleased.address_reports import OWN
from ringipam.errors import InUseError
from ringipam.features.by_routes.requests import RecordLease
from ringipam.model.address import IPV4, Range, parse_address, parse_cidr
from ringipam.model.lease import NAMED, TICKET, VIA
from ringipam.model.plan import Group, Plan, Pool
from ringipam.model.tickets import new_ticket
from sim.assembly import World

pytestmark = [pytest.mark.long, pytest.mark.feature("virtual")]

WEB = RecordLease("", "web", parse_address("10.61.0.9"), 24, "container", {TICKET: "1"}, is_named=True)
GROUP = Plan(group={"db": Group(("10.61.0.9/24",))})
GATEWAY = Plan(pool={"edge": Pool("10.61.0.0/24", unique_by="routes", gateway="10.61.0.9")})


@pytest.mark.parametrize("host", ["h2", "h3"])
@pytest.mark.parametrize("plan", [GROUP, GATEWAY], ids=["group", "gateway"])
@pytest.mark.parametrize(("is_new", "dry_run"), [(True, False), (False, False), (True, True)])
def test_a_container_that_waits_does_not_get_an_address_while_apply_gives_it_to_another(
    host: str, plan: Plan, is_new: bool, dry_run: bool
) -> None:
    """Its host has said that nobody has the address. The plan is stored later, as another host is silent."""
    world = site()
    world.run_for(3_000)
    world.crash("h1")
    applied = world.ask("h3", Apply(plan, dry_run=dry_run))
    world.run_for(400)

    recorded = answer_or_refusal(world, host, replace(WEB, is_new=is_new))
    world.run_for(3_000)

    assert isinstance(applied.answer, dict)
    assert isinstance(recorded, InUseError) != dry_run


@pytest.mark.parametrize("wait_ms", [2_000, 40_000])
def test_once_the_plan_is_known_only_a_claim_gets_its_gateway(wait_ms: int) -> None:
    world = site()
    answer(world, "h3", Apply(GATEWAY))
    world.run_for(wait_ms)

    refusal(world, "h2", replace(WEB, is_named=False), InUseError)
    leased(answer(world, "h2", WEB))


def test_only_a_claim_gets_an_address_that_its_host_has_excluded_during_the_wait() -> None:
    world = site()
    host = world.hosts["h2"]
    host.settings = dataclasses.replace(host.settings, excluded=(Range(WEB.address, WEB.address + 1),))
    restart(world, "h2", run_ms=5_000)

    refusal(world, "h2", replace(WEB, is_named=False), InUseError)
    leased(answer(world, "h2", WEB))


def test_a_refused_apply_does_not_keep_a_container_from_its_address() -> None:
    world = site()
    leased(answer(world, "h2", WEB))
    refusal(world, "h3", Apply(GROUP), InUseError)

    answer(world, "h2", Release("web"))

    leased(answer(world, "h2", WEB))


@pytest.mark.root
def test_a_repeated_request_keeps_an_address_that_was_excluded_meanwhile() -> None:
    async def play() -> None:
        world, verb = site(), Allocate("web", parse_cidr("10.61.0.0/24"), 20_000, settle_ms=100)
        async with daemon(world, "h2") as asker:
            first = leased(await asker.ask(verb))
            pool = Pool("10.61.0.0/24", unique_by="routes", exclude=(str(first.address),))
            assert isinstance(await asker.ask(Apply(Plan(pool={"edge": pool}))), dict)

            assert leased(await asker.ask(verb)) == first

    in_own_network(play)


@pytest.mark.root
def test_a_request_that_waits_as_long_as_its_pool_says_has_time_for_another_try() -> None:
    async def play() -> None:
        world = site()
        answer(world, "h2", Apply(Plan(pool={"edge": Pool("10.61.0.0/24", unique_by="routes", settle=30)})))

        async def win_the_first() -> None:
            await trio.sleep(5)
            (chosen,) = asker.holdings.held
            publish_elsewhere(IPV4 | chosen, new_ticket(IPV4 | chosen, 1, 1).held)

        async with daemon(world, "h2") as asker, trio.open_nursery() as nursery:
            nursery.start_soon(win_the_first)
            leased(await asker.ask(Allocate("web", parse_cidr("10.61.0.0/24"), 20_000, settle_ms=2_000)))

    in_own_network(play)


@pytest.mark.root
@pytest.mark.parametrize("link_s", [0, 15])
def test_after_a_reboot_a_container_does_not_get_an_address_that_a_group_got_while_its_host_was_off(
    link_s: int,
) -> None:
    async def play() -> None:
        world = site()
        claim = ClaimAddress("web", WEB.address, 24, 20_000, class_="container", settle_ms=100, is_new=True)
        async with daemon(world, "h2") as asker:
            await asker.ask(claim)
        world.crash("h2")
        flush()
        world.run_for(20_000)
        answer(world, "h3", Apply(GROUP))
        if link_s:
            world.network.cut_between(["h2"], ["h1", "h3", "h4"])
        world.restart("h2")
        world.run_for(3_000)

        async with daemon(world, "h2", boot="other") as asker:
            await pass_time(world, link_s)
            world.network.mend_all()
            await pass_time(world, link_s)
            with pytest.raises(InUseError, match="group db"):
                await asker.ask(claim)

    in_own_network(play)


async def apply_without_h2(world: World, plan: Plan) -> None:
    """No other host may have a copy of its leases, or `apply` refuses."""
    world.network.cut_between(["h2"], ["h1", "h3", "h4"])
    await pass_time(world, 20)
    answer(world, "h3", Apply(plan))
    world.network.mend_all()
    await pass_time(world, 20)


@pytest.mark.root
@pytest.mark.parametrize(("plan", "boot"), [(GROUP, "boot"), (GATEWAY, "other")], ids=["group", "gateway"])
def test_a_container_that_starts_again_gets_another_address_if_the_plan_has_its_own(plan: Plan, boot: str) -> None:
    async def play() -> None:
        world = world_of(checked=False, copies=0)
        async with daemon(world, "h2") as asker:
            await asker.ask(ClaimAddress("web", WEB.address, 24, 20_000, class_="container", settle_ms=100))
        flush()
        async with daemon(world, "h2", boot=boot) as asker:
            await apply_without_h2(world, plan)

            again = leased(await asker.ask(Allocate("web", parse_cidr("10.61.0.0/24"), 20_000, settle_ms=100)))

            assert list(asker.holdings.leased) == [again.at] != [WEB.address]

    in_own_network(play)


@pytest.mark.root
def test_a_running_container_keeps_its_lease_when_it_is_refused() -> None:
    """Only that shows that the group has its address too."""

    async def play() -> None:
        world = world_of(checked=False, copies=0)
        claim = ClaimAddress("web", WEB.address, 24, 20_000, class_="container", settle_ms=100)
        async with daemon(world, "h2") as asker:
            await asker.ask(claim)
        flush()
        async with daemon(world, "h2", boot="other") as asker:
            await apply_without_h2(world, GROUP)

            with pytest.raises(InUseError, match="group db"):
                await asker.ask(claim)

            assert "web" in leases_on(world, "h2")
            assert WEB.address in routed()

    in_own_network(play)


@pytest.mark.root
def test_after_a_reboot_an_address_waits_as_long_as_its_pool_says_by_then() -> None:
    async def play() -> None:
        world, claim = site(), ClaimAddress("web", WEB.address, 24, 20_000, settle_ms=1_000)
        async with daemon(world, "h2") as asker:
            await asker.ask(claim)
        answer(world, "h2", Apply(Plan(pool={"edge": Pool("10.61.0.0/24", unique_by="routes", settle=20)})))
        flush()

        async with daemon(world, "h2", boot="other") as asker:
            start_s = trio.current_time()
            await asker.ask(claim)

            assert int(trio.current_time() - start_s) == 20

    in_own_network(play)


@pytest.mark.root
def test_a_router_that_has_asked_for_the_gateway_of_its_pool_keeps_it_over_a_reboot() -> None:
    async def play() -> None:
        world, labels = site(), {VIA: "cni", NAMED: "1"}
        claim = ClaimAddress("router", WEB.address, 24, 20_000, class_="container", labels=labels, settle_ms=100)
        answer(world, "h2", Apply(GATEWAY))
        async with daemon(world, "h2") as asker:
            await asker.ask(claim)
        flush()

        async with daemon(world, "h2", boot="other"):
            await pass_time(world, 30)

            assert WEB.address in routed()

    in_own_network(play)


@pytest.mark.root
def test_a_holder_that_has_joined_the_ring_with_its_address_gets_that_again() -> None:
    async def play() -> None:
        world, verb = site(), Allocate("vm", None, 20_000, pool="edge")
        async with daemon(world, "h2") as asker:
            first = leased(await asker.ask(verb))
            submit(world, "h1", LookAround((), (), {first.at: OWN}, {}))
            await pass_time(world, 5)

            assert leased(await asker.ask(verb)).at == first.at

    in_own_network(play)
