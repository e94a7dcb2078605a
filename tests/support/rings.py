"""Small simulated rings, and hand-made parts of rings."""

from ringipam.api.cluster import Prime
from ringipam.api.views import ShowConflicts
from ringipam.core.wire.claims import Claim, Segment
from sim.assembly import World
from support.solo import Solo, ip
from support.verbs import submit


def segment(first: str, size: int, version: int, owner: str, writer: str) -> Segment:
    return Segment(ip(first), ip(first) + size, Claim(0, version, owner, writer))


def conflicts(solo: Solo) -> list[dict[str, object]]:
    answer = solo.answer(ShowConflicts())
    assert isinstance(answer, dict)
    found = answer["conflicts"]
    assert isinstance(found, list)
    return found


def ring_of(hosts: int, *, address_range: str = "10.0.0.0/24", checked: bool = True) -> World:
    """A ring of h1, h2, …, each of which owns a share."""
    world = World(hosts=hosts, address_range=address_range, checked=checked)
    submit(world, "h1", Prime(60_000))
    world.run_for(5_000)
    return world
