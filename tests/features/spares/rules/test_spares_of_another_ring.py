"""Spare addresses when the hosts of one ring come into another one (docs/operations/two-rings.md)."""

from support.holders import in_doubt, leased
from support.two_rings import EXTRA, give_up, two_rings
from support.verbs import answer, refusal

from ringipam.api.cluster import AddRange
from ringipam.api.leases import Allocate, ClaimAddress
from ringipam.api.views import ShowStatus
from ringipam.errors import InUseError
from ringipam.features.spares.requests import KeepSpares, UseSpare
from ringipam.model.lease import STANDBY, STATE, spare_id


def test_status_says_that_it_stays_down_after_a_reboot_until_the_range_is_added() -> None:
    world, _ = two_rings()
    answer(world, "h4", AddRange(EXTRA, 10_000))
    spare = leased(answer(world, "h4", Allocate(spare_id("ready", 1), EXTRA, 10_000, "spare", {STATE: STANDBY})))
    answer(world, "h4", UseSpare(spare.at))
    give_up(world)

    assert not answer(world, "h4", KeepSpares(frozenset())).places
    assert f"{spare.address} is not configured, as it lies outside" in str(answer(world, "h4", ShowStatus()))

    answer(world, "h1", AddRange(EXTRA, 10_000))
    world.run_for(10_000)
    assert [first for first, *_ in answer(world, "h4", KeepSpares(frozenset())).places] == [spare.at]
    assert "is not configured" not in str(answer(world, "h4", ShowStatus()))


def test_nobody_begins_to_use_a_standby_address_that_a_holder_of_the_other_ring_has() -> None:
    world, _ = two_rings()
    spare = leased(answer(world, "h2", Allocate(spare_id("ready", 1), None, 10_000, "spare", {STATE: STANDBY})))
    leased(answer(world, "h5", ClaimAddress("vm", spare.at, 27, 10_000)))
    give_up(world)
    assert str(spare.address) in in_doubt(world, "h2")

    refusal(world, "h2", UseSpare(spare.at), InUseError)
