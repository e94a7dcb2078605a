"""The former peers of hosts that have lost their disks can be named and removed."""

from support.verbs import lose_disk, submit

from ringipam.api.cluster import RemovePeers
from ringipam.api.leases import Allocate
from ringipam.errors import RequestTimeoutError
from sim.assembly import World


def test_former_selves_can_be_removed_though_both_hosts_lost_their_disks_at_once() -> None:
    """h1 heard of the former h2 only after it had met the new one, and considered it alive for ever. Seed 3000322 of an
    earlier simulator."""
    world = World(hosts=2, init="consensus=2", checked=False)
    submit(world, "h1", Allocate("web", None, 5_000))
    world.run_for(5_000)
    former = tuple(host.settings.peer for host in world.hosts.values())
    for name in ("h2", "h1"):
        host = world.hosts[name]
        lose_disk(world, name, host.settings.init, run_ms=1_000)
        assert host.has_ring
    world.run_for(20_000)

    removal = world.ask("h1", RemovePeers(former, 20_000, off=True))
    world.run_for(20_000)

    assert isinstance(removal.answer, dict), removal.answer


def test_the_error_of_a_removal_names_a_namesake_that_must_answer_by_its_whole_id() -> None:
    """The error was "h3 could not be removed: h3 is unreachable", as a host with a new identity is listed twice. Seed
    2500189 of an earlier simulator."""
    world = World(hosts=3, init="consensus=3")
    world.run_for(2_000)
    submit(world, "h1", Allocate("c", None, 5_000))
    world.run_for(8_000)
    h3 = world.hosts["h3"]
    former = h3.settings.peer
    lose_disk(world, "h3", h3.settings.init, run_ms=20_000)
    world.crash("h3")

    removal = world.ask("h1", RemovePeers((former,), 5_000, off=True))
    world.run_for(20_000)

    assert isinstance(removal.answer, RequestTimeoutError)
    assert f"{former} could not be removed" in removal.answer.message
    assert f"{h3.settings.peer} has been unreachable" in removal.answer.message
