"""`leave` keeps the leases that a removal would adopt (S45)."""

from typing import Any

import pytest
from support.holders import allocate_all
from support.solo import ip
from support.verbs import answer, cut_off, lose_disk, refusal, restart, until
from support.worlds import copies_of, leases_on, with_old_host, world_of

from ringipam.api.cluster import Leave, RemovePeers
from ringipam.api.host import NAMED_GATEWAY
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Release
from ringipam.core.holders.admission import Admission
from ringipam.core.holders.book import LeaseBook
from ringipam.core.wire.gossip import CompareRegister
from ringipam.core.wire.members import Standing
from ringipam.errors import InUseError, RequestError, RequestTimeoutError
from ringipam.model.lease import AUXILIARY, CONTAINER, EXPOSED, ROLE, SHARED_GATEWAY, STATIC, VIA
from sim.assembly import World

RANGE = "10.0.0.0/26"
AT = "10.0.0.50"
DROP = Leave(20_000, drop_leases=True)


def claim(holder: str, address: str = AT, **more: Any) -> ClaimAddress:
    return ClaimAddress(holder, ip(address), 26, 5_000, **more)


def with_printer(copies: int = 2) -> World:
    world = world_of(3, copies, RANGE)
    answer(world, "h3", claim("printer"))
    return world


def adopted(report: dict[str, Any]) -> set[str]:
    return {lease["id"] for lease in report.get("adopted", ())}


def until_left(world: World, host: str) -> None:
    until(world, lambda: world.hosts[host].standing is Standing.LEFT, 60_000)


@pytest.mark.parametrize("verb", [Leave(20_000), DROP], ids=["plain", "drop"])
def test_a_claim_outlives_a_host_that_leaves_until_it_is_released(verb: Leave) -> None:
    world = with_printer()

    assert adopted(answer(world, "h3", verb)) == {"printer"}

    world.orders.kill(world.hosts["h3"])
    world.run_for(35_000)
    refusal(world, "h1", claim("web"), InUseError, "in use by printer")
    assert AT not in allocate_all(world, "h2")
    answer(world, "h1", Release("printer", ip(AT)))
    assert str(answer(world, "h2", Allocate("next", None, 5_000)).lease.address) == AT


def test_the_holder_claims_its_address_on_another_host() -> None:
    world = with_printer()
    answer(world, "h3", DROP)

    answer(world, "h1", claim("printer"))

    assert "printer" in leases_on(world, "h1")


def test_only_leases_whose_holders_can_be_elsewhere_stay() -> None:
    world = world_of(3, 2, RANGE, checked=False)
    block = answer(world, "h3", AllocateBlock("of-docker", 29, None, 5_000, {VIA: "docker"})).lease
    auxiliary = {VIA: "docker", AUXILIARY: "1"}
    staying = (
        Allocate("acme/vm", None, 5_000, STATIC),
        claim("gateway:10.0.0.0/26", "10.0.0.2", labels={VIA: NAMED_GATEWAY, ROLE: SHARED_GATEWAY}),
        ClaimAddress("nas", block.at + 2, 29, 5_000, class_=CONTAINER, labels=auxiliary),
    )
    ending = (
        Allocate("container", None, 5_000),
        claim("fixed", "10.0.0.3", class_=CONTAINER, labels={VIA: "cni"}),
        claim(EXPOSED, "10.0.0.4"),
    )
    for verb in (*staying, *ending):
        answer(world, "h3", verb)

    error = refusal(world, "h3", Leave(5_000), RequestError, "4 leases are held here")
    assert "acme/vm" not in error.message
    assert "acme/vm" in leases_on(world, "h3"), "a refusal changes nothing"
    assert adopted(answer(world, "h3", DROP)) == {verb.id for verb in staying}
    assert not any(lease.via for lease in world.hosts["h1"].peer.register.held_within())


def test_a_host_with_a_block_refuses_to_leave_and_its_removal_adopts_the_block() -> None:
    world = with_printer()
    answer(world, "h3", AllocateBlock("net", 29, None, 5_000))
    answer(world, "h3", Allocate("container", None, 5_000))

    refusal(world, "h3", DROP, RequestError, "remove-peer h3 --off")

    assert leases_on(world, "h3") == {"printer", "net", "container"}
    world.orders.kill(world.hosts["h3"])
    assert adopted(answer(world, "h1", RemovePeers(("h3",), 20_000, off=True), 21_000)) == {"printer", "net"}


def test_without_copies_a_claim_ends_as_it_would_in_a_removal() -> None:
    world = with_printer(copies=0)

    refusal(world, "h3", Leave(5_000), RequestError, "exclude the address")

    assert adopted(answer(world, "h3", DROP)) == set()
    answer(world, "h1", claim("web"), 40_000)


def test_a_host_that_restarts_while_it_leaves_keeps_its_claim() -> None:
    world = with_printer()
    cut_off(world, "h3")
    refusal(world, "h3", Leave(1_000), RequestTimeoutError)
    restart(world, "h3")
    world.network.mend_all()

    until_left(world, "h3")

    refusal(world, "h1", claim("web"), InUseError, "in use by printer")


def test_a_host_that_dies_before_a_member_has_the_lasting_lease_loses_no_claim() -> None:
    world = with_printer()
    world.network.unsaid = frozenset({CompareRegister})
    refusal(world, "h3", Leave(3_000), RequestTimeoutError)
    world.orders.kill(world.hosts["h3"])
    world.network.unsaid = frozenset()
    assert all(world.hosts[name].peer.register.at(ip(AT)) is None for name in ("h1", "h2"))
    assert copies_of(world, "h3") == {"h1": {"printer"}, "h2": {"printer"}}

    assert adopted(answer(world, "h1", RemovePeers(("h3",), 20_000, off=True), 21_000)) == {"printer"}


def test_a_claim_of_a_lost_disk_stays_once_the_old_peer_is_removed() -> None:
    world = with_printer()
    old = world.hosts["h3"].settings.peer
    lose_disk(world, "h3", run_ms=15_000)
    assert "printer" in leases_on(world, "h3")
    refusal(world, "h3", Leave(2_000, drop_leases=True), RequestTimeoutError, "remove its old peer")

    answer(world, "h1", RemovePeers((old,), 20_000, off=True), 21_000)
    until_left(world, "h3")

    refusal(world, "h2", claim("web"), InUseError, "in use by printer")


def test_nothing_is_given_away_before_a_late_claim_is_lasting_and_confirmed(monkeypatch: pytest.MonkeyPatch) -> None:
    world = with_printer()
    owned = world.hosts["h3"].peer.possessed()
    with monkeypatch.context() as in_doubt:
        in_doubt.setattr(Admission, "may_share", lambda *_: False)
        refusal(world, "h3", Leave(2_000), RequestTimeoutError, "to own printer")
        assert world.hosts["h3"].peer.possessed() == owned

    until_left(world, "h3")

    refusal(world, "h2", claim("web"), InUseError, "in use by printer")


def test_a_member_confirms_again_once_a_claim_has_become_lasting_late(monkeypatch: pytest.MonkeyPatch) -> None:
    world = with_printer()
    owned = world.hosts["h3"].peer.possessed()
    world.network.slow("h2", "h3", 1_000)
    with monkeypatch.context() as not_back_yet:  # as if the claim were still to come back from a replica
        not_back_yet.setattr(LeaseBook, "__iter__", lambda _: iter(()))
        refusal(world, "h3", Leave(500), RequestTimeoutError, "waiting for h2 to agree")
    world.crash("h1")

    world.run_for(10_000)

    assert world.hosts["h3"].peer.possessed() == owned, "h1 does not know the lasting lease"
    world.restart("h1")
    until_left(world, "h3")
    refusal(world, "h1", claim("web"), InUseError, "in use by printer")


@pytest.mark.long
def test_a_host_of_the_release_before_respects_the_claim_of_a_host_that_has_left() -> None:
    world = with_old_host(RANGE, copies=2)
    answer(world, "h1", claim("printer"))

    assert adopted(answer(world, "h1", DROP)) == {"printer"}

    world.run_for(35_000)
    refusal(world, "h3", claim("web"), InUseError, "in use by printer")
    assert AT not in allocate_all(world, "h3")
    answer(world, "h3", Release("printer", ip(AT)))
