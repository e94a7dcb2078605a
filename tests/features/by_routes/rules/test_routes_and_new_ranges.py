"""A range is added over addresses by routes just after their host has started (S26)."""

import pytest
from support.holders import leased
from support.solo import ip
from support.verbs import answer, refusal, submit
from support.worlds import world_of

from ringipam.api.cluster import AddRange
from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate, Release
from ringipam.core.unleased.address_reports import OWN
from ringipam.errors import RequestTimeoutError
from ringipam.features.by_routes.requests import RecordLease
from ringipam.model.address import parse_cidr
from ringipam.model.lease import TICKET

EDGE, ADDRESS = parse_cidr("10.60.0.0/29"), ip("10.60.0.1")


@pytest.mark.parametrize("coordinator", ["h1", "h3"])
def test_a_new_range_waits_until_the_host_has_released_what_a_member_has_got_meanwhile(coordinator: str) -> None:
    world = world_of(checked=False)
    leased(answer(world, "h1", RecordLease("", "web", ADDRESS, 29, "container", {TICKET: "1"})))
    world.crash("h1")
    answer(world, "h3", LookAround(needs={ADDRESS: OWN}))
    world.run_for(15_000)
    world.restart("h1")

    refusal(world, coordinator, AddRange(EDGE, 10_000), RequestTimeoutError, "may have to release web")

    answer(world, "h1", Release("web"))
    answer(world, coordinator, AddRange(EDGE, 10_000))


def test_an_address_whose_lease_is_lost_goes_to_its_host_before_that_has_told_the_others() -> None:
    world = world_of(checked=False)
    answer(world, "h2", LookAround(needs={ip("192.0.2.2"): OWN}))
    submit(world, "h2", LookAround(kept=frozenset([ADDRESS])))

    answer(world, "h1", AddRange(EDGE, 10_000))

    for host in "h1", "h2":
        assert leased(answer(world, host, Allocate("new", EDGE, 5_000))).at != ADDRESS
