"""Among many members, few hosts dial a dead member quickly."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence

from support.verbs import answer, lose_disk, until

from ringipam.api.cluster import Prime
from ringipam.core.events import Dial, Effect, Event
from ringipam.core.members.keepers import KEEPERS
from ringipam.core.peer import Peer
from ringipam.model.config import Init, Mode
from sim.checkers import Checker
from sim.world.cluster import World
from sim.world.host import Host

NAMES = [f"h{number}" for number in range(1, 19)]


class Dials(Checker):
    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.by_host: Counter[str] = Counter()

    def acted(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        self.by_host[host.name] += sum(isinstance(effect, Dial) for effect in effects)


def formed(dial: Callable[[str], Sequence[str]] | None = None, links: dict[str, list[str]] | None = None) -> World:
    """h1 founds the ring. The hosts wait for an older ring as daemons do."""

    def init(name: str) -> str:
        return "alone" if name == "h1" else "observer"

    def peers(name: str) -> Sequence[str]:
        if name == "h1":
            return ()
        return dial(name) if dial is not None else [other for other in NAMES if other != name]

    world = World(1, NAMES, "10.0.0.0/20", init, dial=peers, linked=links, older_ring_ms=5_000, checked=False)
    answer(world, "h1", Prime(10_000))
    world.run_for(4_000)
    return world


def peer_of(world: World, name: str) -> Peer:
    peer = world.hosts[name].peer
    assert isinstance(peer, Peer)
    return peer


def comes_back_empty(world: World) -> None:
    """The founder returns with an empty disk, and would found another ring."""
    lose_disk(world, "h1", Init(Mode.ALONE), down_ms=30_000, run_ms=6_000)


def test_two_hosts_dial_a_dead_member_and_others_take_over_from_them() -> None:
    world = formed()
    world.watch(dials := Dials(world))
    world.crash("h1")
    world.run_for(15_000)
    dials.by_host.clear()
    world.run_for(15_000)
    keepers = [name for name, count in dials.by_host.items() if count > 2]
    assert len(keepers) == KEEPERS

    for name in keepers:
        world.crash(name)
    comes_back_empty(world)

    assert peer_of(world, "h1").cluster in {peer_of(world, name).cluster for name in NAMES[1:] if name not in keepers}


def test_s25_a_founder_that_only_one_host_can_reach_forms_no_second_ring() -> None:
    links = {name: [other for other in NAMES[1:] if other != name] for name in NAMES[1:]} | {"h1": ["h2"]}
    links["h2"].append("h1")
    world = formed(lambda name: ["h1"] if name == "h2" else ["h2"], links)
    world.network.apart = lambda source, target: target not in links[source]

    comes_back_empty(world)

    assert peer_of(world, "h1").cluster == peer_of(world, "h2").cluster


def test_all_hosts_see_each_other_within_a_second_of_a_heal() -> None:
    world = formed()
    peers = [peer_of(world, name) for name in NAMES]
    world.network.cut_between(NAMES[:6], NAMES[6:])
    world.run_for(40_000)
    assert {len(peer.state.members.in_reach()) for peer in peers} == {5, 11}

    world.network.mend_all()

    until(world, lambda: all(len(peer.state.members.in_reach()) == len(NAMES) - 1 for peer in peers), 1_000, 100)
    until(world, lambda: all(len(peer.links.linked()) == len(NAMES) - 1 for peer in peers), 4_000, 100)
