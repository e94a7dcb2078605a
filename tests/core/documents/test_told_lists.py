"""The lists that hosts tell each other in shared documents."""

from support.verbs import answer, refusal, restart, until
from support.worlds import world_of

from ringipam.core.documents.told import Tell, told, told_version
from ringipam.errors import NotReadyError
from sim.assembly import World


def heard(world: World, host: str) -> list[str]:
    peer = world.hosts[host].peer
    assert peer is not None
    return sorted(word for words in told(peer.state, "fruit").values() for word in words)


def test_a_long_list_arrives_whole_and_a_shorter_one_replaces_it() -> None:
    world = world_of(2)
    words = [f"blood-orange-{number:04}" for number in range(400)]
    answer(world, "h1", Tell("fruit", tuple(words)))
    answer(world, "h1", Tell("fruits", ("other-kind",)))
    until(world, lambda: heard(world, "h2") == words, 5_000)
    answer(world, "h1", Tell("fruit", ("fig",)))
    until(world, lambda: heard(world, "h2") == ["fig"], 5_000)


def test_a_list_is_known_after_a_restart_while_its_host_is_down() -> None:
    world = world_of(2)
    answer(world, "h1", Tell("fruit", ("fig",)))
    world.run_for(2_000)
    world.crash("h1")
    restart(world, "h2", run_ms=1_000)
    assert heard(world, "h2") == ["fig"]


def test_the_same_list_is_not_written_again() -> None:
    world = world_of(2)
    peer = world.hosts["h1"].peer
    assert peer is not None
    answer(world, "h1", Tell("fruit", ("fig",)))
    before = told_version(peer.state, "fruit")
    answer(world, "h1", Tell("fruit", ("fig",)))
    assert told_version(peer.state, "fruit") == before


def test_a_host_without_a_ring_tells_nothing() -> None:
    world = World(hosts=2, init="consensus=2")
    refusal(world, "h1", Tell("fruit", ("fig",)), NotReadyError, "no working member")
