"""A host that changes to another ring joins the one that its operator has named, although a third one dials it."""

from dataclasses import replace

import pytest
from support.holders import in_doubt, leased
from support.two_rings import two_rings
from support.verbs import Errors, answer, refusal, restart
from support.worlds import leases_on

from ringipam.api.cluster import Connect, Leave, Prime, Rejoin, RemovePeers, Resolve
from ringipam.api.leases import Allocate, ClaimAddress, Leased, Release
from ringipam.api.request import Verb
from ringipam.errors import NoSpaceError, NotReadyError, RequestError
from ringipam.model.forming import parse_init
from sim.assembly import World

pytestmark = pytest.mark.long


def three_rings(*dialling: str) -> World:
    """Each host has a ring of its own, and some dial h1."""
    world = World(hosts=3, init="alone", address_range="10.0.0.0/27", copies=1, checked=False, dial=lambda _: [])
    for host in world.hosts:
        answer(world, host, Prime(5_000))
    for host in dialling:
        answer(world, host, Connect("h1:6783"))
    world.run_for(3_000)
    return world


def ring_of(world: World, host: str) -> str:
    return world.hosts[host].disk.durable.meta.get("cluster", "")


def rejoin_while_h2_is_cut_off(world: World) -> None:
    answer(world, "h1", Connect("h2:6783"))
    world.run_for(3_000)
    world.cut("h1", "h2")
    answer(world, "h1", Rejoin())
    world.run_for(30_000)


@pytest.mark.parametrize("repeated", [(), (Connect("h2:6783"),), (Rejoin(),)], ids=["", "connect", "rejoin"])
def test_a_moving_host_waits_for_the_ring_of_the_latest_connect(repeated: tuple[Verb, ...]) -> None:
    world = three_rings("h3")
    answer(world, "h1", Connect("h3:6783"))
    rejoin_while_h2_is_cut_off(world)
    for verb in repeated:
        answer(world, "h1", verb, may_fail=RequestError if isinstance(verb, Rejoin) else ())
        world.run_for(40_000)

    world.network.mend_all()
    world.run_for(30_000)

    assert ring_of(world, "h1") == ring_of(world, "h2")


@pytest.mark.parametrize("restarts", [False, True])
def test_a_later_connect_names_another_ring_if_that_one_is_gone(restarts: bool) -> None:
    world = three_rings()
    rejoin_while_h2_is_cut_off(world)

    world.crash("h3")
    answer(world, "h1", Connect("h3:6783"))
    if restarts:
        restart(world, "h1")
    world.restart("h3")
    world.run_for(60_000)

    assert ring_of(world, "h1") == ring_of(world, "h3")


def test_without_connect_a_host_does_not_guess_its_next_ring() -> None:
    world = three_rings("h2", "h3")
    before = ring_of(world, "h1")

    refusal(world, "h1", Rejoin(), RequestError, "h2 and h3 belong to different rings: run `ringipam connect HOST`")

    assert ring_of(world, "h1") == before


def test_a_host_stays_in_its_ring_while_the_named_host_does_not_answer() -> None:
    world = three_rings("h3")
    world.cut("h1", "h2")
    answer(world, "h1", Connect("h2:6783"))
    world.run_for(3_000)

    refusal(world, "h1", Rejoin(), RequestError, "no other ring has answered at h2:6783")


def move(world: World, host: str, to: str, may_fail: Errors = ()) -> object:
    """Follow docs/operations/two-rings.md, and return the answer of `rejoin`."""
    answer(world, host, Connect(f"{to}:6783"))
    world.run_for(3_000)
    found = answer(world, host, Rejoin(), may_fail=may_fail)
    world.run_for(20_000)
    return found


@pytest.mark.parametrize("host", ["h1", "h2"])
def test_the_same_steps_move_no_host_out_of_the_ring_that_stays(host: str) -> None:
    world = three_rings("h3")
    answer(world, "h3", Connect("h2:6783"))
    stays = ring_of(world, "h1")
    move(world, "h2", "h1")

    error = move(world, host, "h1", may_fail=RequestError)

    assert "is in the ring of h1:6783 already" in str(error)
    assert ring_of(world, "h1") == ring_of(world, "h2") == stays


def test_a_repeated_rejoin_moves_no_host_out_of_the_ring_that_stays() -> None:
    world = three_rings()
    answer(world, "h3", Connect("h2:6783"))
    move(world, "h2", "h1")

    refusal(world, "h2", Rejoin(), RequestError, "To move it again, run `ringipam connect HOST`")


def test_a_host_that_was_moved_by_mistake_comes_back_with_its_addresses() -> None:
    world = three_rings()
    move(world, "h2", "h1")
    old_peer = world.hosts["h2"].disk.durable.meta["peer"]
    held = {leased(answer(world, "h2", Allocate(holder, None, 5_000))).at for holder in ("web", "user:alice")}
    leased(answer(world, "h2", Allocate("ended", None, 5_000)))
    world.run_for(5_000)
    move(world, "h2", "h3")
    answer(world, "h2", Release("ended"))
    held.add(leased(answer(world, "h2", Allocate("db", None, 5_000))).at)

    move(world, "h2", "h1")
    answer(world, "h1", RemovePeers((old_peer,), 10_000, off=True))
    world.run_for(40_000)

    assert ring_of(world, "h2") == ring_of(world, "h1")
    answers = [answer(world, "h1", Allocate(f"c{number}", None, 5_000), may_fail=NoSpaceError) for number in range(30)]
    issued = {one.lease.at for one in answers if isinstance(one, Leased)}
    assert len(issued | held) == len(issued) + len(held) == 30


@pytest.mark.parametrize("reboots", [False, True])
def test_a_host_that_comes_a_second_time_keeps_the_conflicting_lease_of_a_user_again(reboots: bool) -> None:
    """After a reboot no replica brings it back. It leaves before all members have confirmed its data."""
    world, ann = two_rings()
    world.run_for(3_000)
    answer(world, "h1", Release("first-on-h1"))
    leased(answer(world, "h1", ClaimAddress("web", ann.at, 27, 10_000)))
    move(world, "h4", "h1")
    world.crash("h3")
    restart(world, "h4", run_ms=15_000)
    move(world, "h4", "h5")
    world.restart("h3")
    if reboots:
        world.crash("h4")
        world.hosts["h4"].settings = replace(world.hosts["h4"].settings, boot_id="rebooted")
        world.restart("h4")

    move(world, "h4", "h1")

    assert ann.id in leases_on(world, "h4")


@pytest.mark.parametrize(("knows_a_member", "restarts"), [(True, 0), (True, 3), (False, 0)])
def test_a_host_that_comes_back_gets_what_its_disk_had_lost_unnoticed_before_it_left(
    knows_a_member: bool, restarts: int
) -> None:
    world = three_rings()
    earlier = world.hosts["h2"].disk.read()
    move(world, "h1", "h2")
    if knows_a_member:
        earlier = world.hosts["h2"].disk.read()
    leased(answer(world, "h2", Allocate("web", None, 5_000)))
    world.run_for(8_000)
    world.crash("h2")
    world.went_back(world.hosts["h2"], earlier, "its disk was put back")
    world.cut("h1", "h2")
    world.restart("h2")
    for _ in range(restarts):
        world.run_for(5_000)
        restart(world, "h2")
    move(world, "h2", "h3")
    world.network.mend_all()

    move(world, "h2", "h1")

    assert "web" in leases_on(world, "h2")


@pytest.mark.parametrize("restarts", [False, True])
def test_a_host_that_comes_back_gets_no_ended_lease_although_a_member_was_silent_when_it_left(restarts: bool) -> None:
    world = three_rings()
    move(world, "h2", "h1")
    leased(answer(world, "h2", Allocate("web", None, 5_000)))
    world.run_for(8_000)
    world.cut("h1", "h2")
    if restarts:
        restart(world, "h2")
    world.run_for(30_000)
    move(world, "h2", "h3")
    world.network.mend_all()
    answer(world, "h2", Release("web"))

    move(world, "h2", "h1")

    assert "web" not in leases_on(world, "h2")


def test_a_released_user_stays_released_if_the_disk_of_her_custodian_is_put_back() -> None:
    world, ann = two_rings()
    world.run_for(3_000)
    answer(world, "h1", Release("first-on-h1"))
    leased(answer(world, "h1", ClaimAddress("web", ann.at, 27, 10_000)))
    answer(world, "h4", Connect("h1:6783"))
    world.run_for(3_000)
    answer(world, "h4", Rejoin())
    world.run_for(1_000)
    earlier = world.hosts["h4"].disk.read()
    world.run_for(20_000)
    answer(world, "h4", Release(ann.id))
    world.run_for(30_000)

    world.crash("h4")
    world.went_back(world.hosts["h4"], earlier, "its disk was put back")
    world.restart("h4")
    world.run_for(90_000)

    assert ann.id not in leases_on(world, "h4")


@pytest.mark.parametrize("first", ["h2", "h3"])
def test_a_restored_lease_that_had_ended_in_the_wrong_ring_is_in_conflict_with_the_next_holder(first: str) -> None:
    """The owner is the former peer of h2, which hears nothing."""
    world = three_rings()
    move(world, "h1", "h2")
    web = leased(answer(world, "h2", Allocate("web", None, 5_000)))
    world.run_for(8_000)
    world.crash("h2")
    world.lose_disk(world.hosts["h2"], parse_init("observer", ("h3:6783",)))
    world.cut("h1", "h2")
    world.restart("h2")
    answer(world, "h2", Connect("h3:6783"))
    world.run_for(20_000)
    world.network.mend_all()
    assert ring_of(world, "h2") == ring_of(world, "h3")
    leased(answer(world, "h3", ClaimAddress("other", web.at, 27, 10_000)))

    for host in sorted(("h2", "h3"), reverse=first == "h3"):
        move(world, host, "h1")

    refusal(world, "h2", Allocate("web", None, 5_000), NotReadyError)
    assert in_doubt(world, "h2") == [str(web.address)]
    refusal(world, "h3", Resolve(web.at, web.at + 1, take=True), NotReadyError, "first remove that")


def test_a_host_that_has_left_does_not_list_the_users_of_its_ring_as_its_own() -> None:
    world, user = two_rings()
    answer(world, "h5", Leave(timeout_ms=20_000))

    assert user.id not in str(answer(world, "h5", Rejoin(dry_run=True))["leases"])
