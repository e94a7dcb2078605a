"""Beyond the limit, a conflict covers more than the addresses in doubt: all of them, but nothing outside a range."""

import pytest
from support.holders import leased
from support.verbs import answer

from ringipam.api.leases import Allocate
from ringipam.core.ownership import possession
from ringipam.core.ownership.possession import Possession
from ringipam.core.ring.intervals import merged
from ringipam.model.address import Range, parse_cidr
from sim.assembly import World

WHOLE = parse_cidr("10.0.0.0/27")


@pytest.fixture(autouse=True)
def at_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(possession, "CONFLICTS_MAX", 0)


def in_conflict(held: Possession, start: int, end: int) -> list[Range]:
    held.add_conflict(start, end, ("h1.a", "h2.b"), "h2.b")
    return list(merged(sorted(Range(*span) for span in held.conflicts)))


def test_a_wide_conflict_ends_with_the_range_on_a_host_that_knows_no_owners_yet() -> None:
    """A host that comes from another ring can hear of the users before it hears of the owners."""
    world = World(address_range=str(WHOLE), checked=False)
    world.run_for(1_000)
    held = world.hosts["h1"].peer.state.possession
    held.enter_ring("new", (WHOLE,), ())

    assert in_conflict(held, WHOLE.start + 5, WHOLE.start + 6) == [WHOLE.range]


def test_a_wide_conflict_covers_a_block_whose_addresses_have_two_owners() -> None:
    world = World(address_range=str(WHOLE), checked=False)
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    held = world.hosts["h1"].peer.state.possession
    border = held.ring.contiguous_range(WHOLE.start).end

    assert in_conflict(held, border - 2, border + 2) == [Range(WHOLE.start, border + 2)]
