"""Asks simulated hosts for addresses, to see who uses one."""

from typing import Any

from ringipam.api.cluster import Apply
from ringipam.api.leases import Allocate, ClaimAddress, Leased
from ringipam.api.request import Verb
from ringipam.api.views import ShowConflicts, ShowStatus
from ringipam.model.address import parse_address
from ringipam.model.lease import Lease
from ringipam.model.plan import Group, Plan
from sim.actors.operators import RENAMED
from sim.assembly import World
from support.verbs import answer
from support.worlds import FULL


def leased(found: object) -> Lease:
    assert isinstance(found, Leased), found
    return found.lease


def apply(world: World, host: str, **groups: Group) -> None:
    """Make these the only groups of the plan."""
    applied = answer(world, host, Apply(Plan(group=groups)))
    assert isinstance(applied, dict), applied


def allocate_all(world: World, *hosts: str) -> dict[str, str]:
    """Allocate on these hosts until they find no free address. Returns each new address with its holder."""
    found: dict[str, str] = {}
    for host in hosts:
        while isinstance(
            got := answer(world, host, Allocate(f"{host}-{len(found)}", None, 5_000), may_fail=FULL), Leased
        ):
            found[str(got.lease.address)] = got.lease.id
    return found


def in_doubt(world: World, host: str) -> list[str]:
    """The first address of each conflict that a host shows."""
    found: Any = answer(world, host, ShowConflicts())
    return [conflict["first"] for conflict in found["conflicts"]]


def miss_a_plan(world: World, before: Plan, after: Plan) -> None:
    """Start h2 with a plan that h1 has replaced while it was off. It catches up slowly."""
    answer(world, "h2", Apply(before))
    world.run_for(5_000)
    world.crash("h2")
    answer(world, "h1", Apply(after))
    world.network.slow("h1", "h2", 100)
    world.restart("h2")


def confirm_renamed(world: World) -> None:
    """Run the commands that `status` proposes for machines that have become devices."""
    proposed = RENAMED.findall(" ".join(answer(world, "h1", ShowStatus())["warnings"]))
    assert proposed
    for device, address, length in proposed:
        leased(answer(world, "h1", ClaimAddress(device, parse_address(address), int(length), 8_000)))
    world.run_for(5_000)


def lease_for(world: World, host: str, verb: Verb) -> Lease:
    return leased(answer(world, host, verb, limit_ms=40_000))
