"""Tests when a member confirms its copy of a lasting lease, and that removals find the copies (safety.md S29)."""

from msgspec import structs
from support.peers import ALL, B
from support.removal import HALF, A, X, answered, asking, coordinator, entry, gossip, member, only, promise
from support.solo import ME, Solo, ip, keeping_copies
from support.worlds import lease_of

from ringipam.api.cluster import Leave
from ringipam.api.leases import Allocate, ClaimAddress, Leased
from ringipam.core.wire.claims import Claim
from ringipam.core.wire.gossip import CompareRegister
from ringipam.core.wire.leases import LastingAnswer, Registration, StoreLasting
from ringipam.core.wire.members import Health, Introduce, Introduced, Member
from ringipam.core.wire.rounds import AskRemoval, LeaveConfirmed, LeaveNotice, PromiseRemoval, RoundOver
from ringipam.model.address import Range

AT = ip("10.0.0.3")
ONE = Range(AT, AT + 1)


def change(owner: str = X, epoch: int = 0, *, held: bool = True, number: int = 1) -> Registration:
    return Registration(AT, Claim(epoch, 1, owner, owner), number, lease_of("user:bob", "10.0.0.3"), held)


def confirms(solo: Solo, owner: str = X, found: Registration | None = None) -> bool:
    """Whether this peer confirms a copy for `owner`."""
    found = found or change(owner)
    message = StoreLasting(7, (entry(ONE, owner, owner, found.claim.version, found.claim.epoch),), (found,))
    answer = only(solo.receive(owner, message), LastingAnswer)
    assert isinstance(answer, LastingAnswer)
    return answer.done


def test_a_member_stores_the_change_before_it_confirms_it() -> None:
    solo = member()
    solo.link(X)

    assert confirms(solo)
    assert solo.stored.register == {AT: change()}


def test_a_member_that_agreed_to_a_removal_confirms_nothing_for_the_target_until_the_outcome_is_known() -> None:
    """The coordinator may have taken over the address without this copy."""
    solo = member()
    promise(solo, A, 1)
    solo.link(X)
    assert not confirms(solo)

    solo.unlink(A)
    for _ in range(15):
        solo.wait(2_000)
        solo.link(X)
    assert not solo.stored.pledges, "the target is alive, and released"
    assert not confirms(solo)
    solo.restart()
    solo.link(X)
    assert not confirms(solo)

    solo.link(A)
    solo.receive(A, RoundOver(1, False, (), (), ()))
    assert confirms(solo)


def test_a_copy_under_an_older_claim_than_this_member_knows_is_not_confirmed() -> None:
    """The owner was removed, and does not know it."""
    solo = member()
    gossip(solo, entry(ALL, A, A, 1, epoch=1))
    solo.link(X)

    assert not confirms(solo)


def test_a_copy_is_not_confirmed_to_an_owner_that_has_missed_a_later_change() -> None:
    solo = member()
    solo.link(X)
    assert confirms(solo, found=change(held=False, number=2))

    assert not confirms(solo)


def test_a_promise_shows_the_lasting_leases_that_the_coordinator_does_not_know() -> None:
    """Whoever made them."""
    solo = member()
    solo.receive(A, StoreLasting(0, (), (change(B),)))

    assert promise(solo).lasting == (change(B),)
    known = structs.replace(asking(1), register=solo.peer.register.digest([ALL]))
    answer = only(solo.receive(A, known), PromiseRemoval)
    assert isinstance(answer, PromiseRemoval)
    assert answer.lasting == ()


def test_a_takeover_adopts_lasting_leases_under_its_own_claim() -> None:
    """A later copy by the former owner must lose."""
    solo, _ = coordinator()

    def promising(ask: object) -> PromiseRemoval | None:
        if not isinstance(ask, AskRemoval):
            return None
        return PromiseRemoval(
            ask.epoch, ask.end, ask.ranges, (entry(ALL, X, X),), (), (), (), ask.asked_ms, (change(),)
        )

    solo.replies[B] = promising
    solo.receive(B, promising(solo.latest[B, AskRemoval]))  # type: ignore[arg-type]

    adopted = solo.stored.register[AT]
    assert (adopted.claim.epoch, adopted.claim.owner, adopted.held) == (1, ME, True)
    solo.receive(B, StoreLasting(0, (), (change(held=False, number=9),)))
    assert solo.stored.register[AT] == adopted


def test_the_outcome_of_a_removal_tells_all_claims_that_it_found() -> None:
    """Also those of ranges that the target had granted."""
    solo, _ = coordinator()
    answered(solo, B, entry(HALF, B, X, 2), possessed=(HALF,))

    outcomes = [body for body in solo.sent_to(B) if isinstance(body, RoundOver) and body.done]

    assert any(segment.claim.owner == B for segment in outcomes[-1].segments)


def test_a_newcomer_that_only_this_host_knows_counts_only_after_a_witness_has_stored_it() -> None:
    """No removal of this host would ask it for its copy."""
    solo = keeping_copies()
    solo.allocate("first")
    solo.link(A)
    solo.link(B)
    solo.receive(A, CompareRegister(bytes(8), ()))

    number = solo.ask(Allocate("user:bob", None, 5_000))
    asked = solo.latest[A, StoreLasting]
    assert isinstance(asked, StoreLasting)
    solo.receive(A, LastingAnswer(asked.number, True, (), ""))
    assert number not in solo.answers

    solo.receive(B, Introduced(A))
    solo.wait(600)
    assert isinstance(solo.answers[number], Leased)


def test_a_member_that_agreed_to_a_removal_is_no_witness_for_the_target() -> None:
    """The coordinator has its list of members already."""
    solo = member()
    promise(solo, A, 1)
    solo.link(X)

    assert solo.receive(X, Introduce(Member("new.000000000001", "new:6783", 1, Health.ALIVE, ()))) == []


def test_a_host_that_leaves_gives_its_ranges_to_those_that_know_all_lasting_leases() -> None:
    """An heir would issue the address again."""
    solo = keeping_copies()
    solo.allocate("user:bob")
    solo.link(A)
    solo.submit(Leave(60_000))
    asked = solo.latest[A, LeaveNotice]
    assert isinstance(asked, LeaveNotice)

    solo.receive(A, LeaveConfirmed(asked.number, (), True, ()))
    assert solo.peer.possessed() != []

    solo.receive(A, LeaveConfirmed(asked.number, (), True, (), solo.peer.register.digest([ALL])))
    assert solo.peer.possessed() == []


def test_a_container_keeps_its_lease_when_a_device_with_the_same_id_has_the_address_too() -> None:
    """They are two holders, so both hosts must know of the conflict."""
    solo = Solo("10.0.0.0/28")
    solo.link(X)
    container = solo.answer(ClaimAddress("printer", AT, 28, 5_000))
    assert isinstance(container, Leased)

    device = structs.replace(lease_of("printer", "10.0.0.3"), class_="user")
    confirms(solo, found=change(epoch=1)._replace(lease=device))

    assert list(solo.stored.leases) == [container.lease.lease]
    assert any(start <= AT < end for start, end in solo.stored.conflicts)
