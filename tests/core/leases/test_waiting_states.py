"""A waiting item names what it waits for, and a grant ends the wait (docs/design.md, "The way of an allocation")."""

from support.solo import ME, Solo, claim, ip

from ringipam.api.leases import Allocate, AllocateAll, AllocateBlock, Leased
from ringipam.core.events import Persist, Reply
from ringipam.core.leases.finding.item import Wait
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.gossip import Rumour
from ringipam.core.wire.space import Grant, SpaceRequest

B = "b.00000000bbbb"
ANY = Allocate("c1", None, 5_000)


def without_addresses() -> Solo:
    """A member of a ring in which B owns everything."""
    solo = Solo(init="observer")
    solo.link(B, cluster="thering")
    solo.receive(B, Rumour(1, (Segment(ip("10.0.0.0"), ip("10.0.1.0"), Claim(0, 1, B, B)),), ()))
    return solo


def grant(solo: Solo) -> None:
    asked = solo.latest[B, SpaceRequest]
    solo.receive(B, Grant(asked.number, (Segment(ip("10.0.0.16"), ip("10.0.0.32"), Claim(0, 2, ME, B)),), ()))


def states(solo: Solo, request: int) -> list[Wait]:
    return [item.waits_for for item in solo.peer.allocator.requests.open[request].items]


def test_without_a_ring_a_request_waits_for_its_host() -> None:
    solo = Solo(init="observer")

    assert states(solo, solo.ask(ANY)) == [Wait.HOST]


def test_an_address_and_a_block_wait_for_space_and_a_claim_for_its_owner() -> None:
    solo = without_addresses()
    verbs = ANY, AllocateBlock("net", 28, None, 5_000), claim("db", "10.0.0.77")

    assert [states(solo, solo.ask(verb)) for verb in verbs] == [[Wait.SPACE], [Wait.SPACE], [Wait.OWNER]]


def test_the_step_of_a_grant_stores_it_with_the_lease_and_then_answers() -> None:
    solo = without_addresses()
    request = solo.ask(ANY)

    grant(solo)

    assert isinstance(solo.answers[request], Leased)
    assert [type(effect) for effect in solo.effects if isinstance(effect, Persist | Reply)] == [Persist, Reply]


def test_an_item_that_was_found_waits_for_the_other_items() -> None:
    solo = without_addresses()
    request = solo.ask(AllocateAll((ANY,), 5_000))
    grant(solo)
    assert request in solo.answers

    request = solo.ask(AllocateAll((Allocate("c2", None, 5_000), claim("db", "10.0.0.77")), 5_000))

    assert states(solo, request) == [Wait.OTHER_ITEMS, Wait.OWNER]
    assert [lease.id for lease in solo.peer.leases.values()] == ["c1"]
