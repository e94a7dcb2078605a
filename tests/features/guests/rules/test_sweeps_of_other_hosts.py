"""Which hosts hear of a release, and that a silent host sweeps when it returns. The hosts are simulated."""

import pytest
from support.verbs import answer, restart, submit
from support.worlds import allocate, with_old_host, world_of

from ringipam.core.documents.told import Tell
from ringipam.features.guests.far_ends import FarEnds, not_leased
from ringipam.features.guests.messages import SweepWanted
from ringipam.features.guests.rules import OWED, REPEAT_MS, TRIES, NextSweeps, SweepElsewhere, WantedSweeps
from ringipam.features.guests.wired import leads_to_containers
from ringipam.host import Routing
from ringipam.host.addresses import KIND
from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.kernel import Route
from sim.assembly import World

RELEASED, FURTHER = parse_address("10.0.0.7"), parse_address("10.0.0.8")


def peer_of(world: World, host: str) -> str:
    return world.hosts[host].settings.peer


def owed(world: World) -> dict[str, list[str]]:
    return {member: list(words) for member, words in OWED.read(world.hosts["h1"].disk.durable.meta).items()}


def ask_h2(world: World, address: int) -> None:
    answer(world, "h1", SweepElsewhere({peer_of(world, "h2"): [address]}))


def sweep_on_h2(world: World) -> set[int]:
    """Do what the daemon does for one question, and return the addresses."""
    wanted = answer(world, "h2", NextSweeps(WantedSweeps()))
    assert isinstance(wanted, WantedSweeps)
    submit(world, "h2", NextSweeps(wanted))
    world.run_for(500)
    return set(wanted.questions[peer_of(world, "h1")].addresses)


def test_only_the_hosts_at_the_far_ends_of_connections_are_to_sweep() -> None:
    world = world_of(5, checked=False)
    for host, own in ("h1", "192.168.0.1"), ("h3", "192.168.0.3"), ("h4", "192.168.0.4"):
        answer(world, host, Tell(KIND, (own, "172.17.0.1")))
    world.run_for(3_000)
    gone, other, neighbour = (lease.at for lease in allocate(world, "h1", ["gone", "other", "neighbour"]))
    remote = allocate(world, "h2", ["remote"])[0].at
    connections = [{gone, remote}, {other, parse_address("192.168.0.3")}, {gone, neighbour}, {gone, other}]
    connections += [{gone, parse_address(text)} for text in ("192.168.0.1", "172.17.0.1", "198.51.100.1")]

    found = FarEnds().members(world.hosts["h1"].peer, Routing(), {gone, other}, connections)

    assert found == {peer_of(world, "h2"): {gone}, peer_of(world, "h3"): {other}}


def test_a_late_sweep_spares_only_the_addresses_that_this_host_leases() -> None:
    world = world_of(2, checked=False)
    own = allocate(world, "h1", ["own"])[0].at
    remote = allocate(world, "h2", ["remote"])[0].at

    assert not_leased(world.hosts["h1"].peer, {own, own + 1, remote}) == {own + 1, remote}


def test_a_lost_question_is_repeated_and_a_later_release_gets_its_own() -> None:
    world = world_of(2, checked=False)
    world.network.drop_next(SweepWanted)
    ask_h2(world, RELEASED)
    ask_h2(world, FURTHER)

    assert sweep_on_h2(world) == {RELEASED}
    assert sweep_on_h2(world) == {FURTHER}
    assert owed(world) == {}


def test_a_silent_host_is_asked_when_it_returns_also_after_a_restart_of_the_asker() -> None:
    world = world_of(2, checked=False)
    world.hosts["h2"].crash()
    ask_h2(world, RELEASED)
    restart(world, "h1")
    world.run_for(3 * TRIES * REPEAT_MS)
    assert owed(world) == {peer_of(world, "h2"): ["10.0.0.7"]}

    world.hosts["h2"].start()

    assert sweep_on_h2(world) == {RELEASED}
    assert owed(world) == {}


def test_a_host_of_the_release_before_is_not_asked_for_ever() -> None:
    world = with_old_host()

    answer(world, "h1", SweepElsewhere({peer_of(world, "h3"): [RELEASED]}))
    assert owed(world)
    world.run_for((TRIES + 2) * REPEAT_MS)

    assert owed(world) == {}


@pytest.mark.parametrize(
    ("destination", "gateway", "is_wired"),
    [
        ("10.32.0.7/32", None, True),
        ("10.32.1.0/24", "169.254.0.2", True),
        ("10.0.0.0/8", None, True),
        ("10.0.0.0/8", "192.168.0.1", False),
        ("0.0.0.0/0", None, False),
        ("172.17.0.0/16", None, False),
    ],
)
def test_only_a_route_for_the_ranges_shows_that_something_is_wired(
    destination: str, gateway: str | None, is_wired: bool
) -> None:
    route = Route(parse_cidr(destination), 2, parse_address(gateway) if gateway else None)

    assert leads_to_containers(route, [parse_cidr("10.32.0.0/12")]) == is_wired
