"""A service keeps its spare address when its host loses its data."""

from __future__ import annotations

from typing import Any

from holders import answer
from test_holder_absences import lose_disk
from test_holder_meetings import leased
from test_holder_recovery import restart
from test_replicas import SOON_MS, leases_on, world_of

from ringipam.api.cluster import Apply
from ringipam.api.leases import Allocate, ClaimAddress
from ringipam.features.spares.requests import KeepSpares, UseSpare
from ringipam.model.lease import STANDBY, STATE, spare_id
from ringipam.model.plan import Plan, Pool


def test_a_spare_address_in_use_is_configured_again_after_a_lost_disk() -> None:
    world = world_of(checked=False)
    pool = Pool("10.0.0.64/27", announce=("arp",), standby=1, test="10.0.0.1")
    answer(world, "h2", Apply(Plan(pool={"ready": pool})))
    _, second = (
        leased(world, "h2", Allocate(spare_id("ready", number), None, 5_000, "spare", {STATE: STANDBY}, pool="ready"))
        for number in (1, 2)
    )
    answer(world, "h2", UseSpare(second.at))

    lose_disk(world, "h2")
    rounds: list[Any] = [answer(world, "h2", KeepSpares(frozenset({second.at}))) for _ in range(3)]

    assert second.at in [first for first, *_ in rounds[-1].places]


def test_a_spare_address_that_was_given_up_in_the_last_second_does_not_come_back() -> None:
    """A container has it now, which no replica knows."""
    world = world_of(checked=False)
    pool = Pool("10.0.0.64/27", announce=("arp",), standby=1, test="10.0.0.1", release_after_s=1.0)
    answer(world, "h2", Apply(Plan(pool={"ready": pool})))
    first, surplus = (
        leased(world, "h2", Allocate(spare_id("ready", number), None, 5_000, "spare", {STATE: STANDBY}, pool="ready"))
        for number in (1, 2)
    )
    restart(world, "h2")
    answer(world, "h2", KeepSpares(frozenset({first.at, surplus.at})))
    world.run_for(SOON_MS)
    for configured in ({first.at, surplus.at}, {first.at}):
        answer(world, "h2", KeepSpares(frozenset(configured)))
    leased(world, "h2", ClaimAddress("container", surplus.at, 27, 5_000))
    world.crash("h2")

    lose_disk(world, "h2")
    assert leases_on(world, "h2") == {first.id, surplus.id}
    kept: Any = answer(world, "h2", KeepSpares(frozenset({first.at})))

    assert [address for address, *_ in kept.places] == [first.at]
