"""Exploration finds that a virtual address is up once, whatever happens (safety.md V1 to V4).

`test_explore.py` also runs the mutants of these rules.
"""

import json

import pytest

from ringipam.features.virtual.voters import Voters
from sim.__main__ import main
from sim.features.virtual.explore import explore
from sim.features.virtual.lease_worlds import LEASES, LeaseWorld
from sim.mutants import Edit
from sim.mutation import edited


@pytest.mark.beyond_ci
def test_an_address_is_up_once_in_every_state() -> None:
    result = explore(LEASES["lease"])

    assert result.violation is None, "\n".join(result.trace)
    assert result.exhausted
    assert result.states > 100_000


@pytest.mark.beyond_ci
@pytest.mark.parametrize("world", LEASES.values(), ids=lambda world: world.name)
def test_nothing_is_broken_a_few_steps_into_any_world(world: LeaseWorld) -> None:
    result = explore(world, depth=6)

    assert result.violation is None, "\n".join(result.trace)
    assert (result.depth, result.exhausted) == (6, False)


@pytest.mark.beyond_ci
def test_a_voter_that_was_told_of_a_set_may_forget_it() -> None:
    assert explore(LEASES["voters-told"]).violation is None

    votes_for_what_it_may_forget = Edit(
        Voters._asked, "is_ready = is_ready and self._is_stored(message.voters)", "pass"
    )
    with edited([votes_for_what_it_may_forget]):
        result = explore(LEASES["voters-told"], turns="abb00bbc00c1122")  # `Result.turns` of the whole search
    assert result.violation == "the address is up on h1 and h2"
    assert len(result.trace) == 15, "\n".join(result.trace)


@pytest.mark.long
def test_two_voters_must_not_join_at_once() -> None:
    result = explore(LeaseWorld("two-join", "", ("abc", "abcde")))

    assert result.violation == "the address is up on h1 and h2"
    assert len(result.trace) == 7, "\n".join(result.trace)


@pytest.mark.long
def test_the_command_shows_these_worlds_beside_the_others(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["explore", "--world", "voter-joins", "--depth", "3"]) == 0
    row = next(line.split() for line in capsys.readouterr().out.splitlines() if line.startswith("voter-joins"))
    assert row[1:6] == ["6", "any", "any", "any", "any"]

    assert main(["explore", "--world", "lease", "--states", "1000", "--json"]) == 0
    report = json.loads(capsys.readouterr().out)
    assert (report["peers"], report["crashes"], report["exhausted"]) == (5, None, False)
