"""The forecast for a side of a split comes true when the same file is played with a longer split."""

import re
from pathlib import Path
from random import Random

import pytest
from effort import times

from sim.play.answer import explained
from sim.play.outcome import Reserve
from sim.play.player import Player
from sim.play.reading import load

SHORT_S, LONG_S = 10, 70
POOLS = 'pool.web.cidr = "10.32.0.48/28"\n'


def sides(folder: Path, load_text: str, events: list[str], split_s: int, hosts: int = 1) -> list[Reserve]:
    """Return a reserve for each pool of the side b. It owns about 31 addresses, of which the plan's pool has 14."""
    listed = ", ".join(f"{{ {event} }}" for event in (f'at = "0s", split = ["b"], for = "{split_s}s"', *events))
    duration_s = max(split_s, 31) if events else split_s
    setting = f'iprange = "10.32.0.0/26"\nhosts = {{ a = {hosts}, b = {hosts} }}\nduration = "{duration_s}s"'
    (folder / "plan.toml").write_text(POOLS)
    (folder / "my.toml").write_text(f"{setting}\n{load_text}\nevent = [{listed}]\n")
    return [reserve for reserve in Player(load(folder / "my.toml"), 1).play().reserves if reserve.side == "b"]


def checked_forecasts(folder: Path, load_text: str, events: list[str], hosts: int = 1) -> list[Reserve]:
    short_sides = sides(folder, load_text, events, SHORT_S, hosts)
    for short, long in zip(short_sides, sides(folder, load_text, events, LONG_S, hosts), strict=True):
        if short.forecast == "never runs dry":
            assert long.lasted_ms is None
        elif short.forecast == "close":
            assert long.lacked <= 1 + hosts
        elif short.would_last_ms is not None:
            # A start more or less on each host makes a difference of some seconds.
            slack_ms = 3_000 + short.would_last_ms // 5
            lasted_ms = LONG_S * 1_000 if long.lasted_ms is None else long.lasted_ms
            assert lasted_ms == pytest.approx(min(short.would_last_ms, LONG_S * 1_000), abs=slack_ms)
    return short_sides


@pytest.mark.long
@pytest.mark.parametrize(
    ("load_text", "events", "lasts_s"),
    [
        pytest.param('starts_per_minute.b = 60\nlifetime = "22s"', [], None, id="levels off"),
        pytest.param('starts_per_minute.b = 60\nlifetime = "45s"', [], 31, id="would level off too late"),
        pytest.param("", ['at = "0s", starts_per_minute = 60, on = "b", for = "20s"'], None, id="a rush ends"),
        pytest.param("", ['at = "20s", starts_per_minute = 60, on = "b"'], 51, id="a rush comes"),
        pytest.param("starts_per_minute.b = 6", ['at = "1s", burst = 20, on = "b"'], 110, id="a burst is over"),
        pytest.param('lifetime = "9s"', ['at = "30s", burst = 40, on = "b"'], 30, id="a burst comes"),
    ],
)
def test_a_forecast_follows_the_file(tmp_path: Path, load_text: str, events: list[str], lasts_s: int | None) -> None:
    [side] = checked_forecasts(tmp_path, load_text, events)

    assert side.would_last_ms == (lasts_s and pytest.approx(lasts_s * 1_000, abs=1_000))
    assert ("it would never run dry" in explained(side)[-1]) == (lasts_s is None)


def test_addresses_in_quarantine_keep_a_side_of_two_hosts_from_running_dry(tmp_path: Path) -> None:
    """Within one quarantine, the side releases twice as many addresses as it has."""
    load_text = 'starts_per_minute = { b-1 = 110, b-2 = 10 }\nlifetime = "10s"'

    [side] = checked_forecasts(tmp_path, load_text, [], hosts=2)

    assert (side.forecast, side.would_peak_at) == ("never runs dry", pytest.approx(20, abs=3))


def test_each_pool_has_a_forecast_for_its_part_of_the_starts(tmp_path: Path) -> None:
    load_text = 'plan = "plan.toml"\npool = { "" = 1, web = 3 }\nstarts_per_minute.b = 40\nlifetime = "50s"'

    outside, web = checked_forecasts(tmp_path, load_text, [])

    assert (outside.forecast, outside.would_peak_at) == ("never runs dry", pytest.approx(8, abs=1))
    assert web.would_last_ms == pytest.approx(28_000, abs=2_000)


def test_a_use_that_levels_off_at_all_that_a_side_has_gets_no_promise(tmp_path: Path) -> None:
    [side] = checked_forecasts(tmp_path, 'starts_per_minute.b = 30\nlifetime = "59s"', [])

    assert (side.forecast, side.would_last_ms) == ("close", None)
    assert "it might run dry" in explained(side)[-1]


@pytest.mark.long
@pytest.mark.parametrize(
    ("lifetime", "verdict"), [("7m", "would run dry about"), ("3m", "would never run dry"), ("1s", "would never")]
)
def test_the_forecast_for_a_larger_side_names_its_use_and_its_addresses(
    tmp_path: Path, lifetime: str, verdict: str
) -> None:
    [side] = sides(tmp_path, f'starts_per_minute.b = 1\nlifetime = "{lifetime}"', [], 2, hosts=6)

    assert re.search(f"it {verdict}.*: its use peaks at about [1-9].*, and it has 31 addresses", explained(side)[-1])


def test_a_forecast_says_that_it_leaves_out_a_later_reboot(tmp_path: Path) -> None:
    [side] = sides(tmp_path, "starts_per_minute.b = 6", ['at = "20s", reboot = "b", for = "2s"'], SHORT_S)

    assert explained(side)[-1] == "That leaves out the hosts that join, go down or depart later."


@pytest.mark.effort
@pytest.mark.parametrize("seed", range(times(1, 30)))
def test_the_forecast_for_a_drawn_level_near_the_addresses_comes_true(tmp_path: Path, seed: int) -> None:
    draw = Random(seed)
    hosts = 1 + seed % 8
    level = draw.uniform(16, 40)
    lifetime_s = draw.randint(12, 30)
    load_text = f'starts_per_minute.b = {60 * level / lifetime_s / hosts:.2f}\nlifetime = "{lifetime_s}s"'

    [side] = checked_forecasts(tmp_path, load_text, [], hosts)

    if side.forecast == "close":
        assert 31 - 2 * hosts - 6 < level < 32


@pytest.mark.effort
@pytest.mark.parametrize("seed", range(times(1, 40)))
def test_the_forecast_for_a_drawn_load_comes_true(tmp_path: Path, seed: int) -> None:
    draw = Random(seed)
    lines = [f"starts_per_minute.b = {draw.randint(10, 40)}", f'lifetime = "{draw.randint(5, 60)}s"']
    if draw.random() < 0.3:
        lines.append('plan = "plan.toml"\npool = { "" = 1, web = 1 }')
    events = [
        f'at = "{draw.randint(0, 30)}s", burst = {draw.randint(1, 6)}, on = "b"',
        f'at = "{draw.randint(0, 30)}s", starts_per_minute = {draw.randint(0, 60)}, on = "b", for = "20s"',
    ]

    short_sides = checked_forecasts(tmp_path, "\n".join(lines), events, hosts=draw.randint(1, 2))

    assert all(side.forecast or side.lacked for side in short_sides)
