"""Simulated clusters with two pools, and the commands about names."""

from typing import Any

from support.verbs import answer, until
from support.worlds import world_of

from ringipam.api.cluster import Apply
from ringipam.api.request import Verb
from ringipam.core.wire.gossip import CompareMembers, Rumour
from ringipam.errors import RingIpamError
from ringipam.features.names.pattern import parse_pattern
from ringipam.features.names.requests import AddNames, ClaimName, LeaseName, RemoveNames, ShowLeasedNames
from ringipam.model.plan import read_plan
from sim.assembly import World
from sim.features.commands import send

WEB = "web-[0-9]{3}"
POOLS = {"servers": {"cidr": "10.0.0.64/26", "gateway": "10.0.0.65"}, "others": {"cidr": "10.0.0.192/28"}}
TIMEOUT_MS = 5_000
GOSSIP = {Rumour, CompareMembers}
"""Without these messages, a host learns of documents and members only from those who ask it."""


def with_pools(hosts: int = 3, pools: dict[str, Any] = POOLS, **more: Any) -> World:
    world = world_of(hosts, checked=False, **more)
    apply(world, pools)
    return world


def with_set(hosts: int = 3, pattern: str = WEB, **more: Any) -> World:
    world = with_pools(hosts, **more)
    done(world, "h1", add(pattern=pattern))
    return world


def apply(world: World, pools: dict[str, Any]) -> None:
    answer(world, "h1", Apply(read_plan({"pool": pools})))
    world.run_for(1_000)


def add(name: str = "web", pattern: str = WEB, pool: str = "servers") -> AddNames:
    return AddNames(name, parse_pattern(pattern), pool, TIMEOUT_MS)


def remove(name: str = "web") -> RemoveNames:
    return RemoveNames(name, TIMEOUT_MS)


def lease(holder: str, set_: str = "web", name: str = "") -> LeaseName:
    return LeaseName(set_=set_, holder=holder, name=name, labels={}, timeout_ms=TIMEOUT_MS)


def claim(name: str, holder: str) -> ClaimName:
    return ClaimName(name, holder, {}, TIMEOUT_MS)


def begin(world: World, host: str, verb: Verb) -> list[Any]:
    """Return a list that will get the answer."""
    answers: list[Any] = []
    send(world, host, verb, answers.append)
    return answers


def end(world: World, answers: list[Any]) -> Any:
    until(world, lambda: bool(answers), 40_000)
    return answers[0]


def done(world: World, host: str, verb: Verb) -> Any:
    found = end(world, begin(world, host, verb))
    assert not isinstance(found, RingIpamError), found
    return found


def refused(world: World, host: str, verb: Verb) -> RingIpamError:
    found = end(world, begin(world, host, verb))
    assert isinstance(found, RingIpamError), found
    assert "\n" not in found.message
    return found


def states(world: World, host: str = "h1") -> dict[str, str]:
    return {one["set"]: one["state"] for one in done(world, host, ShowLeasedNames(own=True))["sets"]}


def holders(world: World, host: str = "h1") -> dict[str, str]:
    return {one["name"]: one["lease"]["id"] for one in done(world, host, ShowLeasedNames())["names"]}


def until_state(world: World, host: str, state: str, name: str = "web") -> None:
    """Stop in the very step in which the host writes or learns the state."""
    contents = world.hosts[host].peer.shared.contents
    until(world, lambda: f'"state":"{state}"' in contents.get(f"names/{name}", ""), 10_000)
