"""With all features in one world, no address has two users, and the checker sees it if one has."""

import pytest

from sim.commands.mutants import hunt, plan_of, shown
from sim.faults.fault import Fault
from sim.mutants import MUTANTS
from sim.plan import Plan
from sim.runs.run import Run, run


@pytest.mark.long
@pytest.mark.parametrize("seed", [2000, 2001, 2002])
def test_no_address_has_two_users(seed: int) -> None:
    result = run(Plan(seed, copies=2, features=True))

    assert result.violation is None


@pytest.mark.long
@pytest.mark.feature("virtual", "spares", "machines")
def test_every_feature_has_addresses_in_these_runs() -> None:
    missing = {"a group has an address", "a service uses a spare address", "a DHCP server offers an address"}
    missing.add("a host takes a named gateway")
    for seed in range(1, 7):
        if missing:
            missing -= run(Plan(seed, copies=2, features=True)).marks.keys()

    assert not missing


@pytest.mark.beyond_ci
@pytest.mark.feature("virtual", "spares", "machines", "by_routes")
@pytest.mark.parametrize(
    "name",
    [
        *("group-without-a-lease", "no-time-to-object", "conflict-ends-unheard", "first-answer-confirms"),
        *("late-second-step", "answer-before-the-server-offers"),
    ],
)
def test_a_broken_rule_is_noticed(name: str) -> None:
    """With fewer features, other seeds than the known ones catch these mutants."""
    found = hunt(MUTANTS[name], [shown(MUTANTS[name]), *(plan_of(MUTANTS[name], seed) for seed in range(40))])

    assert found.caught_by == "EachAddressHasOneUser"


@pytest.mark.long
@pytest.mark.parametrize(("for_ms", "rebooted"), [(6_000, 5), (6_001, 1), (6_002, 1)], ids=["all", "empty", "old"])
def test_no_address_has_two_users_after_a_reboot(for_ms: int, rebooted: int) -> None:
    world_run = Run(Plan(2001, seconds=40, faults="none", copies=2, features=True))
    world_run.faults.append(Fault(25_000, "reboot", ("h2",), for_ms, 0))

    assert world_run.complete().violation is None
    assert sum(host.settings.boot_id != name for name, host in world_run.world.hosts.items()) >= rebooted
    assert world_run.world.hosts["h2"].settings.boot_id != "h2"
