"""The id under which a group has its addresses cannot be used, or given up, by anybody else."""

from contextlib import suppress
from typing import Any

from group_worlds import WEB, ring_with_daemons
from support.holders import allocate_all, apply
from support.verbs import answer

from ringipam.api.leases import Allocate, Leased, Release
from ringipam.errors import RequestError
from ringipam.model.plan import Group


def test_an_address_that_was_given_to_somebody_is_not_released_by_the_daemon() -> None:
    world, _ = ring_with_daemons(address_range="10.0.0.0/27")
    try:
        wanted: Any = Allocate.operation.parse({"id": "group:db"})
        given = answer(world, "h1", wanted)
    except RequestError:
        return  # it is a reserved id
    if not isinstance(given, Leased):
        return

    world.run_for(90_000)

    assert str(given.lease.address) not in allocate_all(world, *world.hosts)


def test_the_address_of_a_group_that_is_up_cannot_be_released_by_hand() -> None:
    """The range is full, and a container waits for an address."""
    world, daemons = ring_with_daemons(address_range="10.0.0.0/27")
    apply(world, "h1", web=Group(("10.0.0.20/27",), prefer="h1"))
    world.run_for(15_000)
    allocate_all(world, *world.hosts)
    assert daemons.up(WEB) == ["h1"]

    with suppress(RequestError):
        release: Any = Release.operation.parse({"id": "group:web"})
        answer(world, "h1", release)

    assert "10.0.0.20" not in allocate_all(world, *world.hosts)
