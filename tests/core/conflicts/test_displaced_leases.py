"""An old disk issues an address again. `conflicts` names the first holder until it has stopped using it."""

import pytest
from msgspec.structs import replace
from support.holders import allocate_all, in_doubt, leased
from support.peers import B
from support.solo import claim, keeping_copies, request
from support.two_rings import give_up, two_rings
from support.verbs import answer, refusal, restart
from support.worlds import world_of

from ringipam.api.cluster import AddRange, Rejoin, RemovePeers, Resolve
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leases, Reconcile, Release
from ringipam.api.request import Verb
from ringipam.api.views import ShowConflicts
from ringipam.core.wire.claims import Claim
from ringipam.core.wire.leases import Registration, StoreLasting
from ringipam.core.wire.space import Denied, Dispute
from ringipam.errors import RequestError
from ringipam.model.address import parse_cidr
from ringipam.model.attachment import ASKED_FOR, BOOT, INTERFACE
from ringipam.model.forming import parse_init
from ringipam.model.lease import ANONYMOUS, VIA, Lease
from sim.assembly import World

pytestmark = pytest.mark.long


def allocate(world: World, holder: str, interface: str = "eth0") -> Lease:
    return leased(answer(world, "h1", Allocate(holder, None, 5_000, labels={INTERFACE: interface})))


def advice(world: World) -> str:
    return " ".join(conflict["advice"] for conflict in answer(world, "h1", ShowConflicts())["conflicts"])


def issued_again(first: Verb, *later: str, labels: dict[str, str] | None = None) -> tuple[World, Lease]:
    """h1 forgets the lease that `first` gets, and serves `later` while it is cut off."""
    world = world_of(hosts=3, checked=False)
    assert any(allocate(world, ANONYMOUS).at % 8 == 7 for _ in range(8)), "a block can begin at the next address"
    world.run_for(4_000)
    earlier = world.hosts["h1"].disk.read()
    forgotten = leased(answer(world, "h1", first))
    world.run_for(4_000)
    world.crash("h1")
    world.went_back(world.hosts["h1"], earlier, "its disk was put back")
    world.network.cut_between(["h1"], ["h2", "h3"])
    world.restart("h1")
    world.run_for(4_000)
    for holder in later:
        assert leased(answer(world, "h1", Allocate(holder, None, 5_000, labels=labels or {}))).at in forgotten.span
    world.network.mend_all()
    world.run_for(30_000)
    return world, forgotten


def test_a_container_stays_named_if_it_only_gets_a_further_address() -> None:
    world, forgotten = issued_again(Allocate("web", None, 5_000, labels={INTERFACE: "eth0"}), "db")

    allocate(world, "web", "eth1")
    assert advice(world).startswith("web had ")
    leased(answer(world, "h1", ClaimAddress("web", forgotten.at + 200, 24, 5_000, labels={INTERFACE: "eth0"})))
    assert advice(world).startswith("web had ")


def test_a_container_is_no_longer_named_once_it_was_restarted() -> None:
    world, _ = issued_again(Allocate("web", None, 5_000, labels={INTERFACE: "eth0"}), "db")
    assert advice(world).startswith("web had ")

    allocate(world, "web")

    assert "web" not in advice(world)


def test_a_block_is_named_as_a_whole_and_no_part_of_it_is_resolved_before_it_has_its_lease_back() -> None:
    world, block = issued_again(AllocateBlock("net", 29, None, 5_000), "one", "two")
    assert advice(world).startswith(f"net had {block.block} ")

    answer(world, "h1", Release("one"))
    refusal(world, "h1", Resolve(block.at, block.at + 1, take=True), RequestError)
    world.run_for(40_000)
    assert f"net had {block.block} " in advice(world)

    answer(world, "h1", Release("two"))
    assert answer(world, "h1", Leases("net")).leases == (block,)


@pytest.mark.parametrize("take", [False, True])
def test_no_conflict_is_resolved_before_one_of_the_two_holders_is_released(take: bool) -> None:
    world, forgotten = issued_again(Allocate("web", None, 5_000), "db")

    refusal(world, "h1", Resolve(*forgotten.span, take=take), RequestError, "web may still use")

    world.run_for(60_000)
    [conflict] = answer(world, "h1", ShowConflicts())["conflicts"]
    assert [one["lease"] for one in conflict["lost_leases"]] == [forgotten.lease]
    assert f"`ringipam release web {forgotten.address}`" in conflict["advice"]


@pytest.mark.parametrize(("stopped", "running"), [("web", "db"), ("db", "web")])
def test_the_holder_that_is_not_released_keeps_the_address(stopped: str, running: str) -> None:
    world, forgotten = issued_again(Allocate("web", None, 5_000), "db")

    assert [one.id for one in answer(world, "h1", Release(stopped, forgotten.at)).leases] == [stopped]
    answer(world, "h1", Resolve(*forgotten.span, take=True))

    assert in_doubt(world, "h1") == []
    assert allocate(world, running).at == forgotten.at
    assert allocate(world, stopped).at != forgotten.at


@pytest.mark.parametrize(("labels", "step"), [({VIA: "docker"}, "release nothing by hand"), ({}, "` once")])
def test_a_release_ends_one_of_two_containers_whose_ids_are_their_address(labels: dict[str, str], step: str) -> None:
    world, forgotten = issued_again(Allocate(ANONYMOUS, None, 5_000, labels=labels), ANONYMOUS, labels=labels)
    assert step in advice(world)
    refusal(world, "h1", Resolve(*forgotten.span, take=True), RequestError)

    answer(world, "h1", Release(forgotten.id))

    assert answer(world, "h1", Leases(forgotten.id)).leases == (forgotten,)


def test_the_advice_for_several_holders_gives_one_step_at_a_time() -> None:
    """Whether a holder may be released by hand depends on its runtime."""
    world = put_back_twice()

    assert advice(world).startswith("web had ")
    assert "Run `ringipam conflicts` again for what to do about db" in advice(world)
    answer(world, "h1", Release("web"))
    assert advice(world).startswith("db had ")


def test_a_holder_that_got_the_same_address_again_need_not_be_released() -> None:
    world, forgotten = issued_again(Allocate("web", None, 5_000), "web")

    answer(world, "h1", Resolve(*forgotten.span, take=True))

    assert in_doubt(world, "h1") == []
    assert allocate(world, "web").at == forgotten.at


def issued_again_before_a_late_replica(first: str, second: str) -> tuple[World, Lease]:
    """Only h2 knows the lease of `first`, and is still down."""
    world = world_of(hosts=3, checked=False)
    allocate(world, "early")
    world.run_for(4_000)
    earlier = world.hosts["h1"].disk.read()
    restart(world, "h1", run_ms=8_000)
    world.crash("h3")
    forgotten = allocate(world, first)
    world.run_for(4_000)
    world.crash("h1")
    world.crash("h2")
    world.went_back(world.hosts["h1"], earlier, "its disk was put back")
    world.restart("h1")
    world.run_for(4_000)
    assert allocate(world, second).at == forgotten.at
    world.restart("h3")
    world.run_for(25_000)
    return world, forgotten


@pytest.mark.parametrize(
    ("first", "second", "shown"), [("web", "db", "web"), (ANONYMOUS, ANONYMOUS, "another container")]
)
def test_a_late_replica_shows_the_first_container_also_if_ids_are_addresses(
    first: str, second: str, shown: str
) -> None:
    world, forgotten = issued_again_before_a_late_replica(first, second)

    world.restart("h2")
    world.run_for(60_000)

    assert advice(world).startswith(f"{shown} had {forgotten.address} ")


def test_a_host_with_new_leases_does_not_take_itself_for_a_former_peer_after_a_late_replica() -> None:
    world = world_of(hosts=4, checked=False)
    host = world.hosts["h1"]
    allocate(world, "early")
    world.run_for(4_000)
    for name in ("h3", "h4"):
        world.crash(name)
    world.run_for(8_000)
    allocate(world, "web")
    world.run_for(4_000)
    for name in ("h1", "h2"):
        world.crash(name)
    world.lose_disk(host, parse_init("observer", host.settings.dial))
    for name in ("h3", "h4", "h1"):
        world.restart(name)
    world.run_for(20_000)
    own = allocate(world, "cache")
    world.restart("h2")
    world.run_for(60_000)
    assert host.peer is not None

    host.peer.disputes.possession.add_conflict(*own.span, (host.settings.peer, world.hosts["h3"].settings.peer), "")

    assert in_doubt(world, "h1") == [str(own.address)]
    assert "has run again" not in advice(world)


def test_a_resolution_does_not_count_for_a_holder_that_becomes_known_after_it() -> None:
    world, forgotten = issued_again_before_a_late_replica("web", "db")
    peer = world.hosts["h1"].peer
    assert peer is not None
    peer.disputes.possession.add_conflict(*forgotten.span, (world.hosts["h2"].settings.peer,), "", "h2 has reported it")
    answer(world, "h1", Resolve(*forgotten.span))

    world.restart("h2")
    world.run_for(60_000)

    assert in_doubt(world, "h1") == [str(forgotten.address)]
    assert advice(world).startswith("web had ")


def put_back_twice() -> World:
    """Only h2 knows the first container, and only h3 the second."""
    world = world_of(hosts=4, checked=False)
    world.crash("h4")
    allocate(world, "early")
    world.run_for(20_000)
    earlier = [world.hosts["h1"].disk.read() for _ in range(2)]
    world.crash("h3")
    address = allocate(world, "web").at
    for holder, witness, following in ("db", "h2", "h3"), ("cache", "h3", "h4"):
        world.run_for(20_000)
        world.crash("h1")
        world.crash(witness)
        world.went_back(world.hosts["h1"], earlier.pop(), "its disk was put back")
        world.restart("h1")
        world.restart(following)
        world.run_for(4_000)
        assert allocate(world, holder).at == address

    for name in "h2", "h3":
        world.restart(name)
        world.run_for(40_000)
    return world


def test_every_container_is_named_if_one_snapshot_is_put_back_twice() -> None:
    world = put_back_twice()

    assert [holder for holder in ("web", "db") if holder not in advice(world)] == []


def removed_by_mistake(world: World) -> None:
    world.network.cut_between(["h1"], ["h2", "h3"])
    world.run_for(20_000)
    peers = world.hosts["h1"].settings.peer, world.hosts["h1"].disk.durable.meta["former"]
    answer(world, "h2", RemovePeers(peers, 20_000, off=True))
    world.network.mend_all()
    world.run_for(20_000)


def test_a_container_stays_named_when_its_host_rejoins() -> None:
    world, forgotten = issued_again(Allocate("web", None, 5_000), "db")
    removed_by_mistake(world)

    answer(world, "h1", Rejoin())
    world.run_for(30_000)
    assert advice(world).startswith("web had ")

    answer(world, "h1", Release("db"))
    answer(world, "h1", Resolve(*forgotten.span, take=True))
    world.run_for(60_000)
    assert leased(answer(world, "h1", Allocate("web", None, 5_000))).at == forgotten.at
    assert str(forgotten.address) not in allocate_all(world, "h1", "h2")


def test_a_rejoin_that_drops_the_leases_also_drops_a_container_without_one() -> None:
    world, _ = issued_again(Allocate("web", None, 5_000), "db")
    removed_by_mistake(world)

    assert "web" in [one["id"] for one in answer(world, "h1", Rejoin(drop_leases=True, dry_run=True))["leases"]]
    answer(world, "h1", Rejoin(drop_leases=True))
    world.run_for(30_000)

    assert in_doubt(world, "h1") == []


@pytest.mark.parametrize("started", ["another", "web"])
def test_a_disk_that_is_put_back_names_a_container_unless_that_was_restarted_since(started: str) -> None:
    world, _ = issued_again(Allocate("web", None, 5_000), "db")
    peer, earlier = world.hosts["h1"].settings.peer, world.hosts["h1"].disk.read()
    leased(answer(world, "h1", Allocate(started, None, 5_000)))
    world.run_for(4_000)
    world.crash("h1")

    world.went_back(world.hosts["h1"], earlier, "its disk was put back")
    world.restart("h1")
    world.run_for(30_000)

    assert world.hosts["h1"].settings.peer != peer
    assert advice(world).startswith("web had ") == (started != "web")


@pytest.mark.parametrize("subnet", ["10.0.0.0/27", "10.1.0.0/24"], ids=["in its ranges", "outside"])
def test_a_container_stays_named_when_its_host_changes_to_another_ring(subnet: str) -> None:
    world, _ = two_rings()
    answer(world, "h5", AddRange(parse_cidr("10.1.0.0/24"), 9_000))
    world.run_for(4_000)
    earlier = world.hosts["h5"].disk.read()
    forgotten = leased(answer(world, "h5", Allocate("web", parse_cidr(subnet), 5_000)))
    world.run_for(4_000)
    world.crash("h5")
    world.went_back(world.hosts["h5"], earlier, "its disk was put back")
    world.network.cut_between(["h5"], ["h4", "h6"])
    world.restart("h5")
    assert leased(answer(world, "h5", Allocate("db", parse_cidr(subnet), 5_000))).at == forgotten.at
    world.network.mend_all()
    world.run_for(30_000)

    give_up(world)
    assert "web had " in str(answer(world, "h5", ShowConflicts()))

    answer(world, "h5", Release("db"))
    answer(world, "h5", Resolve(*forgotten.span, take=True))
    world.run_for(30_000)
    assert answer(world, "h5", Leases("web")).leases == (forgotten,)
    assert in_doubt(world, "h5") == []
    assert world.hosts["h5"].disk.durable.tokens == world.hosts["h1"].disk.durable.tokens


def test_a_conflict_shows_that_an_old_disk_has_given_a_user_the_address_of_a_container() -> None:
    world = world_of(hosts=3, checked=False)
    world.crash("h3")
    earlier = world.hosts["h1"].disk.read()
    restart(world, "h1", run_ms=8_000)
    web = leased(answer(world, "h1", Allocate("web", None, 5_000)))
    world.run_for(4_000)
    world.crash("h1")
    world.crash("h2")
    world.went_back(world.hosts["h1"], earlier, "its disk was put back")
    world.restart("h1")
    world.restart("h3")
    world.run_for(10_000)
    assert leased(answer(world, "h1", Allocate("user:bob", None, 20_000))).at == web.at

    world.restart("h2")
    world.run_for(60_000)

    assert in_doubt(world, "h1") == [str(web.address)]


def kept_after_take_and_reconcile(world: World, lease: Lease) -> list[int]:
    """The addresses that its holder has on h1 after the conflict is resolved, and `reconcile` lists no container."""
    answer(world, "h1", Resolve(lease.at, lease.at + 1, take=True))
    world.run_for(120_000)
    answer(world, "h1", Reconcile(frozenset(), 60_000))
    return [one.at for one in answer(world, "h1", Leases(lease.id)).leases]


def claimed_again_after_an_old_replica(labels: dict[str, str], class_: str) -> tuple[World, Lease]:
    """h1 has restored the first lease of db, with these labels. Its second one, of the same address, is a rival."""
    world = world_of(hosts=3, checked=False)
    host, first = world.hosts["h1"], leased(answer(world, "h1", Allocate("db", None, 5_000, labels=labels)))
    world.run_for(5_000)
    world.crash("h3")
    answer(world, "h1", Release("db"))
    leased(answer(world, "h1", ClaimAddress("db", first.at, 24, 5_000, class_=class_)))
    world.run_for(5_000)
    for name in ("h1", "h2"):
        world.crash(name)
    world.lose_disk(host, parse_init("observer", host.settings.dial))
    for name in ("h3", "h1", "h2"):
        world.restart(name)
        world.run_for(15_000)
    return world, first


def test_a_resolution_leaves_the_reaper_no_lease_of_cni_whose_holder_has_got_the_address_again_without_cni() -> None:
    world, first = claimed_again_after_an_old_replica({VIA: "cni", BOOT: "earlier"}, "container")

    answer(world, "h1", Resolve(first.at, first.at + 1, take=True))

    assert [ASKED_FOR in lease.labels for lease in answer(world, "h1", Leases("db")).leases] == [True]


def test_a_resolution_keeps_a_claim_whose_holder_has_an_earlier_lease_from_an_old_replica() -> None:
    world, first = claimed_again_after_an_old_replica({}, "static")

    assert kept_after_take_and_reconcile(world, first) == [first.at]


def test_a_resolution_keeps_a_claim_whose_holder_has_got_the_address_again_from_an_old_disk() -> None:
    world = world_of(hosts=3, checked=False)
    host, earlier = world.hosts["h1"], world.hosts["h1"].disk.read()
    first = leased(answer(world, "h1", Allocate("db", None, 5_000)))
    leased(answer(world, "h1", ClaimAddress("db", first.at, 24, 5_000)))
    world.run_for(5_000)
    for name in world.hosts:
        world.crash(name)
    world.went_back(host, earlier, "its disk was put back")
    world.restart("h1")
    assert leased(answer(world, "h1", Allocate("db", None, 5_000))).at == first.at
    for name in ("h2", "h3"):
        world.restart(name)
    world.run_for(30_000)

    assert kept_after_take_and_reconcile(world, first) == [first.at]


def test_s34_a_claim_by_the_other_party_does_not_end_the_conflict_over_a_displaced_user() -> None:
    """B has given ann's address to bob, and has released bob since. Ann may still use the address."""
    solo = keeping_copies()
    of_ann = leased(solo.answer(claim("user:ann", "10.0.0.5", 28)))
    solo.link(B)
    solo.receive(B, Dispute(1, (of_ann.span,), ""))
    of_bob = replace(of_ann, id="user:bob", lease="b" * 16)
    issued = Registration(of_bob.at, Claim(0, 9, B, B), 1, of_bob, held=True)
    for change in issued, issued._replace(number=2, held=False):
        solo.receive(B, StoreLasting(number=0, segments=(), changes=(change,)))

    answers = solo.receive(B, request(1, solo, exact="10.0.0.5"))

    assert [type(body) for body in answers] == [Denied]
    assert "user:ann" in str(solo.answer(ShowConflicts()))
