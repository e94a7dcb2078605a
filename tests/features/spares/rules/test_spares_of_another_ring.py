"""A host brings a spare address that is in use to a ring without its range (docs/operations/two-rings.md)."""

from __future__ import annotations

from holders import answer, leased
from test_holder_rings import EXTRA, give_up, two_rings

from ringipam.api.cluster import AddRange
from ringipam.api.leases import Allocate
from ringipam.api.views import ShowStatus
from ringipam.features.spares.requests import KeepSpares, UseSpare
from ringipam.model.lease import STANDBY, STATE, spare_id


def test_status_says_that_it_stays_down_after_a_reboot_until_the_range_is_added() -> None:
    world, _ = two_rings()
    assert isinstance(answer(world, "h4", AddRange(EXTRA, 10_000)), dict)
    spare = leased(answer(world, "h4", Allocate(spare_id("ready", 1), EXTRA, 10_000, "spare", {STATE: STANDBY})))
    answer(world, "h4", UseSpare(spare.at))
    give_up(world)

    assert not answer(world, "h4", KeepSpares(frozenset())).places
    assert f"{spare.address} is not configured, as it lies outside" in str(answer(world, "h4", ShowStatus()))

    assert isinstance(answer(world, "h1", AddRange(EXTRA, 10_000)), dict)
    world.run_for(10_000)
    assert [first for first, *_ in answer(world, "h4", KeepSpares(frozenset())).places] == [spare.at]
    assert "is not configured" not in str(answer(world, "h4", ShowStatus()))
