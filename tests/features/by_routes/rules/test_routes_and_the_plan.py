"""The plan changes while a container waits for an address by routes, or after it has got one (docs/edge.md)."""

from __future__ import annotations

import pytest
from holders import answer, leased
from msgspec.structs import replace
from test_holder_routes import site

from ringipam.api.cluster import Apply
from ringipam.api.leases import Release
from ringipam.errors import InUseError
from ringipam.features.by_routes.requests import RecordLease
from ringipam.model.address import parse_address
from ringipam.model.lease import TICKET
from ringipam.model.plan import Group, Plan, Pool

pytestmark = pytest.mark.feature("virtual")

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

    recorded = answer(world, host, replace(WEB, is_new=is_new))
    world.run_for(3_000)

    assert isinstance(applied.answer, dict)
    assert isinstance(recorded, InUseError) != dry_run


def test_nor_after_a_long_wait_unless_it_has_asked_for_just_that_one() -> None:
    world = site()
    answer(world, "h3", Apply(GATEWAY))
    world.run_for(40_000)

    assert isinstance(answer(world, "h2", replace(WEB, is_named=False)), InUseError)
    leased(answer(world, "h2", WEB))


def test_a_refused_apply_does_not_keep_a_container_from_its_address() -> None:
    world = site()
    leased(answer(world, "h2", WEB))
    assert isinstance(answer(world, "h3", Apply(GROUP)), InUseError)

    answer(world, "h2", Release("web"))

    leased(answer(world, "h2", WEB))
