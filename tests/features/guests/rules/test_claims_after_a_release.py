"""Who claims a released address waits for its sweep, unless it is the last holder."""

from math import inf
from unittest.mock import AsyncMock, MagicMock

import pytest
import trio
from msgspec.structs import replace
from support.worlds import allocate, world_of

from ringipam.api.leases import Leased
from ringipam.features.guests.sweeps import Sweeper
from ringipam.model.lease import CONTAINER


@pytest.mark.parametrize(("last", "claimant", "is_swept"), [("a", "a", False), ("a", "b", True), ("", "", True)])
def test_only_a_holder_with_the_same_id_keeps_its_connections(last: str, claimant: str, is_swept: bool) -> None:
    lease = replace(allocate(world_of(1, checked=False), "h1", ["a"])[0], class_=CONTAINER)
    anonymous = str(lease.address)

    async def release_and_claim() -> tuple[bool, bool]:
        sweeper = Sweeper(MagicMock(), [])
        sweeper._is_wired = True
        waiting = AsyncMock()
        vars(sweeper)["_wait_for"] = waiting
        sweeper.note_ended(replace(lease, id=last or anonymous))
        await sweeper.before_use([Leased(replace(lease, id=claimant or anonymous), new=True)], may_run=True)
        return waiting.called, sweeper._unswept.next_sweep_s() < inf

    assert trio.run(release_and_claim) == (is_swept, is_swept)
