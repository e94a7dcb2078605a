"""`reconcile` releases the leases of containers that are missing in a list, and keeps all that the list cannot name."""

from collections.abc import Mapping
from dataclasses import replace

import pytest
from support.solo import Solo

from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, LeaseList, Leases, Reconcile
from ringipam.model.address import parse_address
from ringipam.model.lease import Lease

CONTAINER = "4f" * 32


def allocated(solo: Solo, holder: str, **labels: str) -> None:
    solo.answer(Allocate(holder, None, 5_000, labels={key.replace("_", "."): text for key, text in labels.items()}))


def reconciled(
    solo: Solo, *live: str, older_than_s: int = 60, labels: Mapping[str, str] | None = None, dry_run: bool = False
) -> list[str]:
    answer = solo.answer(Reconcile(frozenset(live), older_than_s * 1000, labels or {}, dry_run))
    assert isinstance(answer, LeaseList)
    return [lease.id for lease in answer.leases]


def held(solo: Solo) -> list[str]:
    answer = solo.answer(Leases())
    assert isinstance(answer, LeaseList)
    return sorted(lease.id for lease in answer.leases)


def test_a_holder_that_is_not_in_the_list_loses_all_its_leases_durably() -> None:
    solo = Solo()
    for holder in ("here", "gone"):
        solo.allocate(holder)
        solo.allocate(holder, "10.0.0.0/28")
    solo.wait(61_000)

    assert reconciled(solo, "here") == ["gone", "gone"]

    solo.restart()
    assert held(solo) == ["here", "here"]


def test_a_lease_that_is_younger_than_the_list_may_be_stays() -> None:
    solo = Solo()
    solo.allocate("old")
    solo.wait(59_000)
    solo.allocate("new")
    solo.wait(2_000)

    assert reconciled(solo) == ["old"]
    assert held(solo) == ["new"]

    assert reconciled(solo, older_than_s=0) == ["new"]


def test_a_container_that_started_after_the_list_was_made_keeps_its_address() -> None:
    """The start of a lease is stored in whole seconds, and the list was made in the same second."""
    solo = Solo()
    solo.wait(999 - solo.now % 1000)
    solo.allocate("new")
    solo.wait(1_500)

    assert reconciled(solo, older_than_s=2) == []


def test_a_lease_that_was_asked_for_again_is_as_young_as_that_request() -> None:
    solo = Solo()
    solo.allocate("web")
    solo.wait(61_000)
    solo.allocate("web")  # for a new container, which the list lacks
    assert [type(effect).__name__ for effect in solo.effects] == ["Reply"]

    solo.wait(59_000)
    assert reconciled(solo) == []
    solo.wait(1_000)
    assert reconciled(solo) == ["web"]


def start_in_boot(solo: Solo, boot_id: str) -> None:
    solo.settings = replace(solo.settings, boot_id=boot_id)
    solo.restart()


@pytest.mark.parametrize("boots", [("a", "a"), ("", "a"), ("a", ""), ("a", "b", "b")], ids="-".join)
def test_a_lease_that_was_asked_for_again_before_a_restart_stays(boots: tuple[str, ...]) -> None:
    solo = Solo()
    start_in_boot(solo, boots[0])
    solo.allocate("web")
    solo.wait(61_000)
    for boot in boots[1:]:
        solo.allocate("web")  # for a new container, which the list lacks
        start_in_boot(solo, boot)

    solo.wait(59_000)
    assert reconciled(solo) == []
    solo.wait(1_000)
    assert reconciled(solo) == ["web"]


def test_a_new_lease_stays_if_the_clock_is_set_forward_between_two_processes() -> None:
    solo = Solo()
    solo.allocate("new")
    solo.now += 3_600_000
    solo.restart()

    assert reconciled(solo) == []
    assert reconciled(solo, older_than_s=0) == ["new"]


def test_after_a_reboot_the_old_leases_end_at_once() -> None:
    solo = Solo()
    start_in_boot(solo, "first")
    solo.allocate("gone")
    solo.wait(61_000)
    start_in_boot(solo, "second")

    assert reconciled(solo) == ["gone"]


def test_a_container_without_an_id_keeps_its_address_as_no_list_can_name_it() -> None:
    solo = Solo()
    address = str(solo.allocate("_").address)
    solo.wait(61_000)

    assert reconciled(solo, "here") == []
    assert held(solo) == [address]


def test_claimed_addresses_blocks_and_leases_of_integrations_stay() -> None:
    solo = Solo()
    solo.answer(ClaimAddress("claimed", parse_address("10.0.0.9"), 24, 5_000))
    solo.answer(AllocateBlock("block", 28, None, 5_000))
    allocated(solo, "cni", ringipam_via="cni")
    solo.allocate("plain")
    solo.wait(61_000)

    assert reconciled(solo) == ["plain"]
    assert held(solo) == ["block", "claimed", "cni"]


def test_with_labels_only_leases_that_carry_them_all_are_looked_at() -> None:
    solo = Solo()
    allocated(solo, "mine", runtime="a", pool="x")
    allocated(solo, "partly", runtime="a")
    allocated(solo, "other", runtime="b", pool="x")
    solo.wait(61_000)

    assert reconciled(solo, labels={"runtime": "a", "pool": "x"}) == ["mine"]


def test_the_short_id_of_a_container_in_the_list_stands_for_the_container() -> None:
    solo = Solo()
    solo.allocate(CONTAINER)
    solo.allocate("web-frontend-2")
    solo.wait(61_000)

    assert reconciled(solo, CONTAINER[:12], "web-frontend") == ["web-frontend-2"]


def test_the_full_id_of_a_container_in_the_list_keeps_the_lease_of_its_short_one() -> None:
    """The watcher takes both as the id of a lease."""
    solo = Solo()
    solo.allocate(CONTAINER[:12])
    solo.allocate("web-frontend")
    solo.wait(61_000)

    assert reconciled(solo, CONTAINER, "web-frontend-2") == ["web-frontend"]


def test_a_dry_run_says_the_same_and_releases_nothing() -> None:
    solo = Solo()
    solo.allocate("gone")
    solo.wait(61_000)

    assert reconciled(solo, dry_run=True) == ["gone"]
    assert held(solo) == ["gone"]


def test_a_released_address_rests_like_any_other() -> None:
    solo = Solo("10.0.0.0/29")
    gone: Lease = solo.allocate("gone")
    solo.wait(61_000)

    reconciled(solo)

    assert solo.allocate("next").address != gone.address


def test_when_nobody_is_gone_nothing_is_written() -> None:
    solo = Solo()
    solo.allocate("here")
    solo.wait(61_000)

    assert reconciled(solo, "here", "and another") == []
    assert [type(effect).__name__ for effect in solo.effects] == ["Reply"]
