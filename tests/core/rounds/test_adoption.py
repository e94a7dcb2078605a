"""What did not run on a removed host keeps its address, until it is claimed on another host or released (S45, S46)."""

from typing import Any

import pytest
from support.holders import allocate_all, in_doubt
from support.solo import ip
from support.verbs import answer, cut_off, lose_disk, refusal, restart, submit, until
from support.worlds import copies_of, leases_on, world_of

from ringipam.api.cluster import Apply, Leave, Rejoin, RemovePeers
from ringipam.api.host import NAMED_GATEWAY, LookAround
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, Leases, Release
from ringipam.core.rounds import pledges, rounds
from ringipam.core.unleased.address_reports import OWN
from ringipam.core.wire.gossip import CompareRegister
from ringipam.core.wire.leases import StoreLasting
from ringipam.core.wire.space import Grant
from ringipam.errors import InUseError, NoSpaceError, NotFoundError, RequestTimeoutError
from ringipam.model.address import parse_cidr
from ringipam.model.lease import AUXILIARY, CONTAINER, EXPOSED, RETURNED_BY, ROLE, SHARED_GATEWAY, STATIC, VIA, Lease
from ringipam.model.plan import Plan, Pool
from sim.assembly import World
from sim.world.releases import ARCHIVE, released

AT = "10.0.0.50"
BLOCK = parse_cidr("10.0.0.48/29")
NET = AllocateBlock("net", 29, BLOCK, 10_000)


def ring(hosts: int = 4) -> World:
    return world_of(hosts, 2, "10.0.0.0/26")


def claim(holder: str, address: str = AT, prefix_len: int = 26, **more: Any) -> ClaimAddress:
    return ClaimAddress(holder, ip(address), prefix_len, 5_000, **more)


def kill(world: World, host: str) -> None:
    world.run_for(2_000)
    world.orders.kill(world.hosts[host])


def remove(world: World, host: str, on: str = "h1") -> list[str]:
    """Let a host die, and remove it. Returns the holders of the adopted leases."""
    kill(world, host)
    done = answer(world, on, RemovePeers((host,), off=True, timeout_ms=20_000), 21_000)
    return [lease["id"] for lease in done["adopted"]]


def with_adopted_db() -> World:
    world = ring()
    answer(world, "h4", claim("db"))
    assert remove(world, "h4") == ["db"]
    return world


def of_db(world: World, host: str = "h3") -> list[Lease]:
    world.run_for(3_000)
    return list(answer(world, host, Leases("db", cluster=True)).leases)


# ── what is adopted ──────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize("has_replica", [True, False])
def test_a_claim_outlives_its_host_and_the_coordinator_until_it_is_released(has_replica: bool) -> None:
    world = ring()
    answer(world, "h4", claim("printer"))
    world.run_for(2_000)
    copies = copies_of(world, "h4")
    coordinator, other, third = sorted(("h1", "h2", "h3"), key=lambda name: (name in copies) != has_replica)
    assert remove(world, "h4", coordinator) == ["printer"]
    remove(world, coordinator, other)
    world.run_for(35_000)

    refusal(world, third, claim("db"), InUseError, "in use by printer")
    assert AT not in allocate_all(world, other)
    answer(world, third, Release("printer", ip(AT)))
    assert str(answer(world, other, Allocate("next", None, 5_000)).lease.address) == AT


def test_only_leases_whose_holders_can_be_elsewhere_are_adopted() -> None:
    world = world_of(3, 2, checked=False)
    auxiliary = {VIA: "docker", AUXILIARY: "1"}
    staying = (
        Allocate("acme/vm", None, 5_000, STATIC),
        AllocateBlock("net", 29, None, 5_000),
        claim("gateway:10.0.0.0/26", "10.0.0.51", labels={VIA: NAMED_GATEWAY, ROLE: SHARED_GATEWAY}),
        claim("nas", "10.0.0.52", class_=CONTAINER, labels=auxiliary),
    )
    ending = (
        Allocate("container", None, 5_000),
        claim("fixed", "10.0.0.53", class_=CONTAINER, labels={VIA: "cni"}),
        claim(EXPOSED, "10.0.0.54"),
        Allocate("gateway:10.0.0.0/24", None, 5_000, STATIC, {VIA: "cni"}),
        AllocateBlock("of-docker", 29, None, 5_000, {VIA: "docker"}),
        AllocateBlock("of-podman", 29, None, 5_000, {RETURNED_BY: "ringipam podman remove web"}),
    )
    for verb in (*staying, *ending):
        answer(world, "h3", verb)

    assert set(remove(world, "h3")) == {verb.id for verb in staying}
    assert not any(lease.via for lease in answer(world, "h1", Leases()).leases), "a runtime of h1 would release it"


def test_a_claim_that_no_replica_has_ends_with_its_host() -> None:
    world = ring()
    answer(world, "h4", claim("printer"))
    answer(world, "h4", Release("printer"))
    world.run_for(3_000)
    cut_off(world, "h4", run_ms=10_000)
    answer(world, "h4", claim("scanner"))

    assert remove(world, "h4") == []


def test_of_two_replicas_that_differ_the_later_lease_counts() -> None:
    world = ring(3)
    answer(world, "h3", claim("printer"))
    world.run_for(2_000)
    world.crash("h1")
    answer(world, "h3", Release("printer"))
    answer(world, "h3", claim("scanner"))
    kill(world, "h3")
    world.restart("h1")
    assert copies_of(world, "h3") == {"h1": {"printer"}, "h2": {"scanner"}}

    assert remove(world, "h3") == ["scanner"]


@pytest.mark.parametrize("is_released", [False, True])
def test_an_old_replica_does_not_replace_a_claim_that_has_become_a_device(is_released: bool) -> None:
    world = ring(3)
    answer(world, "h3", claim("printer"))
    world.run_for(2_000)
    world.crash("h1")
    answer(world, "h3", Apply(Plan(pool={"lan": Pool(str(BLOCK), managed=False)})))
    world.run_for(10_000)
    if is_released:
        answer(world, "h3", Release("printer"))
    kill(world, "h3")
    world.restart("h1")
    assert copies_of(world, "h3")["h1"] == {"printer"}

    assert remove(world, "h3") == []


def test_an_old_replica_does_not_replace_the_lease_of_a_user() -> None:
    world = ring(3)
    answer(world, "h3", claim("printer"))
    world.run_for(2_000)
    world.crash("h1")
    answer(world, "h3", Release("printer"))
    world.run_for(10_000)
    answer(world, "h3", claim("user:ann"))
    kill(world, "h3")
    world.restart("h1")

    assert remove(world, "h3") == []


def test_a_claim_that_its_host_has_restored_and_released_is_not_adopted() -> None:
    world = world_of(3, 2, checked=False)
    answer(world, "h3", claim("printer"))
    answer(world, "h3", claim("db", "10.0.0.51"))
    world.run_for(2_000)
    old = world.hosts["h3"].settings.peer
    lose_disk(world, "h3", run_ms=15_000)
    answer(world, "h3", Release("printer"))

    assert answer(world, "h1", RemovePeers((old,), off=True, timeout_ms=15_000))["adopted"] == []
    assert leases_on(world, "h3") == {"db"}


def test_the_members_have_the_adopted_leases_before_gossip_brings_them() -> None:
    """They delete their replicas, and the coordinator can be lost next."""
    world = with_adopted_db()
    world.run_for(100)

    assert all(ip(AT) in world.hosts[name].disk.durable.register for name in ("h2", "h3"))


# ── blocks ───────────────────────────────────────────────────────────────────────────────────────


def test_a_block_and_the_claims_in_it_become_leases_of_the_coordinator() -> None:
    world = ring()
    answer(world, "h4", NET)
    answer(world, "h4", claim("router", prefix_len=29))
    assert remove(world, "h4") == ["net", "router"]
    world.run_for(35_000)

    assert not [address for address in allocate_all(world, "h2", "h1") if ip(address) in BLOCK.range]
    refusal(world, "h1", claim("other", prefix_len=29), InUseError, "in use by router")
    assert str(answer(world, "h1", Allocate("router", BLOCK, 5_000)).lease.address) != AT
    answer(world, "h1", Release("net", BLOCK.start))
    assert "router" in leases_on(world, "h1")


def test_an_id_alone_means_no_adopted_block_until_its_holder_has_named_the_block() -> None:
    """Each host can have a block under the same id."""
    world = world_of(3, 2)
    answer(world, "h3", NET)
    remove(world, "h3")

    assert answer(world, "h1", AllocateBlock("net", 29, None, 5_000)).lease.block != BLOCK
    assert len(answer(world, "h1", Release("net")).leases) == 1
    refusal(world, "h1", Release("net"), NotFoundError, "was claimed on h3: name its address")
    assert not answer(world, "h1", NET).new
    assert answer(world, "h1", Release("net")).leases[0].block == BLOCK


def test_a_block_that_spans_several_rounds_is_adopted(monkeypatch: pytest.MonkeyPatch) -> None:
    world = ring()
    for address in "10.0.0.50", "10.0.0.52", "10.0.0.54":  # these get entries of their own in the ring
        answer(world, "h2", claim("guest", address))
        answer(world, "h2", Release("guest"))
        answer(world, "h4", claim("guest", address))
        answer(world, "h4", Release("guest"))
    answer(world, "h4", NET)
    answer(world, "h4", claim("router", "10.0.0.54", 29))
    answer(world, "h4", claim("printer", "10.0.0.60"))
    monkeypatch.setattr(rounds, "WINDOW_MAX", 1)
    for other in "h2", "h3":
        world.network.slow("h1", other, 300)  # so the members know of the removal for seconds before its last round

    assert remove(world, "h4") == ["net", "router", "printer"]
    assert len(world.hosts["h1"].disk.durable.rounds) > 3
    assert not in_doubt(world, "h1")


def test_claims_that_do_not_fit_into_one_promise_take_several_rounds(monkeypatch: pytest.MonkeyPatch) -> None:
    world = ring(5)
    holders = [f"printer-{number}" for number in range(5)]
    for number, holder in enumerate(holders):
        answer(world, "h5", claim(holder, f"10.0.0.{56 + number}"))
    world.run_for(2_000)
    coordinator = min({"h1", "h2", "h3", "h4"} - copies_of(world, "h5").keys())
    monkeypatch.setattr(pledges, "LEASES_MAX", 2)

    assert remove(world, "h5", coordinator) == holders
    assert len(world.hosts[coordinator].disk.durable.rounds) > 1


# ── the holder claims its address again ──────────────────────────────────────────────────────────


@pytest.mark.parametrize("host", ["h1", "h2"], ids=["the coordinator", "another host"])
def test_the_holder_claims_its_address_on_one_host_at_once(host: str) -> None:
    world = with_adopted_db()
    began_ms = world.loop.now

    answer(world, host, claim("db"))

    assert world.loop.now - began_ms < 1_000
    assert [(lease.host, lease.adopted_from) for lease in of_db(world)] == [(host, "")]
    refusal(world, "h3", claim("db"), InUseError)
    cut_off(world, host, run_ms=10_000)
    answer(world, host, claim("db"))
    answer(world, host, Release("db"))


def test_of_two_claims_at_once_one_succeeds() -> None:
    world = with_adopted_db()
    requests = [submit(world, host, claim("db"), may_fail=InUseError) for host in ("h2", "h3")]
    world.run_for(6_000)

    assert sum(isinstance(request.answer, Leased) for request in requests) == 1


@pytest.mark.long
@pytest.mark.parametrize("failure", ["refused", "cancelled", "crashed", "cut off", "grant lost"])
def test_a_claim_that_fails_leaves_the_adopted_lease(failure: str) -> None:
    world = with_adopted_db()
    if failure == "refused":  # only after the address has moved
        answer(world, "h3", LookAround((), (), {ip(AT): OWN}, {}))
        world.run_for(10_000)
        refusal(world, "h2", claim("db"), InUseError, "its own address")
    elif failure == "cut off":
        cut_off(world, "h2")
        refusal(world, "h2", claim("db"), RequestTimeoutError)
        world.network.mend_all()
    else:
        if failure == "grant lost":
            world.network.drop_next(Grant)
        request = submit(world, "h2", claim("db"))
        ring_of_owner = world.hosts["h1"].peer.ring
        until(world, lambda: ring_of_owner.at(ip(AT)).owner == world.hosts["h2"].settings.peer, 1_000)
        if failure == "crashed":
            restart(world, "h2")
        else:
            world.cancel(request)
    world.run_for(35_000)

    assert [lease.adopted_from for lease in of_db(world)] == ["h4"]
    assert AT not in allocate_all(world, "h2")


def test_a_host_that_has_not_heard_of_the_adopted_lease_does_not_get_its_address() -> None:
    world = ring()
    answer(world, "h4", claim("db"))
    for _ in range(40):
        world.network.drop_next(CompareRegister)
    for _ in range(3):  # two announce the lease, and one answers the claim
        world.network.drop_next(StoreLasting)
    remove(world, "h4")
    world.run_for(100)
    assert ip(AT) not in world.hosts["h2"].disk.durable.register

    refusal(world, "h2", claim("other"), InUseError, "in use by db")


def test_a_new_host_with_the_name_of_the_removed_host_does_not_mean_the_address_by_its_id_alone() -> None:
    world = world_of(3, 2, checked=False)
    answer(world, "h3", claim("db"))
    remove(world, "h3")
    world.hosts["h3"].wanted = True
    lose_disk(world, "h3", run_ms=15_000)

    assert str(answer(world, "h3", Allocate("db", parse_cidr("10.0.0.0/26"), 5_000)).lease.address) != AT
    answer(world, "h3", Release("db"))
    refusal(world, "h3", Release("db"), NotFoundError, "name its address")


def test_an_adopted_claim_keeps_no_host_from_leaving() -> None:
    world = with_adopted_db()
    answer(world, "h1", Release("first"))
    answer(world, "h1", Leave(15_000))

    answer(world, "h2", claim("db"))


# ── mistakes and other releases ──────────────────────────────────────────────────────────────────


def test_a_host_that_was_removed_by_mistake_takes_its_claim_back() -> None:
    world = world_of(3, 2, "10.0.0.0/26", checked=False)
    lease = answer(world, "h3", claim("db")).lease
    world.run_for(2_000)
    cut_off(world, "h3", run_ms=10_000)
    answer(world, "h1", RemovePeers(("h3",), off=True, timeout_ms=15_000))
    world.network.mend_all()
    world.run_for(20_000)

    answer(world, "h3", Rejoin())
    world.run_for(30_000)

    assert of_db(world, "h2") == [lease]
    assert world.hosts["h2"].peer.register.at(ip(AT)) is None
    assert in_doubt(world, "h1") == in_doubt(world, "h3") == []


@pytest.mark.long
def test_a_host_of_the_release_before_respects_an_adopted_claim() -> None:
    core = released(ARCHIVE)
    world = World(hosts=3, copies=2, address_range="10.0.0.0/26", released=core, start=False)
    world.hosts["h2"].core = core
    for host in world.hosts.values():
        host.start()
    answer(world, "h3", claim("db"))
    world.run_for(5_000)
    assert answer(world, "h1", RemovePeers(("h3",), 5_000, dry_run=True))["would_adopt"]
    assert remove(world, "h3") == ["db"]

    refusal(world, "h2", claim("other"), InUseError)
    refusal(world, "h2", AllocateBlock("net", 29, BLOCK, 5_000), NoSpaceError)
    answer(world, "h2", claim("db"))
