"""Housekeeping searches the ring for tokens to merge only after it has changed."""

from typing import Any

import pytest
from support.solo import Solo, ip

from ringipam.core.ring.ring import Ring
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.gossip import Ranges

B = "b.00000000bbbb"
ADDRESS_RANGE = ip("10.0.0.0")


@pytest.fixture
def looks(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """A list that gets an element whenever a ring is searched for tokens to merge."""
    found: list[int] = []
    coalescible = Ring.merged_tokens

    def counted(self: Ring, *arguments: Any) -> tuple[Segment, ...]:
        found.append(1)
        return coalescible(self, *arguments)

    monkeypatch.setattr(Ring, "merged_tokens", counted)
    return found


def test_a_ring_that_does_not_change_is_looked_through_once(looks: list[int]) -> None:
    solo = Solo()
    solo.allocate("c1")

    solo.wait(100_000)
    once = len(looks)
    solo.link(B)
    solo.receive(B, Ranges((Segment(ADDRESS_RANGE + 9, ADDRESS_RANGE + 10, Claim(1, 9, B, B)),), answer=False))
    solo.wait(100_000)

    assert once == 1
    assert len(looks) > once
