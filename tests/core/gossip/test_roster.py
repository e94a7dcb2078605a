"""The list of members gives the same answers, whatever it was asked before."""

import random

import pytest

from ringipam.core.gossip import roster as module
from ringipam.core.gossip.roster import POSITIONS, Roster


def answers(roster: Roster) -> list[object]:
    halves = [(0, 1 << 31), (1 << 31, 1 << 32)]
    parts = [*halves, *roster.pieces(*POSITIONS, 8)]
    return [(part, roster.fingerprint(*part, b"salt"), roster.within(*part)) for part in parts]


@pytest.mark.parametrize("positions", [5, 1 << 32], ids=["shared positions", "usual positions"])
def test_a_list_that_was_compared_after_each_change_equals_a_new_one(
    positions: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    position = module.position
    monkeypatch.setattr(module, "position", lambda key: position(key) % positions)
    rng, roster, stamps = random.Random(1), Roster(), {}

    for change in range(200):
        key = f"h{rng.randrange(30)}"
        stamps[key] = str(change)
        roster.put_entry(key, stamps[key])

        fresh = Roster()
        for key, stamp in sorted(stamps.items()):
            fresh.put_entry(key, stamp)
        assert answers(roster) == answers(fresh)
