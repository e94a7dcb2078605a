"""With `--on-restart verify`, a host issues nothing until all other members have said what they remember of it."""

from collections.abc import Iterable
from copy import deepcopy
from dataclasses import replace

import pytest
from support.holders import allocate_all
from support.lost_memory import restarted_with_verify
from support.peers import B
from support.solo import granted, request
from support.verbs import answer, refusal, submit
from support.worlds import world_of

from ringipam.api.cluster import RemovePeers
from ringipam.api.leases import Allocate, Leased
from ringipam.api.views import ShowStatus
from ringipam.core.identity.history import TRUST_MS
from ringipam.core.wire.links import Recall
from ringipam.errors import FencedError
from sim.assembly import World


def ring(hosts: int = 5, *, verify: bool = True) -> World:
    """A ring whose hosts run with `--on-restart verify`."""
    world = world_of(hosts, address_range="10.0.0.0/26", checked=False)
    for host in world.hosts.values():
        host.settings = replace(host.settings, verify=verify)
    return world


def start_before_others_are_reached(world: World, *together: str) -> set[str]:
    """Start these hosts, on which containers wait for addresses. They reach the others a little later.

    Returns the addresses that the containers get.
    """
    others = [host for host in world.hosts if host not in together]
    for host in together:
        for other in others:
            world.cut(host, other)
        world.restart(host)
    waiting = [world.ask(host, Allocate(f"new-on-{host}", None, 30_000)) for host in together]
    world.run_for(1_500)
    world.network.mend_all()
    world.run_for(30_000)
    return {str(one.answer.lease.address) for one in waiting if isinstance(one.answer, Leased)}


def restored(world: World, *hosts: str, off: Iterable[str] = ()) -> dict[str, str]:
    """Restore hosts from snapshots, after which h3 has used all free addresses. Some hosts were off meanwhile.

    Returns the addresses on h3.
    """
    snapshots = {host: world.hosts[host].disk.read() for host in hosts}
    for host in off:
        world.crash(host)
    running = allocate_all(world, "h3")
    world.run_for(2_000)
    for host, snapshot in snapshots.items():
        world.crash(host)
        world.went_back(world.hosts[host], snapshot, "restored from a snapshot")
    return running


def test_two_hosts_that_were_restored_from_snapshots_do_not_confirm_each_other() -> None:
    world = ring()
    running = restored(world, "h1", "h2")

    new = start_before_others_are_reached(world, "h1", "h2")

    assert not new & running.keys()


def test_a_host_that_was_off_since_before_does_not_confirm_a_restored_one() -> None:
    world = ring()
    running = restored(world, "h1", off=["h2"])

    new = start_before_others_are_reached(world, "h1", "h2")

    assert not new & running.keys()


def test_status_names_the_members_that_have_not_said_what_they_remember() -> None:
    world = ring(3)
    for host in ("h1", "h3"):
        world.crash(host)
    world.restart("h1")
    world.run_for(20_000)

    status = answer(world, "h1", ShowStatus())

    assert isinstance(status, dict)
    assert "h3" in str(status["reason"])
    assert "h2" not in str(status["reason"])


def test_after_a_power_cut_a_host_that_does_not_return_can_be_removed() -> None:
    """The others confirm each other without it."""
    world = ring(4)
    gone = world.hosts["h4"].settings.peer
    for host in world.hosts:
        world.crash(host)
    for host in ("h1", "h2", "h3"):
        world.restart(host)
    world.run_for(20_000)

    removed = answer(world, "h1", RemovePeers((gone,), 20_000, off=True))

    assert isinstance(removed, dict), removed
    assert all(isinstance(answer(world, host, Allocate("new", None, 5_000)), Leased) for host in ("h1", "h2", "h3"))


@pytest.mark.parametrize("verify", [False, True])
def test_a_removed_host_that_is_switched_on_issues_nothing_before_it_hears_of_its_removal(verify: bool) -> None:
    world = ring(2, verify=verify)
    world.crash("h2")
    world.run_for(12_000)
    answer(world, "h1", RemovePeers((world.hosts["h2"].settings.peer,), 20_000, off=True))
    world.run_for(5_000)
    world.restart("h2")

    refusal(world, "h2", Allocate("new", None, 5_000), FencedError)


def test_without_verify_a_host_that_reaches_nobody_waits_for_two_seconds_at_most() -> None:
    world = ring(3, verify=False)
    for host in world.hosts:
        world.crash(host)
    world.restart("h1")

    new = world.ask("h1", Allocate("new", None, 5_000))
    world.run_for(TRUST_MS + 500)

    assert isinstance(new.answer, Leased)


def test_a_machine_that_was_put_back_while_it_was_running_is_treated_like_one_that_was_restarted() -> None:
    """No process starts, but all connections are lost."""
    solo, known = restarted_with_verify()
    solo.link(B)
    solo.receive(B, Recall(known))
    earlier = deepcopy(solo)
    granted(solo.receive(B, request(2, solo, exact="10.0.0.1")))

    earlier.unlink(B)
    waiting = earlier.ask(Allocate("new", None, 60_000))

    assert waiting not in earlier.answers, "another host has 10.0.0.1 by now"


def test_a_copy_of_a_running_host_is_not_confirmed() -> None:
    """The data directory was copied to another machine. Both reach the other hosts, which know both processes."""
    world = ring(4)
    world.copy_host(world.hosts["h2"], "copy").start()

    asked = [world.ask(host, Allocate(f"new-on-{host}", None, 20_000)) for host in ("h2", "copy")]
    world.run_for(25_000)

    found = [str(one.answer.lease.address) for one in asked if isinstance(one.answer, Leased)]
    assert len(found) == len(set(found))


def test_status_blames_neither_an_election_nor_a_full_range_for_the_wait() -> None:
    world = ring()
    for host in world.hosts:
        world.crash(host)
    world.restart("h1")
    world.run_for(20_000)
    submit(world, "h1", Allocate("web", None, 30_000))
    world.run_for(1_000)

    status = answer(world, "h1", ShowStatus())

    assert [one["waiting_for"] for one in status["pending"]] == ["this host to be ready"]
    assert "an eighth" not in str(status["warnings"])
