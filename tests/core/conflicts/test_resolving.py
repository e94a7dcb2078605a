"""A conflict ends only when the host that reported it agrees, or is gone."""

import dataclasses

import pytest
from msgspec.structs import replace
from support.conflicts import conflict, remove
from support.holders import allocate_all, in_doubt, leased
from support.lost_disks import OTHERS, user_forgotten
from support.solo import ip
from support.verbs import answer, answer_or_refusal, cut_off, lose_disk, refusal, restart
from support.worlds import SOON_MS, allocate, world_of

from ringipam.api.cluster import Rejoin, RemovePeers, Resolve
from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, LeaseList, Leases, Release
from ringipam.api.request import Verb
from ringipam.api.views import ShowConflicts, Why
from ringipam.core.unleased.address_reports import OWN
from ringipam.core.wire.space import Dispute
from ringipam.errors import InUseError, NotFoundError, RequestError, RequestTimeoutError
from ringipam.model.address import Cidr, address_text, parse_cidr
from ringipam.model.forming import parse_init
from ringipam.model.lease import CONTAINER
from sim.assembly import World

pytestmark = pytest.mark.long


def test_an_address_in_conflict_is_not_issued_before_the_other_host_was_heard() -> None:
    """Follows docs/operations/conflicts.md: the container on h1 gets another address, the one on h2 keeps it."""
    world, address = conflict()
    answer(world, "h1", Release("moves"))
    answer(world, "h2", Resolve(address, address + 1, take=True))

    answer(world, "h1", Resolve(address, address + 1))
    world.run_for(35_000)
    issued = allocate_all(world, *OTHERS)

    assert address_text(address) not in issued, "h2 has it, and h1 has not heard h2 since"


def test_a_claim_of_an_address_in_conflict_says_why_it_has_waited_in_vain() -> None:
    world, address = conflict()
    answer(world, "h1", Release("moves"))

    refusal(world, "h1", ClaimAddress("next", address, 27, 3_000), RequestTimeoutError, "ringipam conflicts")


def test_why_names_a_host_that_has_an_address_in_conflict_as_its_own() -> None:
    world, address = conflict()
    answer(world, "h1", Release("moves"))
    world.network.mend_all()
    answer(world, "h2", Release("stays"))
    answer(world, "h2", LookAround(needs={address: OWN}))
    world.run_for(20_000)

    found = answer(world, "h1", Why(address, 3_000))

    assert found["used_by"] == f"h2, as {OWN} (it is in doubt: see `ringipam conflicts`)"


def test_an_address_in_conflict_is_free_once_the_other_host_was_removed() -> None:
    world, address = conflict()
    answer(world, "h1", Release("moves"))
    world.crash("h2")
    answer(world, "h1", RemovePeers((world.hosts["h2"].settings.peer,), 10_000, off=True))

    answer(world, "h1", Resolve(address, address + 1))
    world.run_for(35_000)
    issued = allocate_all(world, *OTHERS)

    assert address_text(address) in issued


def test_a_conflict_between_two_holders_ends_only_when_one_of_them_has_another_address() -> None:
    """The disk of h2 was put back, and a container got the address of a user before h2 reached another host."""
    world, users = user_forgotten()
    [container] = allocate(world, "h2", ["container"])
    world.network.mend_all()
    world.run_for(20_000)
    assert in_doubt(world, "h2") == [str(container.address)] == [str(users.lease.address)]

    refusal(world, "h2", Resolve(container.at, container.at + 1), RequestError, "both have")
    world.run_for(15_000)

    assert in_doubt(world, "h2") == [str(container.address)], "both still have it"


def put_back_beside(users: str, again: Verb) -> World:
    """The disk of h2 was put back, and it made another lease over the address that `users` has, 10.0.0.70."""
    world = world_of(checked=False)
    host = world.hosts["h2"]
    earlier = host.disk.read()
    assert isinstance(answer(world, "h3", ClaimAddress(users, ip("10.0.0.70"), 24, 5_000)), Leased)
    world.run_for(SOON_MS)
    world.crash("h2")
    world.went_back(host, earlier, "its disk was put back")
    for other in OTHERS:
        world.cut("h2", other)
    world.restart("h2")
    world.run_for(5_000)
    assert isinstance(answer(world, "h2", again), Leased)
    world.network.mend_all()
    return world


def test_a_conflict_can_end_in_favour_of_the_container() -> None:
    """As docs/operations/conflicts.md says: release one of the two, then resolve it."""
    address = ip("10.0.0.70")
    world = put_back_beside("user:eve", ClaimAddress("c", address, 24, 5_000))
    world.run_for(40_000)
    assert in_doubt(world, "h2") == ["10.0.0.70"]

    assert isinstance(answer(world, "h2", Release("user:eve", address=address)), LeaseList)
    answer(world, "h2", Resolve(address, address + 1, take=True))
    answer(world, "h3", Resolve(address, address + 1))
    world.run_for(60_000)

    assert in_doubt(world, "h2") == in_doubt(world, "h3") == []
    assert "c" in str(answer(world, "h2", Leases("c")))


def test_a_host_that_has_just_returned_takes_nothing_over_before_it_knows_the_users() -> None:
    """Otherwise the lease of a user would look older than the takeover, and end."""
    block = parse_cidr("10.0.0.64/28")
    world = put_back_beside("user:eve", AllocateBlock("network", 28, block, 5_000))
    takes = Resolve(*block.range, take=True)
    for _ in range(600):
        if isinstance(taken := answer_or_refusal(world, "h2", takes), dict) or "both have" in str(taken):
            break
        world.run_for(50)
    refusal(world, "h3", Resolve(ip("10.0.0.70"), ip("10.0.0.70") + 1), NotFoundError, "nothing is in doubt")
    world.run_for(60_000)

    assert "10.0.0.70" in str(answer(world, "h1", Leases("user:eve")))


@pytest.mark.parametrize("kind", ["container", "group", "block"])
def test_what_begins_to_use_an_address_waits_until_former_holders_had_time_to_object(kind: str) -> None:
    """h2 was removed although it runs, and nobody has heard it. It still has the address."""
    world = world_of(address_range="10.0.0.0/27", checked=False)
    [lease] = allocate(world, "h2", ["stays"])
    cut_off(world, "h2", run_ms=12_000)
    answer(world, "h1", RemovePeers((world.hosts["h2"].settings.peer,), 10_000, off=True))
    claim = ClaimAddress("c1", lease.at, 27, 5_000, is_new=True)
    verbs: dict[str, Verb] = {
        "container": claim,
        "group": replace(claim, id="group:web", is_new=False),
        "block": AllocateBlock("net", 30, parse_cidr(f"{lease.address}/30"), 5_000),
    }

    refused = refusal(world, "h1", verbs[kind], RequestTimeoutError)
    runs_already = answer(world, "h1", replace(claim, id="found", is_new=False))
    issued = allocate_all(world, "h1") if kind == "container" else {}

    assert "may not have stopped yet" in str(refused)
    assert isinstance(runs_already, Leased)
    answer(world, "h1", Release("found"))
    if issued:
        refusal(world, "h1", Allocate("next", None, 1_000), RequestTimeoutError, "until addresses have rested")
    for holder in issued.values():
        answer(world, "h1", Release(holder))
    world.run_for(65_000)
    assert isinstance(answer(world, "h1", verbs[kind]), Leased)


@pytest.mark.parametrize("restarts", [False, True], ids=["", "after a restart"])
def test_an_address_that_was_taken_over_rests_although_its_container_ends_at_once(restarts: bool) -> None:
    """The range is full, so the next container gets every address whose rest can be cut short."""
    world, address = conflict()
    world.network.mend_all()
    world.run_for(12_000)
    answer(world, "h1", Resolve(address, address + 1, take=True))
    allocate_all(world, "h1")
    if restarts:
        restart(world, "h1")

    answer(world, "h1", Release("moves"))

    refused = refusal(world, "h1", Allocate("next", None, 5_000), RequestTimeoutError)
    assert not isinstance(refused, Leased), "h2 has the address, and could not say so yet"


def missed_grant(holder: str) -> tuple[World, Cidr]:
    """A forced removal has missed a grant to h3, in which `holder` has the first address. h3 was cut off just now."""
    world, granted = world_of(address_range="10.0.0.0/27", checked=False), parse_cidr("10.0.0.8/30")
    world.network.cut_between(["h2", "h3"], ["h1", "h4"])
    world.run_for(12_000)
    for address in range(*granted.range):
        leased(answer(world, "h3", ClaimAddress(holder if address == granted.start else "ends", address, 27, 5_000)))
    answer(world, "h3", Release("ends"))
    world.crash("h2")
    removal = RemovePeers((world.hosts["h2"].settings.peer,), 10_000, off=True, force=True)
    answer(world, "h1", removal)
    world.network.mend_all()
    world.run_for(15_000)
    world.network.cut_between(["h3"], ["h1", "h4"])
    return world, granted


@pytest.mark.parametrize("issuer", ["h1", "h4"], ids=["by their owner", "by a host that got them and is down"])
def test_a_takeover_issues_no_addresses_that_were_issued_meanwhile(issuer: str) -> None:
    world, granted = missed_grant("stays")

    answer(world, "h3", Resolve(*granted.range, take=True))
    answer(world, "h3", Resolve(*granted.range, take=True))  # an operator who sees it still in doubt
    world.run_for(35_000)
    issued = allocate_all(world, issuer)
    if issuer == "h4":
        world.crash("h4")
        world.network.mend_all()
        world.run_for(65_000)

    assert not allocate_all(world, "h3").keys() & issued.keys()
    assert leased(answer(world, "h3", Allocate("stays", None, 5_000))).at == granted.start


def test_taking_one_address_again_does_not_keep_the_others_in_conflict() -> None:
    world, granted = missed_grant("stays")
    world.network.mend_all()

    answer(world, "h3", Resolve(*granted.range, take=True))
    answer(world, "h3", Resolve(granted.start + 1, granted.start + 2, take=True))
    world.run_for(30_000)

    assert in_doubt(world, "h3") == []


def test_a_takeover_does_not_bring_back_a_user_whose_address_another_has_got_meanwhile() -> None:
    world, granted = missed_grant("user:ann")

    answer(world, "h3", Resolve(*granted.range, take=True))
    world.run_for(15_000)
    answer(world, "h1", Release("user:ann"))
    lease = leased(answer(world, "h1", ClaimAddress("user:bob", granted.start, 27, 5_000)))
    world.network.mend_all()
    world.run_for(30_000)

    assert answer(world, "h3", Leases("user:bob")) == LeaseList((lease,))


def reported_by_a_removed_host() -> tuple[World, int]:
    """h2 was removed by mistake, has reported the address of its container, and is cut off before it has rejoined."""
    world = world_of(address_range="10.0.0.0/27", checked=False)
    [lease] = allocate(world, "h2", ["stays"])
    cut_off(world, "h2", run_ms=12_000)
    remove(world, "h2")
    world.network.mend_all()
    world.run_for(12_000)
    assert in_doubt(world, "h1") == [str(lease.address)]
    cut_off(world, "h2", run_ms=12_000)
    return world, lease.at


def is_issued_after_resolve(world: World, address: int, *hosts: str, take: bool = False) -> bool:
    answer(world, "h1", Resolve(address, address + 1, take=take))
    world.run_for(65_000)
    return address_text(address) in allocate_all(world, *hosts)


def test_a_host_that_takes_an_address_without_a_lease_waits_for_a_removed_host_that_has_reported_it() -> None:
    world, address = reported_by_a_removed_host()

    assert not is_issued_after_resolve(world, address, "h1", take=True)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_removal_does_not_end_the_wait_for_a_host_that_has_reported_a_lease_since(restarts: bool) -> None:
    world, address = reported_by_a_removed_host()
    if restarts:
        restart(world, "h1", run_ms=5_000)

    assert "h2 was removed while it was running" in str(answer(world, "h1", ShowConflicts()))
    assert not is_issued_after_resolve(world, address, *OTHERS)
    assert f"remove-peer {world.hosts['h2'].settings.peer} --off` again" in str(answer(world, "h1", ShowConflicts()))


def test_the_wait_for_a_removed_host_ends_when_it_is_switched_off_and_removed_again() -> None:
    world, address = reported_by_a_removed_host()
    world.crash("h2")

    remove(world, "h2")

    assert is_issued_after_resolve(world, address, *OTHERS)


def test_the_removal_of_a_former_peer_does_not_end_the_wait_for_its_host() -> None:
    """The report came from the former peer, and the new one is cut off before it can repeat it."""
    world, address = reported_by_a_removed_host()
    former = world.hosts["h2"].settings.peer
    world.network.mend_all()
    world.run_for(5_000)
    answer(world, "h2", Rejoin())
    cut_off(world, "h2", run_ms=12_000)
    answer(world, "h1", RemovePeers((former,), 10_000, off=True, force=True))

    assert not is_issued_after_resolve(world, address, *OTHERS)


def test_a_conflict_waits_for_every_host_that_has_reported_the_address() -> None:
    """Two hosts were removed by mistake, one after the other, and each has a container with the address."""
    world = world_of(5, address_range="10.0.0.0/27", checked=False)
    hosts = list(world.hosts)
    address = allocate(world, "h2", ["on-h2"])[0].at
    for host, heir in (("h2", "h3"), ("h3", "")):
        world.network.cut_between([host], [other for other in hosts if other != host])
        world.run_for(12_000)
        remove(world, host)
        world.run_for(35_000)
        if heir:
            answer(world, heir, ClaimAddress("on-h3", address, 27, 10_000, class_=CONTAINER))
    for host in ("h2", "h3"):
        for other in ("h1", "h4", "h5"):
            world.mend(host, other)
        world.run_for(15_000)
    world.network.cut_between(["h3"], ["h1", "h4", "h5"])
    answer(world, "h2", Release("on-h2"))
    answer(world, "h2", Rejoin())
    world.run_for(12_000)

    assert not is_issued_after_resolve(world, address, "h1", "h4")


def test_a_lease_in_conflict_is_restored_after_its_host_has_lost_its_disk() -> None:
    world, address = conflict()
    world.network.mend_all()
    world.run_for(12_000)
    lose_disk(world, "h2", run_ms=15_000)
    answer(world, "h1", Release("moves"))

    assert "stays" in str(answer(world, "h2", Leases()))
    assert not is_issued_after_resolve(world, address, *OTHERS)


def test_a_replacement_with_the_same_name_does_not_speak_for_a_removed_host_that_is_running() -> None:
    world, address = reported_by_a_removed_host()
    spare = world.add_host("spare", "observer", ["h1"])
    spare.settings = dataclasses.replace(spare.settings, peer="h2.00000000beef")
    world.cut("h2", "spare")
    spare.start()
    world.run_for(15_000)

    assert not is_issued_after_resolve(world, address, *OTHERS), "the first h2 has reported it, and was not heard since"


def test_the_removal_of_an_earlier_peer_does_not_end_the_wait_for_a_removed_host_that_is_running() -> None:
    world = world_of(address_range="10.0.0.0/27", checked=False)
    earlier = world.hosts["h2"].settings.peer
    lose_disk(world, "h2", run_ms=15_000)
    [lease] = allocate(world, "h2", ["stays"])
    cut_off(world, "h2", run_ms=12_000)
    both = (earlier, world.hosts["h2"].settings.peer)
    answer(world, "h1", RemovePeers(both[1:], 10_000, off=True, force=True))
    world.network.mend_all()
    world.run_for(12_000)
    assert in_doubt(world, "h1") == [str(lease.address)]
    cut_off(world, "h2", run_ms=12_000)
    answer(world, "h1", RemovePeers((earlier,), 10_000, off=True))

    assert not is_issued_after_resolve(world, lease.at, *OTHERS)


def test_an_owner_goes_on_to_report_a_lease_whose_address_was_taken() -> None:
    """--take was run on the wrong host. `resolve` without --take is meant to be safe."""
    world, address = conflict()
    world.network.mend_all()
    world.run_for(12_000)
    answer(world, "h2", Resolve(address, address + 1, take=True))
    world.run_for(5_000)
    answer(world, "h2", Release("stays"))
    world.run_for(5_000)
    for host in ("h1", "h2"):
        answer(world, host, Resolve(address, address + 1), may_fail=NotFoundError)
        world.run_for(30_000)
    world.run_for(65_000)

    assert address_text(address) not in allocate_all(world, "h2", "h3", "h4"), "h1 has a lease of it"


def test_a_new_peer_without_the_leases_does_not_speak_for_the_one_that_reported_them() -> None:
    """h2 loses its data directory, and the host with the copy of its leases is restarted in the same minute."""
    world = world_of(copies=1, address_range="10.0.0.0/27", checked=False)
    [lease] = allocate(world, "h2", ["stays"])
    cut_off(world, "h2", run_ms=12_000)
    remove(world, "h2")
    world.run_for(35_000)
    leased(answer(world, "h1", ClaimAddress("moves", lease.at, 27, 10_000)))
    world.network.mend_all()
    world.run_for(12_000)
    answer(world, "h2", Rejoin())
    world.run_for(15_000)
    peer = world.hosts["h2"].settings.peer
    [holder] = [name for name, host in world.hosts.items() if peer in host.disk.durable.replicas]
    for name in ("h2", holder):
        world.crash(name)
    world.lose_disk(world.hosts["h2"], parse_init("observer", ()))
    world.restart("h2")
    world.run_for(20_000)
    world.restart(holder)
    world.run_for(30_000)
    answer(world, "h1", Release("moves"))

    assert not is_issued_after_resolve(world, lease.at, *OTHERS), "the old peer of h2 was not removed"


def test_an_address_in_a_block_rests_in_full_although_the_block_ends() -> None:
    """The conflict is over an address inside a block of h1. Its other holder gets time to object, as always."""
    world = world_of(address_range="10.0.0.0/27", checked=False)
    address = ip("10.0.0.9")
    assert world.owner_of("10.0.0.9") == "h2"
    leased(answer(world, "h2", ClaimAddress("stays", address, 27, 5_000, class_=CONTAINER)))
    cut_off(world, "h2", run_ms=12_000)
    remove(world, "h2")
    world.run_for(35_000)
    leased(answer(world, "h1", AllocateBlock("net", 30, parse_cidr("10.0.0.8/30"), 5_000)))
    world.network.mend_all()
    world.run_for(12_000)
    answer(world, "h1", Resolve(address, address + 1, take=True))

    answer(world, "h1", Release("net"))

    refusal(world, "h1", ClaimAddress("next", address, 27, 1_000, is_new=True), RequestTimeoutError)


def test_a_removed_host_that_has_released_the_address_agrees_like_any_other() -> None:
    world, address = reported_by_a_removed_host()
    world.network.mend_all()
    world.run_for(5_000)

    answer(world, "h2", Release("stays"))

    assert is_issued_after_resolve(world, address, *OTHERS)


def test_a_removed_host_that_is_heard_for_a_moment_has_not_agreed() -> None:
    """Its report is lost, and its probes arrive."""
    world, address = reported_by_a_removed_host()
    answer(world, "h1", Resolve(address, address + 1))
    world.run_for(30_000)
    world.network.unsaid = frozenset({Dispute})
    world.network.mend_all()
    world.run_for(10_000)

    assert in_doubt(world, "h1") == [address_text(address)]


@pytest.mark.parametrize("had_a_user", [False, True], ids=["", "and that another user had before"])
def test_a_user_keeps_an_address_that_a_wrong_forced_removal_has_missed(had_a_user: bool) -> None:
    world, address = world_of(checked=False), ip("10.0.0.140")
    if had_a_user:
        leased(answer(world, "h3", ClaimAddress("user:bob", address, 24, 5_000)))
        assert isinstance(answer(world, "h3", Release("user:bob")), LeaseList)
        world.run_for(5_000)
    for one in "h1", "h2":
        for other in "h3", "h4":
            world.cut(one, other)
    world.run_for(12_000)
    removal = RemovePeers((world.hosts["h3"].settings.peer,), 10_000, off=True, force=True)
    answer(world, "h1", removal)
    lease = leased(answer(world, "h3", ClaimAddress("user:ann", address, 24, 5_000)))

    world.network.mend_all()
    world.run_for(60_000)

    assert answer(world, "h1", Leases("user:ann")) == LeaseList((lease,))
    refusal(world, "h1", ClaimAddress("c", lease.at, 24, 5_000), InUseError)


@pytest.mark.parametrize("take", [False, True])
def test_repeating_a_resolution_does_not_keep_the_conflict_from_ending(take: bool) -> None:
    world, address = conflict()
    answer(world, "h1", Release("moves"))
    answer(world, "h2", Release("stays"))
    world.network.mend_all()

    for _ in range(8):
        answer(world, "h1", Resolve(address, address + 1, take=take), may_fail=NotFoundError)  # once it has ended
        world.run_for(5_000)

    assert in_doubt(world, "h1") == []
