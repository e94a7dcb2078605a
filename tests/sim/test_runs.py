"""A slice of the campaign passes, and the command line reports runs."""

import json
from pathlib import Path

import pytest
from support.verbs import submit

from ringipam.api.leases import ClaimAddress, Leased
from ringipam.model.address import address_text
from sim.__main__ import main
from sim.runs.run import REST_MS, Plan, Run

pytestmark = pytest.mark.long


SEEDS = 8


@pytest.mark.slow
def test_a_slice_of_the_standard_campaign_finds_nothing(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """`make campaign` runs many more seeds. The message names the files of failing runs."""
    status = main(["campaign", "--seeds", f"0..{SEEDS - 1}", "--failures", str(tmp_path), "--json"])

    *failures, last = capsys.readouterr().out.splitlines()
    summary = json.loads(last)
    assert status == 0, "\n".join(failures)
    assert summary["seeds"] == SEEDS
    assert summary["twice"] == 1
    assert summary["late"] <= 1, "99 % converge in the time that push-pull gossip takes"
    assert len(summary["unreached"]) <= 90, summary["unreached"]  # 3,000 seeds reach them all


@pytest.mark.sample
def test_run_prints_the_digest_last_and_traces_every_event(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    trace = tmp_path / "trace"

    assert main(["run", "--seed", "3", "--seconds", "10", "--faults", "none", "--trace", str(trace)]) == 0

    assert capsys.readouterr().out.splitlines()[-1].startswith("digest: ")
    lines = [json.loads(line) for line in trace.read_text().splitlines()]
    assert {"ms", "host", "event"} <= lines[0].keys()


@pytest.mark.parametrize(
    "arguments",
    [
        [],
        ["run"],
        ["run", "--seed", "x"],
        ["run", "--seed", "1", "--nodes", "0"],
        ["run", "--seed", "1", "--faults", "volcano"],
        ["campaign", "--seeds", "9..1"],
        ["campaign", "--seeds", "7"],
    ],
)
def test_wrong_usage_exits_2(arguments: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as exit_:
        main(arguments)

    assert exit_.value.code == 2
    assert capsys.readouterr().err


def test_what_was_tidied_up_a_moment_before_the_end_may_still_be_on_its_way() -> None:
    """In seed 2510709, merging took longer than the quiet time at the end, so the last grant was not known
    everywhere."""
    run = Run(Plan(3, hosts=3, seconds=24, faults="none", asks=()))
    run.rests = True
    world = run.world
    address = world.address_range.start + 1

    def move() -> None:
        owner = world.owner_of(address_text(address))
        asker = next(name for name in world.hosts if name != owner)
        submit(world, asker, ClaimAddress("c", address, world.address_range.prefix_len, 1_000))

    world.loop.after(24_000 + REST_MS - 15, move)

    assert run.complete().violation is None
    assert isinstance(world.requests[max(world.requests)].answer, Leased)
