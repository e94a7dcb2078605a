"""Steady growth gives a forecast and a warning. A burst that has ended gives neither."""

from collections.abc import Callable
from random import Random
from typing import Any

import pytest
from support.verbs import answer
from support.worlds import allocate, world_of

from ringipam.api.leases import AllocateBlock
from ringipam.api.views import ShowStatus, ShowUsage
from ringipam.core.plan.forecast import Trend
from ringipam.model.address import parse_cidr
from sim.assembly import World

AREA = parse_cidr("10.0.0.0/20")


def rates(leased_at: Callable[[int], int], minutes: int = 130) -> list[float | None]:
    """The rate after each minute."""
    trend, found = Trend(), []
    for minute in range(minutes):
        trend.add({AREA: leased_at(minute)})
        found.append(trend.per_hour(AREA))
    return found


@pytest.mark.parametrize("begin", [0, 1, 3, 8, 20, 70])
@pytest.mark.parametrize("minutes", [1, 3])
def test_a_short_burst_never_counts(begin: int, minutes: int) -> None:
    found = rates(lambda minute: 2_000 * min(max(0, minute - begin), minutes) // minutes)

    assert set(found) == {None, 0}


def test_a_burst_of_releases_never_counts() -> None:
    assert {f"{rate:+.0f}" for rate in rates(lambda minute: 2_000 * (minute < 5))[9:]} == {"+0"}


def test_growth_that_has_just_begun_counts_in_full() -> None:
    assert set(rates(lambda minute: 5 * max(0, minute - 7))[16:]) == {300}


def test_a_long_burst_counts_while_it_lasts_and_three_minutes_more() -> None:
    found = rates(lambda minute: 100 * min(max(0, minute - 60), 15))

    assert found[70]
    assert not any(found[78:])


@pytest.mark.parametrize("every", [1, 7, 15])
def test_steady_growth_counts_also_in_steps(every: int) -> None:
    found = rates(lambda minute: 256 * (minute // every))

    assert found[60:] == pytest.approx([256 * 60 / every] * 70, rel=0.3)


def test_a_burst_adds_nothing_to_steady_growth() -> None:
    assert set(rates(lambda minute: minute + 2_000 * (minute > 4))[9:]) == {60}


def swinging(seed: int, leased_at: Callable[[int], int]) -> list[float | None]:
    """The rates while containers come and go."""
    chance = Random(seed)
    return rates(lambda minute: leased_at(minute) + round(chance.gauss(300, 15)))


def test_containers_that_come_and_go_do_not_revive_a_burst() -> None:
    full_within_a_day = 1_800 / 24

    later = [rate for seed in range(50) for rate in swinging(seed, lambda minute: 2_000 * (minute > 60))[71:]]

    assert sum(rate >= full_within_a_day for rate in later) <= len(later) / 1_000


def test_growth_that_has_just_begun_counts_while_containers_come_and_go() -> None:
    for seed in range(50):
        assert swinging(seed, lambda minute: 50 * max(0, minute - 60))[70]


def test_a_decline_is_shown_and_gives_no_forecast() -> None:
    trend = Trend()
    for minute in range(20):
        trend.add({AREA: 100 - minute})

    assert (trend.per_hour(AREA), trend.full_in_h(AREA, 50)) == (-60, None)


def shown(world: World) -> set[tuple[float | None, float | None, bool]]:
    """The rate, the forecast and whether there is a warning: in `usage` and for the metrics, on all hosts."""
    found = set()
    for host in world.hosts:
        is_warned = any("full within a day" in text for text in answer(world, host, ShowStatus())["warnings"])
        for is_local in True, False:
            area: Any = answer(world, host, ShowUsage(is_local))["usage"][0]
            found.add((area["leased_per_hour"], area["full_in_hours"], is_warned))
    return found


def test_all_hosts_are_calm_after_a_burst_and_warn_alike_of_steady_growth() -> None:
    world = world_of(hosts=2, address_range=str(AREA), checked=False)
    world.run_for(120_000)
    for number in range(11):
        answer(world, "h1", AllocateBlock(f"net{number}", 24, None, 5_000))
    world.run_for(11 * 60_000)

    assert shown(world) == {(0, None, False)}
    assert [host.peer.usage.own_share_lasts_h() for host in world.hosts.values()] == [None, None]

    for minute in range(12):
        allocate(world, "h2", [f"c{minute}-{number}" for number in range(2)])
        world.run_for(60_000)

    assert shown(world) == {(120, 10.4, True)}
