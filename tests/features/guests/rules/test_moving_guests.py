"""Machines move while the faults of the strict profile strike. `python -m sim guests` runs 200 such seeds."""

import pytest

from sim.commands.features import run_with
from sim.features.guests.daemon import STRICT
from sim.features.guests.moving import SITUATIONS
from sim.mutants import applied


@pytest.mark.long
def test_a_seed_with_moves_passes_all_checkers() -> None:
    result = run_with(STRICT, 0)

    assert result.violation is None
    assert result.marks.keys() >= set(SITUATIONS)


def test_a_guest_on_two_hosts_is_caught() -> None:
    with applied("connected-guest-moves"):
        assert run_with(STRICT, 0).checker == "NoGuestOnTwoHosts"
