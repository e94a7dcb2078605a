"""The strict profile stays within tier A and excuses nothing. The damage profile has one event of tier B."""

import json
import re
from dataclasses import replace
from pathlib import Path

import pytest

from ringipam.core.identity.history import History
from ringipam.errors import RequestError
from ringipam.model.address import Range
from sim.__main__ import main
from sim.assembly import World
from sim.checkers import Violation
from sim.checkers.holders.use import Use
from sim.checkers.standard import all_checkers
from sim.faults.fault import Fault
from sim.runs.faults import KINDS
from sim.runs.features import second_ring
from sim.runs.profiles import EVENTS, NOT_WITH_FEATURES, event_for
from sim.runs.run import Plan, Run, run
from sim.runs.saved import load, save
from sim.shrink.shrink import shrink
from sim.world.releases import ARCHIVE

pytestmark = pytest.mark.long


STRICT = Plan(7, copies=2, features=True, strict=True)
SHORT = replace(STRICT, hosts=3, seconds=26, only=())
DAMAGE = replace(STRICT, strict=False, damage="clone")
MANUAL = (Path(__file__).parents[2] / "docs/simulator.md").read_text()


def of_tier_b(plan: Plan) -> list[str]:
    drawn = [fault.kind for fault in Run(plan).faults if KINDS[fault.kind].tier == "B"]
    return [*drawn, *(["two-rings"] if second_ring(plan) else [])]


def test_the_list_of_faults_shows_each_tier(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["faults"]) == 0

    tiers = dict(re.findall(r"^(\S+) +tier ([AB])  ", capsys.readouterr().out, re.MULTILINE))
    assert tiers.keys() == {*KINDS, *EVENTS}
    assert [tiers[name] for name in ("split", "lost-disk", "rollback", "wrong-removal", "two-rings")] == [*"AABBB"]


def test_strict_seeds_draw_tier_a_only() -> None:
    assert not [kind for seed in range(60) for kind in of_tier_b(replace(STRICT, seed=seed))]
    assert any(of_tier_b(replace(STRICT, seed=seed, strict=False)) for seed in range(60))


def test_a_ring_of_two_releases_can_have_the_faults_of_tier_a_only() -> None:
    plans = [Plan(seed, faults="tier-a", released=ARCHIVE) for seed in range(30)]

    assert not [kind for plan in plans for kind in of_tier_b(plan)]


def test_each_damage_seed_draws_its_event_and_no_other() -> None:
    for seed in range(2 * len(EVENTS)):
        event = event_for(seed)
        is_drawn = event in KINDS or event == "two-rings"

        assert of_tier_b(replace(DAMAGE, seed=seed, damage=event)) == ([event] if is_drawn else [])


def test_a_strict_run_has_every_standard_checker_but_those_that_the_manual_lists() -> None:
    standard = {type(checker).__name__ for checker in all_checkers(World(hosts=0))}
    watching = {type(checker).__name__ for checker in Run(STRICT).world.checkers}

    assert standard - watching == NOT_WITH_FEATURES.keys()
    assert "EachAddressHasOneUser" in watching
    assert all(f"`{name}` cannot apply" in MANUAL for name in NOT_WITH_FEATURES)


@pytest.mark.parametrize("plan", [SHORT, replace(SHORT, strict=False, damage="devices")], ids=["strict", "damage"])
def test_a_run_that_is_kept_from_converging_fails(plan: Plan) -> None:
    kept = Run(plan)
    host = kept.world.hosts["h3"]

    def stop_for_ever() -> None:
        host.disk.unreadable = True
        kept.world.crash(host.name)

    kept.world.loop.after(plan.faults_end_ms + 12_001, stop_for_ever)

    assert kept.complete().checker in ("Convergence", "ConvergesInTime")


def test_a_run_in_which_a_host_never_issues_again_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    kept, on_hold = Run(SHORT), History.on_hold_without

    def for_ever(history: History, removed) -> str:
        is_stuck = kept.world.healing and history is kept.world.hosts["h3"].peer.state.history
        return "stuck" if is_stuck else on_hold(history, removed)

    monkeypatch.setattr(History, "on_hold_without", for_ever)
    monkeypatch.setattr("sim.runs.run.PATIENCE_MS", 1_000)

    assert "hosts still issue nothing: {'h3': 'stuck'}" in kept.complete().violation


def meet_across_two_rings(plan: Plan) -> World:
    """Let two hosts of different rings use one address, which other runs excuse."""
    world = Run(plan).world
    assert world.features is not None
    world.hosts["h1"].disk.durable.meta["cluster"] = "another"
    span = Range(world.address_range.start + 1, world.address_range.start + 2)
    world.features.uses.sources.append(lambda _: iter([Use("container", "old", "h1", span)]))
    world.features.uses.begins(Use("container", "new", "h2", span))
    return world


def test_a_strict_run_excuses_nothing_and_a_damage_run_counts_its_excuses() -> None:
    with pytest.raises(Violation, match="is used by the container new on h2"):
        meet_across_two_rings(STRICT)

    assert meet_across_two_rings(DAMAGE).excused == {"two rings": 1}


def test_a_second_host_is_not_lost_before_the_first_is_removed() -> None:
    faults = [Fault(8_000 + number, "gone-for-good", (name,), 50, 0) for number, name in enumerate(("h4", "h5"))]
    lost = Run(replace(SHORT, hosts=5, only=tuple(faults)))

    assert lost.complete().violation is None
    assert [name for name, host in lost.world.hosts.items() if not host.wanted] == ["h4"]


def test_a_disk_is_lost_only_when_all_are_reachable_and_nobody_crashes_during_the_repair() -> None:
    split = Fault(6_000, "isolate", ("h1",), 2_000, 0)
    loss = Fault(7_000, "lost-disk", ("h2",), 8_000, 0)
    crash = Fault(12_000, "crash", ("h3",), 1_000, 0)
    lost = Run(replace(SHORT, only=(split, loss, crash)))
    during_the_split: list[str] = []
    lost.world.loop.after(7_999, lambda: during_the_split.extend(lost.world.lost_peers))

    result = lost.complete()

    assert result.violation is None
    assert not during_the_split
    assert "fault lost-disk" in result.marks
    assert "fault crash" not in result.marks


@pytest.mark.parametrize("plan", [SHORT, replace(SHORT, strict=False, damage="clone")], ids=["strict", "damage"])
def test_a_saved_run_keeps_its_profile(plan: Plan, tmp_path: Path) -> None:
    first = Run(replace(plan, only=None, seconds=32))
    result = first.complete()
    save(tmp_path / "run.json", first, result)

    again = load(tmp_path / "run.json")

    assert (again.strict, again.damage) == (plan.strict, plan.damage)
    assert run(again).digest == result.digest


def test_a_failing_strict_run_shrinks_to_a_strict_run() -> None:
    plan = replace(SHORT, only=None, mutant="boots-not-counted", faults="restart")

    shrunk = shrink(plan, seconds=3, jobs=1, tell=lambda *_: None)

    assert shrunk is not None
    assert shrunk.after.plan.strict
    assert run(shrunk.after.plan).checker == shrunk.before.kind


def test_a_fault_of_tier_b_is_refused_in_a_strict_run() -> None:
    with pytest.raises(RequestError, match="rollback is a fault of tier B: use --damage rollback"):
        Run(replace(STRICT, faults="crash,rollback"))


@pytest.mark.parametrize(("profile", "status"), [("--strict", 1), ("--damage=devices", 0)])
def test_only_the_strict_profile_is_a_gate(
    profile: str, status: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    broken = ["--mutant", "donor-keeps-what-it-grants", "--failures", str(tmp_path), "--jobs", "1"]

    assert main(["campaign", profile, "--seeds", "7..7", *broken]) == status
    assert "1 seeds, 1 failed" in capsys.readouterr().out


def test_the_damage_report_prints_excuses_by_reason_also_from_its_log(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    log = tmp_path / "log"
    header = {"hosts": 5, "seconds": 80, "faults": "swarm", "features": True, "damage": "two-rings"}
    verdict = {"digest": "", "events": 1, "violation": None, "file": "", "marks": [], "late": False, "twice": False}
    lines = [header, *({**verdict, "seed": seed, "excused": {"two rings": 2}} for seed in (1, 2))]
    log.write_text("".join(f"{json.dumps(line)}\n" for line in lines))

    assert main(["campaign", "--damage", "two-rings", "--seeds", "1..2", "--log", str(log)]) == 0
    report = capsys.readouterr().out
    assert re.search(r"^ +2 +0  two-rings$", report, re.MULTILINE)
    assert re.search(r"^ +4  two rings$", report, re.MULTILINE)
