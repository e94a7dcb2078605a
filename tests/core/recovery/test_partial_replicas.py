"""A holder that fails while it catches up has the latest leases, and lacks earlier ones. None of them is lost (S27)."""

import pytest
from support.late_replicas import DISKS, lose
from support.partial_replicas import parted_replicas
from support.verbs import answer
from support.worlds import copies_of, leases_on

from ringipam.api.leases import Release


@pytest.mark.long
@DISKS
@pytest.mark.parametrize("first", ["h1", "h3", "h1 h3"])
@pytest.mark.parametrize("is_whole", [True, False])
def test_the_leases_of_both_replicas_come_back_in_any_order(disk: str, first: str, is_whole: bool) -> None:
    world, old = parted_replicas(is_whole=is_whole)
    copied = set().union(*copies_of(world, "h2").values())

    for name in first.split():
        world.restart(name)
    lose(world, disk, old)
    for name in sorted({"h1", "h3"} - {*first.split()}):
        world.restart(name)
    world.run_for(20_000)

    assert leases_on(world, "h2") == copied


@DISKS
def test_an_outdated_one_brings_no_ended_lease_back(disk: str) -> None:
    world, old = parted_replicas(is_whole=True)
    for name in ("h1", "h2"):
        world.restart(name)
    world.run_for(5_000)
    for holder in leases_on(world, "h2") - {"first"}:
        answer(world, "h2", Release(holder))
    world.run_for(5_000)
    world.crash("h2")

    world.restart("h3")
    lose(world, disk, old)

    assert leases_on(world, "h2") == {"first"}
