"""With all features in one world, no address has two users, and the checker sees it if one has."""

from __future__ import annotations

import pytest

from sim.mutants import MUTANTS
from sim.mutants.command import hunt, plan_of, shown
from sim.plan import Plan
from sim.run import run


@pytest.mark.parametrize("seed", [2000, 2001, 2002])
def test_no_address_has_two_users(seed: int) -> None:
    result = run(Plan(seed, copies=2, features=True))

    assert result.violation is None


@pytest.mark.feature("virtual", "spares", "machines")
def test_every_feature_has_addresses_in_these_runs() -> None:
    missing = {"a group has an address", "a service uses a spare address", "a DHCP server offers an address"}
    missing.add("a host takes a named gateway")
    for seed in range(1, 7):
        if missing:
            missing -= run(Plan(seed, copies=2, features=True)).marks.keys()

    assert not missing


@pytest.mark.feature("virtual", "spares", "machines", "by_routes")
@pytest.mark.parametrize(
    "name", ["group-without-a-lease", "no-time-to-object", "conflict-ends-unheard", "first-answer-confirms"]
)
def test_a_broken_rule_is_noticed(name: str) -> None:
    """With fewer features, other seeds than the known ones catch these mutants."""
    found = hunt(MUTANTS[name], [shown(MUTANTS[name]), *(plan_of(MUTANTS[name], seed) for seed in range(40))])

    assert found.caught_by == "EachAddressHasOneUser"
