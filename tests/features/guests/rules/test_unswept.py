"""Which addresses are swept, when, and who waits for that."""

from math import inf

import pytest

from ringipam.features.guests.unswept import DELAY_S, SETTLE_S, Unswept
from ringipam.model.address import Range

WHOLE = Range(100, 200)


def single(address: int) -> Range:
    return Range(address, address + 1)


@pytest.fixture
def unswept() -> Unswept:
    """After a scan that has found connections of 150."""
    unswept = Unswept()
    unswept.note_scan(unswept.next_scan([WHOLE]), [150])
    return unswept


def test_releases_share_a_sweep_that_leaves_out_the_latest(unswept: Unswept) -> None:
    unswept.note_release(101, 0)
    unswept.note_release(102, DELAY_S - SETTLE_S)
    unswept.note_release(103, DELAY_S - SETTLE_S / 2)

    assert unswept.next_sweep(DELAY_S - 0.1) == set()
    assert unswept.next_sweep(DELAY_S) == {101, 102}
    unswept.note_sweep({101, 102}, DELAY_S, has_failed=False)
    assert unswept.released() == [103]


def test_only_the_new_holder_of_an_unswept_address_waits(unswept: Unswept) -> None:
    unswept.note_release(101, 0)

    assert unswept.needed_for(single(102), is_wired=True) == set()
    assert unswept.needed_for(single(101), is_wired=False) == unswept.needed_for(WHOLE, is_wired=False) == {101}
    unswept.hurry({101})
    assert unswept.next_sweep(0) == {101}
    unswept.note_sweep({101}, 0, has_failed=False)
    assert (unswept.is_urgent({101}), unswept.needed_for(single(101), is_wired=True)) == (False, set())


def test_an_address_that_may_be_a_strangers_is_swept_only_for_a_guest_or_pod(unswept: Unswept) -> None:
    unswept.note_other_release(Range(160, 170))

    assert unswept.next_sweep_s() == inf
    for address in 150, 165, 999:  # found by the scan, released by another holder, and outside the ranges
        assert unswept.needed_for(single(address), is_wired=False) == set()
        assert unswept.needed_for(single(address), is_wired=True) == {address}


def test_after_a_start_a_resting_address_is_swept_by_itself_and_a_free_one_for_its_next_holder(
    unswept: Unswept,
) -> None:
    unswept.note_left_over(150, 0, is_resting=True)
    unswept.note_left_over(151, 0, is_resting=False)

    assert unswept.next_sweep(1000) == {150}
    assert unswept.needed_for(single(151), is_wired=False) == {151}


def test_a_container_that_gets_its_lease_again_keeps_its_connections(unswept: Unswept) -> None:
    unswept.note_release(101, 0)

    unswept.spare(101)

    assert unswept.next_sweep(1000) == set()


def test_a_scan_ends_the_wait_for_an_address_without_connections() -> None:
    unswept = Unswept()
    unswept.hurry(unswept.needed_for(single(101), is_wired=True) | unswept.needed_for(single(150), is_wired=True))

    unswept.note_scan(unswept.next_scan([WHOLE]), [150])

    assert (unswept.next_sweep(0), unswept.next_scan([WHOLE])) == ({150}, [])


def test_an_address_that_is_released_again_during_its_sweep_stays_due(unswept: Unswept) -> None:
    unswept.note_release(101, 0)
    swept = unswept.next_sweep(DELAY_S)

    unswept.note_release(101, DELAY_S + 0.1)
    unswept.note_sweep(swept, DELAY_S, has_failed=False)

    assert unswept.released() == [101]


def test_after_a_failure_nobody_waits_and_the_next_guest_of_another_address_tries_again(unswept: Unswept) -> None:
    unswept.note_release(101, 0)
    unswept.note_release(102, 0)
    unswept.hurry({101})

    unswept.note_sweep(unswept.next_sweep(SETTLE_S), SETTLE_S, has_failed=True)

    assert unswept.next_sweep_s() == inf
    assert unswept.needed_for(single(101), is_wired=True) == set()
    assert unswept.needed_for(single(102), is_wired=True) == {102}


def test_an_address_with_ports_stays_due_for_its_next_holder_alone(unswept: Unswept) -> None:
    unswept.note_release(101, 0)

    unswept.note_still_mapped(101, DELAY_S)

    assert unswept.next_sweep_s() == inf
    assert unswept.needed_for(single(101), is_wired=False) == {101}


def test_a_second_scan_finds_the_connections_of_a_removed_hosts_address(unswept: Unswept) -> None:
    unswept.forget_scans()

    unswept.note_scan(unswept.next_scan([WHOLE]), [160])

    assert unswept.needed_for(single(160), is_wired=True) == {160}
