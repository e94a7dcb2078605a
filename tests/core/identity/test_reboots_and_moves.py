"""After a reboot a host waits 20 s for its first member, and on another machine without a limit (S12, S13)."""

from dataclasses import replace

import pytest
from support.verbs import answer, cut_off, refusal, restart, submit, until
from support.worlds import world_of

from ringipam.api.cluster import RemovePeers
from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate
from ringipam.api.views import ShowStatus
from ringipam.core import keys
from ringipam.core.identity.history import REBOOT_MS, TRUST_MS, History
from ringipam.errors import FencedError, NotReadyError, RequestTimeoutError
from ringipam.model.address import parse_cidr
from sim.assembly import World

SLACK_MS = 1_500


def history(world: World, host: str) -> History:
    return world.hosts[host].peer.state.history


def boot(world: World, host: str, boot_id: str, *cards: str) -> None:
    world.hosts[host].settings = replace(world.hosts[host].settings, boot_id=boot_id, hardware=cards)
    restart(world, host)


def waited_ms(world: World, host: str) -> int:
    began_ms = world.loop.now
    until(world, lambda: not history(world, host).on_hold, 60_000)
    return world.loop.now - began_ms


def ring(hosts: int = 3) -> World:
    """h1 runs on a machine with the card `a`, and has a lease for `service`."""
    world = world_of(hosts, checked=False)
    boot(world, "h1", "first", "a")
    answer(world, "h1", Allocate("service", None, 30_000))
    world.run_for(3_000)
    return world


def alone(hosts: int = 3) -> World:
    world = ring(hosts)
    for name in world.hosts.keys() - {"h1"}:
        world.crash(name)
    return world


@pytest.mark.parametrize("cards", [("a",), ("a", "new"), ()])
def test_a_host_that_is_alone_goes_on_20_s_after_a_reboot_and_2_s_after_a_restart(cards: tuple[str, ...]) -> None:
    world = alone()
    boot(world, "h1", "second", *cards)
    assert REBOOT_MS <= waited_ms(world, "h1") < REBOOT_MS + SLACK_MS

    answer(world, "h1", Allocate("new", None, 5_000))
    restart(world, "h1")
    assert waited_ms(world, "h1") < TRUST_MS + SLACK_MS


def test_one_member_ends_the_wait_after_a_reboot() -> None:
    world = ring()
    world.crash("h3")
    boot(world, "h1", "second", "a")

    assert TRUST_MS <= waited_ms(world, "h1") < TRUST_MS + 3 * SLACK_MS  # a redial can take 2 s


def test_a_restart_during_the_wait_does_not_shorten_it() -> None:
    world = alone()
    boot(world, "h1", "second", "a")
    world.run_for(3_000)
    restart(world, "h1")

    assert waited_ms(world, "h1") >= REBOOT_MS


def test_a_request_that_has_spent_its_time_in_the_wait_does_not_blame_the_search_for_devices() -> None:
    world = alone()
    boot(world, "h1", "second", "a")
    world.run_for(REBOOT_MS - 3_000)
    answer(world, "h1", LookAround((parse_cidr("10.0.0.0/24"),), (), {}, {}))

    refusal(world, "h1", Allocate("new", None, 5_000), NotReadyError, "only just become ready")
    refusal(world, "h1", Allocate("new", None, 1_000), RequestTimeoutError, "still checks")


def test_the_first_start_after_an_upgrade_notices_a_reboot() -> None:
    world = alone()
    world.crash("h1")
    del world.hosts["h1"].disk.durable.meta[keys.MACHINE.name]
    boot(world, "h1", "second", "b")

    assert REBOOT_MS <= waited_ms(world, "h1") < REBOOT_MS + SLACK_MS


@pytest.mark.parametrize("verify", [False, True])
def test_a_ring_of_one_host_waits_no_longer_on_another_machine(verify: bool) -> None:
    world = ring(1)
    host = world.hosts["h1"]
    host.settings = replace(host.settings, verify=verify)
    restart(world, "h1")
    usual_ms = waited_ms(world, "h1")
    boot(world, "h1", "second", "b")

    assert waited_ms(world, "h1") <= usual_ms + SLACK_MS


def test_a_restored_snapshot_whose_network_is_late_issues_nothing() -> None:
    world = ring()
    snapshot = world.hosts["h1"].disk.read()
    answer(world, "h1", Allocate("forgotten", None, 5_000))
    world.run_for(3_000)
    world.crash("h1")
    world.went_back(world.hosts["h1"], snapshot, "its disk was put back")
    cut_off(world, "h1")
    boot(world, "h1", "second", "a")
    request = submit(world, "h1", Allocate("web", None, 30_000), may_fail=FencedError)
    world.run_for(10_000)
    world.network.mend_all()
    until(world, lambda: not request.open, 30_000)

    assert isinstance(request.answer, FencedError)


def test_a_moved_disk_waits_for_one_member_also_over_reboots() -> None:
    world = alone()
    boot(world, "h1", "second", "b")
    world.run_for(40_000)
    boot(world, "h1", "third", "b")
    world.run_for(40_000)

    for holder in "service", "new":
        refusal(world, "h1", Allocate(holder, None, 1_000), NotReadyError, "other network cards")
    world.restart("h2")
    assert waited_ms(world, "h1") < 10_000


@pytest.mark.parametrize("moved", [("h1",), ("h1", "h2", "h3")])
def test_moved_disks_need_no_operator(moved: tuple[str, ...]) -> None:
    world = ring()
    for name in moved:
        boot(world, name, "first", "a")
    world.run_for(5_000)
    for name in moved:
        boot(world, name, "second", "b")

    assert sum(waited_ms(world, name) for name in moved) < REBOOT_MS


def test_a_moved_disk_whose_members_are_gone_goes_on_as_its_status_says() -> None:
    world = alone()
    boot(world, "h1", "second", "b")
    world.run_for(30_000)
    assert "name them all in `ringipam remove-peer" in answer(world, "h1", ShowStatus())["reason"]

    answer(world, "h1", RemovePeers(("h2", "h3"), off=True, timeout_ms=20_000))
    answer(world, "h1", Allocate("new", None, 5_000))


def cloned(world: World, *, calls_original: bool = False) -> None:
    """Make a clone of h1, without starting it. The original goes on issuing."""
    clone = world.copy_host(world.hosts["h1"], "clone")
    clone.settings = replace(clone.settings, hardware=("b",))
    if not calls_original:
        world.cut("clone", "h1")
    answer(world, "h1", Allocate("later", None, 5_000))
    world.run_for(3_000)


@pytest.mark.parametrize("calls_original", [False, True])
def test_a_clone_issues_nothing_and_its_original_goes_on(calls_original: bool) -> None:
    world = ring()
    cloned(world, calls_original=calls_original)
    world.hosts["clone"].start()
    world.run_for(30_000)

    assert history(world, "clone").on_hold
    refusal(world, "clone", Allocate("service", None, 1_000), (NotReadyError, FencedError))
    answer(world, "h1", Allocate("next", None, 1_000))


@pytest.mark.long
@pytest.mark.parametrize("hosts", [2, 3])
def test_a_clone_does_not_go_on_when_its_idle_original_is_cut_off(hosts: int) -> None:
    world = ring(hosts)
    clone = world.copy_host(world.hosts["h1"], "clone")
    clone.settings = replace(clone.settings, hardware=("b",))
    world.cut("clone", "h1")
    clone.start()
    world.run_for(20_000)

    cut_off(world, "h1")
    world.run_for(40_000)

    refusal(world, "clone", Allocate("new", None, 1_000), FencedError, "it is a clone")
    world.network.mend_all()
    world.run_for(30_000)
    answer(world, "h1", Allocate("next", None, 1_000))


def test_a_clone_does_not_stop_an_original_that_was_off_for_a_while() -> None:
    world = ring()
    cloned(world)
    world.crash("h1")
    world.hosts["clone"].start()
    world.run_for(30_000)
    assert history(world, "clone").fenced

    world.restart("h1")
    world.run_for(20_000)
    answer(world, "h1", Allocate("next", None, 1_000))
