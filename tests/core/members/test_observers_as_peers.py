"""A PEER that only joins rings agrees to a new one only if it waits for no other (safety.md S5)."""

from itertools import product

import pytest
from support.verbs import submit

from ringipam.api.cluster import Connect, Forget, Prime
from ringipam.api.views import ShowStatus
from sim.assembly import World


def launched(peers: dict[str, str], forming: str, off: str = "") -> World:
    """Hosts with these PEERs and without `--init`. Those that are not `forming` are observers."""
    world = World(
        hosts=list(peers),
        init=lambda name: None if name in forming.split() else "observer",
        dial=lambda name: peers[name].split(),
        older_ring_ms=5_000,
        checked=False,
        start=False,
    )
    for name in sorted(peers.keys() - {off}):
        world.hosts[name].start()
        submit(world, name, Prime(60_000))
    return world


def rings(world: World, after_ms: int = 12_000) -> set[str]:
    world.run_for(after_ms)
    return {host.peer.cluster for host in world.hosts.values() if host.has_ring}


def status(world: World, name: str) -> str:
    asked = world.ask(name, ShowStatus())
    world.run_for(100)
    return str(asked.answer)


@pytest.mark.long
@pytest.mark.parametrize("first", ["a", "a b"])
def test_a_ring_forms_unless_a_chain_of_peers_leads_to_a_silent_host(first: str) -> None:
    for chosen in product(*(("", name) for name in ("new", "old", "b", "new", "old", "a"))):
        peers = {"old": "", "new": first, "a": " ".join(chosen[:3]), "b": " ".join(chosen[3:])}
        named = {"new"}
        for _ in peers:
            named |= {peer for name in named for peer in peers[name].split()}

        assert len(rings(launched(peers, "new", off="old"))) == ("old" not in named), peers


def test_the_host_says_whom_its_peer_waits_for_and_joins_that_ring() -> None:
    world = launched({"h1": "", "h2": "h1", "h3": "h2"}, "h1 h3", off="h1")
    assert not rings(world)
    assert "h2 waits for h1" in status(world, "h3")

    world.hosts["h1"].start()

    assert len(rings(world, 40_000)) == 1
    assert world.hosts["h3"].has_ring


def test_a_host_that_connect_has_named_counts_until_it_is_forgotten() -> None:
    world = launched({"h1": "", "h2": "", "h3": "h2"}, "h3", off="h1")
    submit(world, "h2", Connect("h1:6783"))
    assert not rings(world)

    submit(world, "h2", Forget("h1:6783"))

    assert rings(world)


def test_a_founder_that_only_the_observer_reaches_is_not_overtaken() -> None:
    world = launched({"h0": "", "h1": "h0", "h2": "h1", "h3": "h2"}, "h1 h3", off="h0")
    world.cut("h1", "h3")

    assert not rings(world)
    assert "h2 knows h1" in status(world, "h3")


def test_an_observer_that_answers_late_is_introduced() -> None:
    world = launched({"h0": "h2", "h1": "h0", "h2": "h1", "h3": "h2"}, "h3", off="h1")
    assert not rings(world)

    world.hosts["h1"].start()

    assert rings(world, 30_000)


@pytest.mark.parametrize("cuts", [["f1 f2"], ["f1 b", "f2 a"]])
def test_two_founders_that_are_linked_through_observers_form_no_ring_each(cuts: list[str]) -> None:
    world = launched({"f1": "a", "a": "b", "b": "", "f2": "b"}, "f1 f2")
    for cut in cuts:
        world.cut(*cut.split())

    assert len(rings(world)) < 2


def test_an_observer_leaves_its_older_ring_time_to_call() -> None:
    world = launched({"h2": "", "h3": "h2"}, "h3", off="h2")
    world.run_for(6_000)
    world.hosts["h2"].start()
    submit(world, "h3", Connect("h2:6783"))

    assert not rings(world, 4_900)
    assert rings(world)
