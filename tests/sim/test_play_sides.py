"""The answer of `play` explains each side of a split: how long its addresses last, or would last."""

import re
from pathlib import Path

import pytest

from sim.play.answer import in_words
from sim.play.chart import page
from sim.play.outcome import Outcome
from sim.play.player import Player
from sim.play.reading import load
from sim.play.roster import Roster

pytestmark = pytest.mark.long


STEADY = """\
iprange = "10.32.0.0/26"
hosts = { a = 2, b = 2 }
starts_per_minute = { a = 6, b = 30 }
duration = "1m"
event = [{ at = "0s", split = ["b"] }]
"""


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def played(text: str) -> Outcome:
    Path("my.toml").write_text(text)
    outcome = Player(load(Path("my.toml")), 1).play()
    assert outcome.violation is None
    return outcome


def with_burst(setting: str, starts: int) -> Outcome:
    events = f'{{ at = "5s", split = ["b"] }}, {{ at = "6s", burst = {starts}, on = "b" }}'
    return played(f'{setting}\nduration = "15s"\nevent = [{events}]\n')


def test_a_side_lasts_as_long_as_arithmetic_says_and_lacks_the_rest() -> None:
    outcome = played(STEADY)

    rich, poor = outcome.reserves
    assert rich.free_at_start + poor.free_at_start == 62
    assert poor.lasted_ms == pytest.approx(poor.free_at_start * 1_000, abs=2_000)
    assert poor.lacked == 60 - poor.free_at_start == outcome.refused
    assert f"and lacked {poor.lacked}." in in_words(outcome)
    assert (rich.lasted_ms, rich.lacked, rich.alternatives) == (None, 0, [])
    assert rich.free_at_end == rich.free_at_start - 12
    assert rich.would_last_ms == rich.free_at_start * 5_000


def test_a_refused_container_is_not_missed_after_its_lifetime() -> None:
    outcome = played(STEADY.replace('"1m"', '"3m"\nlifetime = "40s"\ntimeout = "1s"'))

    poor = outcome.reserves[1]
    assert poor.lacked == pytest.approx(40 - poor.free_at_start, abs=3)
    assert outcome.refused > 2 * poor.lacked


def test_a_side_whose_containers_do_not_grow_gets_no_forecast() -> None:
    outcome = played(STEADY.replace("a = 6, b = 30", "a = 6"))

    assert outcome.reserves[1].would_last_ms is None
    assert "it would never run dry, as it runs no containers." in in_words(outcome)


def test_a_side_that_nearly_ran_dry_says_so() -> None:
    outcome = with_burst('iprange = "10.32.0.0/26"\nhosts = { a = 1, b = 1 }\nlifetime = "3s"', 25)

    side = outcome.reserves[1]
    assert f"were left, but only {side.free_at_start - 25} at the worst moment." in in_words(outcome)


def test_a_side_that_loses_a_host_gets_no_forecast() -> None:
    outcome = played(STEADY.replace("}]", '}, { at = "10s", crash = "b-1" }]').replace("b = 30", "b = 3"))

    assert [side.would_last_ms is None for side in outcome.reserves] == [False, True]
    assert "so there is no forecast" in in_words(outcome)


def test_a_side_lasts_through_other_events_and_ends_when_it_is_split_again() -> None:
    events = '{ at = "10s", join = { b = 1 } }, { at = "20s", split = ["a-1"], for = "10s" }]'

    outcome = played(STEADY.replace("}]", f"}}, {events}").replace("b = 30", "b = 6"))

    sides = [(reserve.side, reserve.from_ms // 1_000, reserve.until_ms // 1_000) for reserve in outcome.reserves]
    assert sides == [("a", 0, 20), ("b", 0, 60), ("a-1", 20, 30), ("a-2", 20, 30), ("a", 30, 60)]


def test_a_pool_is_counted_by_itself() -> None:
    Path("plan.toml").write_text('[pool.edge]\ncidr = "10.32.0.128/25"\nhosts = ["b-1"]\n')
    setting = 'iprange = "10.32.0.0/24"\nhosts = { a = 1, b = 2 }\nplan = "plan.toml"\npool = { b-1 = "edge" }'

    outcome = with_burst(setting, 130)

    pool = next(reserve for reserve in outcome.reserves if reserve.pool)
    assert [(reserve.side, reserve.pool) for reserve in outcome.reserves] == [("a", ""), ("b", "edge"), ("b", "")]
    assert (pool.free_at_start, pool.lacked) == (126, 4), "b-2 may not use the pool, but passes on its part"
    assert "free addresses in the pool edge." in in_words(outcome)


def test_each_side_has_a_chart_with_a_scale_of_its_own() -> None:
    outcome = with_burst('iprange = "10.32.0.0/12"\nhosts = { a = 2, b = 1 }\nfounders = 1', 1)

    charts = page(outcome, "my.toml").split("<h2>Side ")[1:]

    tops = [re.findall(r'text-anchor="end">([^<]+)<', chart)[-1] for chart in charts]
    assert tops == ["1.5M", "5,000"]


def test_the_label_of_a_side_counts_the_hosts_of_the_groups_that_it_leaves_out() -> None:
    roster = Roster()
    roster.add({"a": 21, "b": 20, "c": 1})

    side = [host for host in roster.find(["a", "b"]) if host != "a-21"]

    assert roster.describe(side) == "a-1, a-2, a-3, a-4, a-5 and 35 more"
