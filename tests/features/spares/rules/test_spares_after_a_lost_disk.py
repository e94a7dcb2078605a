"""A service keeps its spare address when its host loses its data."""

from dataclasses import replace
from typing import Any

import pytest
from msgspec import structs
from support.disks import start_with
from support.holders import in_doubt, lease_for
from support.late_replicas import lose
from support.verbs import answer, lose_disk, refusal, restart, submit
from support.worlds import SOON_MS, copies_of, leases_on, world_of

from ringipam.api.cluster import Apply, Rejoin, RemovePeers
from ringipam.api.host import LookAround, UnverifiedError
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Release
from ringipam.api.views import ShowConflicts, ShowStatus
from ringipam.core.durable import Stored
from ringipam.core.unleased.address_reports import OWN
from ringipam.core.wire.leases import CopyLeases
from ringipam.errors import InUseError, NotReadyError, RequestError
from ringipam.features.spares.requests import KeepSpares, UseSpare
from ringipam.features.spares.rules import RECOVERY_MS
from ringipam.model.forming import parse_init
from ringipam.model.lease import ACTIVE, SERVED_BY, STANDBY, STATE, Lease, spare_id
from ringipam.model.plan import Plan, Pool
from sim.assembly import World

pytestmark = pytest.mark.long


READY = {STATE: STANDBY}


def test_a_spare_address_in_use_is_configured_again_after_a_lost_disk() -> None:
    world = world_of(checked=False)
    pool = Pool("10.0.0.64/27", announce=("arp",), standby=1, test="10.0.0.1")
    answer(world, "h2", Apply(Plan(pool={"ready": pool})))
    _, second = (
        lease_for(
            world, "h2", Allocate(spare_id("ready", number), None, 5_000, "spare", {STATE: STANDBY}, pool="ready")
        )
        for number in (1, 2)
    )
    answer(world, "h2", UseSpare(second.at))

    world.run_for(SOON_MS)
    lose_disk(world, "h2", down_ms=3_000, run_ms=15_000)
    rounds: list[Any] = [answer(world, "h2", KeepSpares(frozenset({second.at}))) for _ in range(3)]

    assert second.at in [first for first, *_ in rounds[-1].places]


@pytest.mark.parametrize("disk", ["empty", "old"])
def test_a_marked_spare_address_comes_back_from_a_replica_that_answers_late(disk: str) -> None:
    world = world_of(copies=3, checked=False)
    former, earlier = world.hosts["h2"].settings.peer, world.hosts["h2"].disk.read()
    answer(
        world, "h2", Apply(Plan(pool={"ready": Pool("10.0.0.64/27", announce=("arp",), standby=1, test="10.0.0.1")}))
    )
    lease_for(world, "h2", Allocate("early", None, 5_000))
    world.run_for(SOON_MS)
    world.network.cut_between(["h1", "h4"], ["h2", "h3"])
    spare = lease_for(world, "h2", Allocate(spare_id("ready", 7), None, 5_000, "spare", {STATE: STANDBY}, pool="ready"))
    answer(world, "h2", UseSpare(spare.at))
    world.run_for(3_000)
    world.crash("h2")
    world.network.mend_all()
    world.network.cut_between(["h3"], ["h1", "h2", "h4"])
    lose(world, disk, earlier)
    answer(world, "h2", KeepSpares(frozenset()))
    assert leases_on(world, "h2") == {"early"}

    world.network.mend_all()
    world.run_for(20_000)
    kept: Any = answer(world, "h2", KeepSpares(frozenset()))

    assert [first for first, *_ in kept.places] == [spare.at]
    answer(world, "h1", RemovePeers((former,), 30_000, off=True))
    refusal(world, "h1", ClaimAddress("other", spare.at, 27, 5_000), InUseError)


def with_a_stale_replica(block: int, *, was_removed: bool = False) -> tuple[World, Lease, str, str, str]:
    """h2 has a spare address, or a marked block. The host with its replica goes down, and another one gets a copy.

    Also returns these two hosts, and the fourth one.
    """
    world = world_of(copies=1, checked=False)
    if was_removed:
        former = world.hosts["h2"].settings.peer
        world.crash("h2")
        lose(world, "empty", world.hosts["h2"].disk.read())
        answer(world, "h1", RemovePeers((former,), 15_000, off=True))
        world.run_for(35_000)
    pool = Pool("10.0.0.64/27", announce=("arp",), standby=1, block=block, test="10.0.0.1", release_after_s=1.0)
    answer(world, "h2", Apply(Plan(pool={"ready": pool})))
    if block:
        spare = lease_for(world, "h2", AllocateBlock(spare_id("ready", 1), block, None, 5_000, READY, pool="ready"))
        answer(world, "h2", UseSpare(spare.at))
    else:
        spare = lease_for(world, "h2", Allocate(spare_id("ready", 1), None, 5_000, "spare", READY, pool="ready"))
    restart(world, "h2", run_ms=3_000)
    world.run_for(3_000)  # until the replica has the mark
    [stale] = copies_of(world, "h2")
    world.crash(stale)
    world.run_for(20_000)
    [current] = copies_of(world, "h2").keys() - {stale}
    [fourth] = world.hosts.keys() - {"h2", stale, current}
    return world, spare, stale, current, fourth


def give_up(world: World, spare: Lease) -> None:
    answer(world, "h2", UseSpare(spare.at, False))
    answer(world, "h2", Apply(Plan(pool={"ready": Pool("10.0.0.64/27", announce=("arp",), release_after_s=1.0)})))
    answer(world, "h2", KeepSpares(frozenset(range(*spare.span)), used=frozenset()))
    for _ in range(6):
        answer(world, "h2", KeepSpares(frozenset(), used=frozenset()))
        world.run_for(2_000)


def test_the_advice_for_a_block_in_use_names_all_its_addresses() -> None:
    world, spare, *_ = with_a_stale_replica(30)

    refusal(world, "h2", Release(spare.id), RequestError, f"stop what uses addresses of {spare.block} on h2")


def test_a_mark_comes_back_although_an_older_replica_had_its_lease_without_it() -> None:
    world, spare, stale, current, _ = with_a_stale_replica(0)
    answer(world, "h2", UseSpare(spare.at))
    lease_for(world, "h2", Allocate("later", None, 5_000))
    world.run_for(3_000)
    for host in ("h2", current):
        world.crash(host)
    world.restart(stale)
    lose(world, "empty", world.hosts["h2"].disk.read())
    for _ in range(3):
        answer(world, "h2", KeepSpares(frozenset()))
    assert not leases_on(world, "h2")

    world.restart(current)
    world.run_for(20_000)

    assert leases_on(world, "h2") == {spare.id, "later"}


def test_a_marked_block_of_a_stale_replica_is_not_configured_over_a_container_elsewhere() -> None:
    """Once a peer of h2 was removed, another owner no longer proves that the block was released."""
    world, spare, stale, current, fourth = with_a_stale_replica(30, was_removed=True)
    give_up(world, spare)
    lease_for(world, current, ClaimAddress("brief", spare.at + 2, 27, 5_000))
    answer(world, current, Release("brief"))
    container = lease_for(world, fourth, ClaimAddress("container", spare.at + 2, 27, 5_000))
    world.run_for(3_000)
    for host in ("h2", current):
        world.crash(host)
    lose(world, "empty", world.hosts["h2"].disk.read())

    for host in (stale, current):  # in the other order, the newer replica proves the release
        world.restart(host)
        world.run_for(20_000)
    kept: Any = answer(world, "h2", KeepSpares(frozenset()))

    assert leases_on(world, "h2") == {spare.id}
    assert not kept.places
    assert str(container.address) in in_doubt(world, fourth)
    assert f"{spare.address} is not configured, as it is in doubt" in str(answer(world, "h2", ShowStatus()))
    refusal(world, "h2", AllocateBlock(spare.id, 30, None, 5_000, READY, pool="ready"), NotReadyError, "in doubt")


@pytest.mark.parametrize(
    "has_first", [False, True], ids=["nothing is configured", "a later lease has its first address"]
)
@pytest.mark.parametrize("length", [27, 32])
def test_a_stale_replica_that_answers_first_puts_no_spare_address_over_a_container_of_its_host(
    has_first: bool, length: int
) -> None:
    world, spare, stale, current, _ = with_a_stale_replica(30)
    give_up(world, spare)
    lease_for(world, "h2", ClaimAddress("container", spare.at + 2, length, 5_000))
    world.run_for(3_000)
    for host in ("h2", current):
        world.crash(host)
    world.restart(stale)
    lose(world, "empty", world.hosts["h2"].disk.read())
    assert leases_on(world, "h2") == {spare.id}

    before: Any = answer(world, "h2", KeepSpares(frozenset([spare.at] * has_first)))
    assert f"{spare.address} is not configured, as this host still asks {current}" in str(
        answer(world, "h2", ShowStatus())
    )
    world.restart(current)
    world.run_for(20_000)
    after: Any = answer(world, "h2", KeepSpares(frozenset()))

    assert before.places == after.places == []
    give_up(world, spare)
    assert leases_on(world, "h2") == {"container"}


def test_a_spare_address_that_was_given_up_in_the_last_second_does_not_come_back() -> None:
    """A container has it now, which no replica knows."""
    world = world_of(checked=False)
    pool = Pool("10.0.0.64/27", announce=("arp",), standby=1, test="10.0.0.1", release_after_s=1.0)
    answer(world, "h2", Apply(Plan(pool={"ready": pool})))
    first, surplus = (
        lease_for(
            world, "h2", Allocate(spare_id("ready", number), None, 5_000, "spare", {STATE: STANDBY}, pool="ready")
        )
        for number in (1, 2)
    )
    restart(world, "h2", run_ms=3_000)
    answer(world, "h2", KeepSpares(frozenset({first.at, surplus.at})))
    world.run_for(SOON_MS)
    for _ in range(world.copies):
        world.drop_next(CopyLeases)
    for configured in ({first.at, surplus.at}, {first.at}):
        answer(world, "h2", KeepSpares(frozenset(configured)))
    lease_for(world, "h2", ClaimAddress("container", surplus.at, 27, 5_000, class_="container"))
    world.crash("h2")

    world.run_for(SOON_MS)
    lose_disk(world, "h2", down_ms=3_000, run_ms=15_000)
    assert leases_on(world, "h2") == {first.id, surplus.id}
    kept: Any = answer(world, "h2", KeepSpares(frozenset({first.at})))

    assert [address for address, *_ in kept.places] == [first.at]


@pytest.mark.parametrize(("knows", "block"), [("a late replica", 0), ("the old disk", 0), ("the old disk", 30)])
def test_a_spare_address_stays_marked_as_used_whichever_copy_of_its_lease_knows_that(knows: str, block: int) -> None:
    world = world_of(copies=3, checked=False)
    host = world.hosts["h2"]
    pool = Pool("10.0.0.64/27", announce=("arp",), standby=1, block=block, test="10.0.0.1", release_after_s=1.0)
    answer(world, "h2", Apply(Plan(pool={"ready": pool})))
    first, used = (
        lease_for(world, "h2", AllocateBlock(holder, block, None, 5_000, {STATE: STANDBY}, pool="ready"))
        if block
        else lease_for(world, "h2", Allocate(holder, None, 5_000, "spare", {STATE: STANDBY}, pool="ready"))
        for holder in (spare_id("ready", 1), spare_id("ready", 2))
    )
    world.run_for(SOON_MS)
    former, earlier = host.settings.peer, host.disk.read()
    for number in range(10):
        lease_for(world, "h2", Allocate(f"c{number}", None, 5_000))
    world.run_for(3_000)
    if knows == "a late replica":
        world.network.cut_between(["h1", "h4"], ["h2", "h3"])
        assert answer(world, "h2", UseSpare(used.at)) is None
        world.run_for(3_000)
    world.crash("h2")
    world.network.mend_all()
    if knows == "a late replica":
        world.network.cut_between(["h3"], ["h1", "h2", "h4"])
        lose(world, "old", earlier)
    else:
        world.network.cut_between(["h2"], ["h1", "h3", "h4"])
        lose(world, "old", earlier)
        assert answer(world, "h2", UseSpare(used.at)) is None
    world.network.mend_all()
    world.run_for(20_000)
    answer(world, "h1", RemovePeers((former,), 30_000, off=True))

    configured = frozenset({first.at, used.at})
    for _ in range(5):
        kept: Any = answer(world, "h2", KeepSpares(configured, used=frozenset()))
        configured = frozenset(address for address, *_ in kept.places)
        world.run_for(2_000)

    refusal(world, "h1", ClaimAddress("other", used.at, 27, 5_000), InUseError)


def test_a_restored_address_that_was_on_its_interface_comes_back_after_a_flush_while_a_member_is_down() -> None:
    world = world_of(checked=False)
    answer(
        world, "h2", Apply(Plan(pool={"ready": Pool("10.0.0.64/27", announce=("arp",), standby=1, test="10.0.0.1")}))
    )
    used = lease_for(world, "h2", Allocate(spare_id("ready", 1), None, 5_000, "spare", READY, pool="ready"))
    answer(world, "h2", UseSpare(used.at))
    world.run_for(3_000)
    world.crash("h4")
    world.run_for(SOON_MS)
    lose_disk(world, "h2", down_ms=3_000, run_ms=15_000)
    answer(world, "h2", KeepSpares(frozenset({used.at})))

    flushed: Any = answer(world, "h2", KeepSpares(frozenset()))

    assert [first for first, *_ in flushed.places] == [used.at]


def test_a_conflict_shows_that_a_lease_from_a_stale_replica_has_an_address_that_a_service_has_bound_since() -> None:
    world = world_of(3, checked=False)
    web = lease_for(world, "h2", Allocate("web", None, 5_000))
    world.run_for(3_000)
    world.crash("h1")
    answer(world, "h2", Release("web"))
    world.run_for(35_000)
    assert lease_for(world, "h2", Allocate(spare_id("ready", 1), None, 5_000, "spare", {STATE: ACTIVE})).at == web.at
    world.run_for(3_000)
    for host in ("h2", "h3"):
        world.crash(host)
    world.restart("h1")
    lose(world, "empty", world.hosts["h2"].disk.read())

    world.restart("h3")
    world.run_for(20_000)

    assert in_doubt(world, "h2") == [str(web.address)]
    refusal(world, "h2", Allocate("web", None, 5_000), NotReadyError, "in doubt")
    answer(world, "h2", Release("web"))
    assert leases_on(world, "h2") == {spare_id("ready", 1)}


def test_a_later_lease_at_the_address_of_a_spare_that_only_a_stale_replica_has_is_no_conflict() -> None:
    world = world_of(4, copies=3, checked=False)
    lease_for(world, "h2", Allocate("stays", None, 5_000))
    pool = Pool("10.0.0.64/27", announce=("arp",), standby=1, test="10.0.0.1")
    answer(world, "h2", Apply(Plan(pool={"ready": pool})))
    spare = lease_for(world, "h2", Allocate(spare_id("ready", 1), None, 5_000, "spare", READY, pool="ready"))
    restart(world, "h2", run_ms=3_000)
    answer(world, "h2", KeepSpares(frozenset({spare.at}), used=frozenset({spare.at})))
    world.run_for(5_000)
    world.crash("h4")
    give_up(world, spare)
    world.run_for(150_000)
    lease_for(world, "h2", ClaimAddress("web", spare.at, 27, 5_000))
    world.run_for(5_000)
    for _ in range(2):
        world.crash("h2")
        lose(world, "empty", Stored())

    world.restart("h4")
    world.run_for(40_000)

    assert in_doubt(world, "h2") == []


def test_a_lease_of_an_old_disk_at_the_address_of_a_spare_of_a_stale_replica_is_a_conflict() -> None:
    world = world_of(4, copies=3, checked=False)
    lease_for(world, "h2", Allocate("early", None, 5_000))
    world.run_for(5_000)
    backup = world.hosts["h2"].disk.read()
    lease_for(world, "h2", Allocate("shows-the-rollback", None, 5_000))
    world.run_for(5_000)
    for host in ("h1", "h4"):
        world.crash(host)
    world.run_for(15_000)
    spare = lease_for(world, "h2", Allocate(spare_id("ready", 1), None, 5_000, "spare", {STATE: ACTIVE}))
    world.run_for(5_000)
    for host in ("h2", "h3"):
        world.crash(host)
    lose(world, "old", backup)
    lease_for(world, "h2", ClaimAddress("web", spare.at, 24, 15_000))

    for hosts in (("h1", "h4"), ("h3",)):
        for host in hosts:
            world.restart(host)
        world.run_for(30_000)

    assert in_doubt(world, "h2") == [str(spare.address)]


def test_a_spare_address_without_its_lease_stays_named_when_its_host_gets_the_next_one() -> None:
    world = world_of(checked=False)
    pool = Pool("10.0.0.0/27", announce=("arp",), standby=1, test="10.0.0.254")
    answer(world, "h1", Apply(Plan(pool={"ready": pool})))
    world.run_for(5_000)
    host, ask = world.hosts["h1"], Allocate(spare_id("ready", 1), None, 9_000, "spare", READY, pool="ready")
    former, earlier = host.settings.peer, host.disk.read()
    spare = lease_for(world, "h1", ask)
    answer(world, "h1", UseSpare(spare.at))
    world.run_for(5_000)
    world.crash("h1")
    world.network.cut_between(["h1"], ["h2", "h3", "h4"])
    world.went_back(host, earlier, "its disk was put back")
    world.restart("h1")
    assert lease_for(world, "h1", Allocate("c1", pool.subnet, 9_000)).at == spare.at
    world.network.mend_all()
    world.run_for(30_000)
    answer(world, "h1", RemovePeers((former,), 20_000, off=True))
    world.run_for(35_000)
    assert spare.id not in str(answer(world, "h1", KeepSpares(frozenset()))), "a release by that id would end both"

    lease_for(world, "h1", ask)

    (conflict,) = answer(world, "h1", ShowConflicts())["conflicts"]
    assert [one["lease"] for one in conflict["lost_leases"]] == [spare.lease]

    answer(world, "h1", Release("c1"))
    assert spare.at in [first for first, *_ in answer(world, "h1", KeepSpares(frozenset([spare.at]))).places]


def test_an_address_without_a_lease_stays_until_a_recovery_has_had_its_time() -> None:
    world = world_of(checked=False)
    spare = lease_for(world, "h2", Allocate(spare_id("ready", 1), None, 5_000, "spare", READY))
    world.crash("h2")
    world.network.cut_between(["h2"], ["h1", "h3", "h4"])
    world.lose_disk(world.hosts["h2"], parse_init("observer", world.hosts["h2"].settings.dial))
    world.restart("h2")

    refusal(world, "h2", KeepSpares(frozenset({spare.at})), NotReadyError)
    assert answer(world, "h2", KeepSpares(frozenset())).places == [], "a host without such addresses does not wait"
    world.run_for(RECOVERY_MS + 2_000)
    assert answer(world, "h2", KeepSpares(frozenset({spare.at}))).places == []


@pytest.mark.parametrize("loses_disk", [False, True])
def test_a_block_that_begins_with_the_address_of_its_network_stays_up(loses_disk: bool) -> None:
    world = world_of(address_range="fd00::/120", checked=False)
    pool = Pool("fd00::40/123", announce=("arp",), standby=1, block=126, test="fd00::1")
    answer(world, "h2", Apply(Plan(pool={"ready": pool})))
    block = lease_for(world, "h2", AllocateBlock(spare_id("ready", 1), 126, None, 5_000, READY, pool="ready"))
    assert block.at == pool.subnet.start
    world.run_for(SOON_MS)
    for host in "h2", "h4":
        world.crash(host)
    if loses_disk:
        lose(world, "empty", Stored())
    else:
        world.restart("h2")

    kept: Any = answer(world, "h2", KeepSpares(frozenset(range(block.at + 1, block.at + 4))))

    assert kept.places == [(block.at, 4, STANDBY, "ready")]


def test_a_block_that_is_partly_up_outlives_a_restart_of_its_service() -> None:
    world = world_of(checked=False)
    pool = Pool("10.0.0.64/27", announce=("arp",), standby=1, block=30, test="10.0.0.1", release_after_s=1.0)
    answer(world, "h2", Apply(Plan(pool={"ready": pool})))
    block = lease_for(world, "h2", AllocateBlock(spare_id("ready", 1), 30, None, 5_000, READY, pool="ready"))
    world.run_for(SOON_MS)
    for host in "h2", "h4":
        world.crash(host)
    lose(world, "empty", Stored())

    for used in [block.at], [], [], []:
        kept: Any = answer(world, "h2", KeepSpares(frozenset([block.at + 2]), used=frozenset(used)))
        world.run_for(2_000)

    assert kept.down == [block.span]
    assert kept.wanted

    world.restart("h4")
    world.run_for(20_000)
    seen = KeepSpares(frozenset([block.at + 2]), used=frozenset([block.at]))
    assert answer(world, "h2", seen).down, "containers may have the other addresses"
    assert "a former peer still owns it" in str(answer(world, "h2", ShowStatus()))
    answer(world, "h2", RemovePeers(world.hosts["h2"].peer.state.former.peers, 20_000, off=True))
    assert answer(world, "h2", seen).places == [(block.at, 4, ACTIVE, "ready")]


@pytest.mark.parametrize(
    ("verify", "standby", "state", "name"),
    [
        (False, 0, ACTIVE, "ready"),
        (False, 1, ACTIVE, "renamed"),
        *((verify, 1, state, "ready") for verify in (False, True) for state in (ACTIVE, STANDBY)),
    ],
)
def test_an_address_that_is_not_up_yet_after_a_reboot_does_not_count_as_unused(
    verify: bool, standby: int, state: str, name: str
) -> None:
    """The host waits for a member, or for its network."""
    world = world_of(checked=False)
    pool = Pool("10.0.0.64/27", announce=("arp",), standby=1, test="10.0.0.1", release_after_s=1.0)
    answer(world, "h2", Apply(Plan(pool={"ready": pool})))
    holders = {spare_id("ready", number) for number in (1, 2)}
    for holder in sorted(holders):
        lease_for(world, "h2", Allocate(holder, None, 5_000, "spare", {STATE: state}, pool="ready"))
    answer(world, "h2", Apply(Plan(pool={name: structs.replace(pool, standby=standby)})))
    for host in "h2", "h4":
        world.crash(host)
    world.hosts["h2"].settings = replace(world.hosts["h2"].settings, verify=verify)
    world.restart("h2")

    for _ in range(10):
        answer(world, "h2", KeepSpares(used=frozenset()))
        world.run_for(2_000)

    assert {one.id: one.state for one in world.hosts["h2"].peer.state.leases} == dict.fromkeys(holders, state)


def test_a_directory_that_turns_up_gets_the_active_address_of_the_peer_in_between() -> None:
    world = world_of(checked=False)
    lease_for(world, "h2", Allocate("web", None, 5_000))
    first = start_with(world, None, boot="next")
    world.run_for(20_000)
    spare = lease_for(world, "h2", Allocate(spare_id("ready", 1), None, 5_000, "spare", {STATE: ACTIVE}))

    start_with(world, first)
    submit(world, "h2", LookAround(needs={spare.at: OWN}, spare=frozenset([spare.at])))
    world.run_for(20_000)

    assert leases_on(world, "h2") == {"web", spare.id}


def with_spare(state: str) -> tuple[World, Lease]:
    world = world_of(checked=False)
    pool = Pool("10.0.0.64/27", announce=("arp",), standby=1, test="10.0.0.1")
    answer(world, "h2", Apply(Plan(pool={"ready": pool})))
    spare = lease_for(world, "h2", Allocate(spare_id("ready", 1), None, 5_000, "spare", {STATE: state}, pool="ready"))
    world.run_for(SOON_MS)
    return world, spare


@pytest.mark.parametrize("loses_data_again", [False, True])
def test_a_restored_address_of_a_service_outlives_an_orderly_reboot(loses_data_again: bool) -> None:
    world, spare = with_spare(ACTIVE)
    start_with(world, None)
    for used in [spare.at], []:
        world.run_for(20_000)
        answer(world, "h2", KeepSpares(frozenset([spare.at]), used=frozenset(used)))
    world.run_for(SOON_MS)

    if loses_data_again:
        start_with(world, None)
    else:
        restart(world, "h2")
    world.run_for(20_000)

    places = answer(world, "h2", KeepSpares(used=frozenset())).places
    assert places == ([] if loses_data_again else [(spare.at, 1, STANDBY, "ready")])


@pytest.mark.parametrize("state", [STANDBY, ACTIVE])
def test_an_address_that_is_down_is_not_marked_while_the_host_waits_for_verify(state: str) -> None:
    world, spare = with_spare(state)
    for host in "h2", "h4":
        world.crash(host)
    world.hosts["h2"].settings = replace(world.hosts["h2"].settings, verify=True)
    world.restart("h2")

    refusal(world, "h2", UseSpare(spare.at, on=True), UnverifiedError, "--on-restart verify")

    answer(world, "h2", KeepSpares(frozenset([spare.at]), used=frozenset()))
    assert answer(world, "h2", UseSpare(spare.at, on=True)) is None


def test_a_restored_address_of_a_service_outlives_a_power_cut_and_a_late_carrier() -> None:
    world, spare = with_spare(ACTIVE)
    start_with(world, None)
    world.run_for(20_000)
    answer(world, "h2", KeepSpares(frozenset([spare.at]), used=frozenset([spare.at])))
    restart(world, "h2")

    keep_while_down(world)

    assert answer(world, "h2", KeepSpares(used=frozenset())).places == [(spare.at, 1, ACTIVE, "ready")]


def keep_while_down(world: World) -> None:
    for _ in range(10):
        world.run_for(2_000)
        answer(world, "h2", KeepSpares(used=frozenset()))


def rebooted_with_an_old_disk(state: str) -> tuple[World, Lease]:
    world, spare = with_spare(state)
    host = world.hosts["h2"]
    earlier = host.disk.read()
    earlier.leases[spare.lease] = spare.changed({SERVED_BY: host.settings.peer})  # that is as old as the disk
    lease_for(world, "h2", Allocate("later", None, 5_000))
    world.run_for(SOON_MS)
    world.crash("h2")
    world.went_back(host, earlier, "a snapshot")
    host.settings = replace(host.settings, boot_id="next")
    world.restart("h2")
    return world, spare


@pytest.mark.parametrize("state", [STANDBY, ACTIVE])
def test_after_a_reboot_an_old_disk_keeps_only_active_addresses_and_an_operator_can_release_them(state: str) -> None:
    world, spare = rebooted_with_an_old_disk(state)

    keep_while_down(world)

    if state == ACTIVE:
        answer(world, "h2", LookAround(needs={spare.at: OWN}, spare=frozenset([spare.at])))
        refusal(world, "h2", Release(spare.id), RequestError, "is active")  # it is up
        answer(world, "h2", LookAround())
        assert [one.state for one in answer(world, "h2", Release(spare.id)).leases] == [ACTIVE]
    assert spare.id not in leases_on(world, "h2")


@pytest.mark.parametrize("state", [STANDBY, ACTIVE])
def test_a_rejoin_right_after_the_fence_keeps_only_active_addresses_too(state: str) -> None:
    world, spare = rebooted_with_an_old_disk(state)
    world.run_for(5_000)

    assert (spare.id in str(answer(world, "h2", Rejoin(dry_run=True)))) == (state == ACTIVE)
    answer(world, "h2", Rejoin())
    world.run_for(5_000)

    assert (spare.id in leases_on(world, "h2")) == (state == ACTIVE)
