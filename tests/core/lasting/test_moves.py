"""The guest of a user or machine moves between hosts, and is never admitted on two of them (S47)."""

import pytest
from support.verbs import answer, cut_off, lose_disk, refusal, restart, submit, until
from support.worlds import world_of

from ringipam.api.cluster import Leave, RemovePeers
from ringipam.api.leases import Allocate, ClaimAddress, Release
from ringipam.api.moves import AnswerQuestion, ListCallers, PlaceGuest, TakeQuestions
from ringipam.core.wire.leases import LastingAnswer
from ringipam.errors import InUseError, NotFoundError, NotReadyError
from ringipam.model.lease import Lease
from sim.assembly import World
from sim.features.guests.moving import NoGuestOnTwoHosts

pytestmark = pytest.mark.feature("guests")


def machine_on(world: World, host: str) -> Lease:
    lease: Lease = answer(world, host, Allocate("machine:vm", None, 5_000)).lease
    world.run_for(500)
    return lease


class Cluster:
    """Four hosts with simulated daemons. h1 has issued the lease, and has connected its guest."""

    def __init__(self) -> None:
        self.world = world_of()
        self.kernels = NoGuestOnTwoHosts(self.world)
        self.world.watch(self.kernels)
        self.lease = machine_on(self.world, "h1")
        self.connect("h1")

    def connect(self, host: str) -> None:
        answer(self.world, host, PlaceGuest(self.lease, "caller"))
        self.kernels.link(host, self.lease)

    def disconnect(self) -> None:
        self.kernels.links.clear()

    def move(self, host: str) -> None:
        self.disconnect()
        self.connect(host)

    def refuses(self, host: str, kind: type[InUseError | NotReadyError | NotFoundError], words: str) -> None:
        refusal(self.world, host, PlaceGuest(self.lease, "caller"), kind, words)

    def remove(self, peer: str, on: str) -> None:
        self.world.run_for(15_000)
        answer(self.world, on, RemovePeers((peer,), 10_000, off=True))
        self.world.run_for(2_000)


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


def test_a_guest_moves_only_after_its_link_has_gone(cluster: Cluster) -> None:
    for old, new in ("h1", "h2"), ("h2", "h3"), ("h3", "h1"):
        cluster.refuses(new, InUseError, f"is connected on {old}: first call disconnect_guest there")
        cluster.move(new)


def test_a_silent_host_keeps_its_guest_until_it_is_removed(cluster: Cluster) -> None:
    cluster.move("h2")
    cluster.world.crash("h2")

    cluster.refuses("h3", NotReadyError, "h2 may have connected it and does not answer")
    cluster.remove("h2", on="h1")
    cluster.connect("h3")


def test_a_silent_third_host_holds_up_no_move(cluster: Cluster) -> None:
    cut_off(cluster.world, "h4", run_ms=10_000)

    cluster.move("h2")


def test_a_host_that_is_cut_off_connects_its_own_guest_again(cluster: Cluster) -> None:
    cluster.move("h2")
    cut_off(cluster.world, "h2")
    restart(cluster.world, "h2", run_ms=5_000)

    cluster.move("h2")


def test_a_move_outlasts_the_owner_of_the_address(cluster: Cluster) -> None:
    cluster.move("h2")
    cluster.world.crash("h1")
    cluster.remove("h1", on="h3")

    cluster.refuses("h3", InUseError, "is connected on h2")


def test_of_two_hosts_that_want_a_free_guest_only_one_gets_it(cluster: Cluster) -> None:
    cluster.world.crash("h1")
    cluster.remove("h1", on="h4")
    cluster.kernels.callers.update(h2="h2", h3="h3")

    requests = [
        submit(cluster.world, host, PlaceGuest(cluster.lease, host), may_fail=InUseError) for host in ("h2", "h3")
    ]
    until(cluster.world, lambda: not any(request.open for request in requests), 10_000)

    assert [request.answer for request in requests].count(None) == 1


def test_concurrent_calls_on_one_host_share_a_move(cluster: Cluster) -> None:
    cluster.disconnect()

    submit(cluster.world, "h2", PlaceGuest(cluster.lease, "first"))
    answer(cluster.world, "h2", PlaceGuest(cluster.lease, "second"))
    answer(cluster.world, "h2", PlaceGuest(cluster.lease, "third", ended=("first",)))

    assert answer(cluster.world, "h2", ListCallers(cluster.lease)).marks == ("second", "third")


def test_a_caller_that_has_yet_to_make_its_link_keeps_the_guest_over_a_restart(cluster: Cluster) -> None:
    cluster.disconnect()
    cluster.kernels.callers["caller"] = "h1"
    restart(cluster.world, "h1", run_ms=5_000)

    cluster.refuses("h2", InUseError, "is connected on h1")


def test_a_host_that_has_lost_its_data_keeps_the_guest_that_it_has_connected(cluster: Cluster) -> None:
    former = cluster.world.hosts["h1"].settings.peer
    lose_disk(cluster.world, "h1", run_ms=15_000)
    cluster.refuses("h1", NotReadyError, "does not answer")
    cluster.remove(former, on="h2")

    cluster.refuses("h3", InUseError, "is connected on h1")
    cluster.connect("h1")


def test_a_guest_moves_once_its_host_has_left(cluster: Cluster) -> None:
    cluster.move("h2")
    answer(cluster.world, "h2", Leave(10_000))
    cluster.world.run_for(2_000)

    cluster.refuses("h2", NotReadyError, "connect machine:vm on another host")
    cluster.connect("h3")


def test_a_released_lease_has_no_guest(cluster: Cluster) -> None:
    cluster.move("h2")
    answer(cluster.world, "h2", Release("machine:vm"))

    cluster.refuses("h2", NotFoundError, "was released")
    assert cluster.world.hosts["h2"].peer.register.moved == {}


def test_a_host_whose_move_waits_for_its_confirmation_keeps_the_guest(cluster: Cluster) -> None:
    world = cluster.world
    cluster.disconnect()
    cluster.kernels.callers["h2"] = "h2"
    waiting = submit(world, "h2", PlaceGuest(cluster.lease, "h2"))
    until(world, lambda: world.hosts["h3"].peer.register.moved, 1_000)
    for _ in range(4):  # the confirmations of the members
        world.drop_next(LastingAnswer)

    cluster.refuses("h3", InUseError, "is connected on h2")
    assert waiting.open


def test_a_move_that_was_not_confirmed_gives_its_host_no_guest(cluster: Cluster) -> None:
    world = cluster.world
    cluster.disconnect()
    submit(world, "h2", PlaceGuest(cluster.lease, "caller"))
    until(world, lambda: world.hosts["h2"].disk.durable.register[cluster.lease.at].lease.place, 1_000)
    cut_off(world, "h2")
    restart(world, "h2", run_ms=5_000)

    cluster.refuses("h2", NotReadyError, "h1")


def test_a_look_into_the_kernel_does_not_count_after_a_new_admission() -> None:
    world = world_of()
    lease = machine_on(world, "h1")
    wanted = submit(world, "h2", PlaceGuest(lease, "there"), may_fail=InUseError)
    world.run_for(100)
    (question,) = answer(world, "h1", TakeQuestions()).questions

    answer(world, "h1", PlaceGuest(lease, "here"))
    answer(world, "h1", AnswerQuestion(question, is_connected=False))
    until(world, lambda: not wanted.open, 5_000)

    assert isinstance(wanted.answer, InUseError)


def test_a_link_ends_if_its_holder_has_got_the_address_again_on_another_host(cluster: Cluster) -> None:
    world, old = cluster.world, cluster.lease
    cluster.move("h2")
    assert not world.hosts["h2"].peer.moves.has_ended(old)
    world.crash("h2")
    world.run_for(15_000)
    answer(world, "h1", Release("machine:vm"))
    answer(world, "h1", ClaimAddress("machine:vm", old.at, old.prefix_len, 5_000, class_="machine"))

    restart(world, "h2", run_ms=15_000)

    assert world.hosts["h2"].peer.moves.has_ended(old)
