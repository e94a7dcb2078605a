"""A search for space goes on until it finds the owner, and ends."""

from support.peers import B, C
from support.solo import ME, Solo, ip, request

from ringipam.api.leases import Allocate, AllocateAll, Leased
from ringipam.core.ownership.search import ASKED_IF_SCARCE, SCARCE_AFTER
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.gossip import Rumour
from ringipam.core.wire.space import Denial, Denied, Grant, SpaceRequest
from ringipam.errors import NoSpaceError
from ringipam.model.address import parse_cidr


def test_a_denial_tells_who_was_granted_the_range_so_that_the_search_goes_on() -> None:
    """Seed 17 of an earlier simulator."""
    donor = Solo("10.0.0.0/30")
    donor.link(B)
    for number in (1, 2):
        donor.receive(B, SpaceRequest(number, ip("10.0.0.1"), ip("10.0.0.3"), 1, False, True, 1_000))

    denied = donor.receive(B, SpaceRequest(3, ip("10.0.0.1"), ip("10.0.0.3"), 1, False, True, 1_000))[0]

    assert isinstance(denied, Denied)
    assert denied.reason is Denial.NO_SPACE
    assert {segment.claim.owner for segment in denied.segments} == {B}

    asker = Solo("10.0.0.0/30", init="observer")
    asker.link(C, cluster="thering")
    asker.receive(C, Rumour(1, (Segment(ip("10.0.0.0"), ip("10.0.0.4"), Claim(0, 1, C, C)),), ()))
    asker.link(B)
    waiting = asker.ask(Allocate("c1", None, 5_000))
    asked = next(body for body in asker.sent_to(C) if isinstance(body, SpaceRequest))
    moved = Segment(ip("10.0.0.1"), ip("10.0.0.3"), Claim(0, 2, B, C))
    asker.sent.clear()
    asker.receive(C, Denied(asked.number, Denial.NO_SPACE, "", (moved,), 2))
    assert waiting not in asker.answers, "B may have space"
    second = next(body for body in asker.sent_to(B) if isinstance(body, SpaceRequest))

    asker.receive(B, Grant(second.number, (Segment(ip("10.0.0.2"), ip("10.0.0.3"), Claim(0, 3, ME, B)),), ()))

    answer = asker.answers[waiting]
    assert isinstance(answer, Leased)
    assert str(answer.lease.address) == "10.0.0.2"


def test_hosts_that_wait_for_two_addresses_do_not_pass_one_of_them_round_and_round() -> None:
    """Each host asked for more while it had one of the addresses, and at once when it had lost it: 6,000 messages in 10
    s. Seed 2511336 of an earlier simulator."""
    ranges = "10.0.0.0/24", "10.1.0.0/24"
    solo = Solo(" ".join(ranges), init="observer")
    solo.link(B, cluster="thering")
    solo.link(C)
    owned = zip(map(parse_cidr, ranges), (B, C), strict=True)
    solo.receive(B, Rumour(1, tuple(Segment(*one.range, Claim(0, 1, peer, peer)) for one, peer in owned), ()))
    solo.replies[C] = lambda body: (
        Denied(body.number, Denial.NOT_YET, "", (), 256) if isinstance(body, SpaceRequest) else None
    )

    def asked() -> list[SpaceRequest]:
        return [body for body in solo.sent_to(B) if isinstance(body, SpaceRequest)]

    solo.submit(AllocateAll(tuple(Allocate("c", parse_cidr(one), 20_000) for one in ranges), 20_000))
    (first,) = asked()
    one = ip("10.0.0.7")
    solo.receive(B, Grant(first.number, (Segment(one, one + 1, Claim(0, 2, ME, B)),), ()))
    solo.wait(500)
    assert not asked(), "one address is enough"

    taken = solo.receive(B, SpaceRequest(1, first.start, first.end, 1, False, True, 1_000))
    assert [type(body) for body in taken] == [Grant, SpaceRequest]
    (second,) = asked()
    solo.receive(B, Grant(second.number, (Segment(one, one + 1, Claim(0, 4, ME, B)),), ()))
    taken = solo.receive(B, SpaceRequest(2, first.start, first.end, 1, False, True, 1_000))
    assert [type(body) for body in taken] == [Grant], "the next request waits a while"
    solo.wait(500)
    assert len(asked()) == 1


def test_a_donor_that_is_still_learning_the_ring_does_not_deny_for_good() -> None:
    solo = Solo(init="observer")
    solo.link(B, cluster="thering")

    answers = solo.receive(B, request(1, solo))

    assert [answer.reason for answer in answers if isinstance(answer, Denied)] == [Denial.NOT_YET]


def test_s17_a_donor_that_has_not_heard_of_its_own_grant_yet_is_asked_again() -> None:
    solo = Solo("10.0.0.0/28", init="observer")
    solo.link(B, cluster="thering")
    solo.receive(B, Rumour(1, (Segment(ip("10.0.0.0"), ip("10.0.0.16"), Claim(0, 4, B, C)),), ()))
    waiting = solo.ask(Allocate("c1", None, 5_000))
    first = next(body for body in solo.sent_to(B) if isinstance(body, SpaceRequest))

    solo.receive(B, Denied(first.number, Denial.NO_SPACE, "", (), 0))
    assert waiting not in solo.answers
    solo.wait(500)

    second = [body for body in solo.sent_to(B) if isinstance(body, SpaceRequest)]
    assert second, "it owns sixteen, by what we know, and none by what it knows"


class ManyOwners:
    """A host that waits for an address, among 32 owners of eight addresses each."""

    def __init__(self) -> None:
        self.solo = Solo("10.0.0.0/24", init="observer")
        self.starts = {f"h{number}.{number:012x}": ip("10.0.0.0") + 8 * number for number in range(32)}
        for owner in self.starts:
            self.solo.link(owner, cluster="thering")
        shares = (Segment(start, start + 8, Claim(0, 1, owner, owner)) for owner, start in self.starts.items())
        self.solo.receive(next(iter(self.starts)), Rumour(1, tuple(shares), ()))
        self.open: dict[str, SpaceRequest] = {}
        self.waiting = self.solo.ask(Allocate("c1", None, 5_000))
        self.note_requests()

    def note_requests(self) -> None:
        self.open |= {peer: body for peer, body in self.solo.sent if isinstance(body, SpaceRequest) and body.urgent}

    def refuse(self, reason: Denial = Denial.NO_SPACE) -> int:
        """Refuse all open requests. Returns their number."""
        asked, self.open = self.open, {}
        for owner, question in asked.items():
            assert self.waiting not in self.solo.answers
            self.solo.receive(owner, Denied(question.number, reason, "", (), 8))
            self.note_requests()
        return len(asked)

    def grant(self) -> int:
        """Answer an open request with one address, and return that address."""
        donor, question = self.open.popitem()
        address = self.starts[donor] + 3
        self.solo.receive(donor, Grant(question.number, (Segment(address, address + 1, Claim(0, 2, ME, donor)),), ()))
        return address


def test_after_many_refusals_several_owners_are_asked_together_and_no_space_still_needs_all_of_them() -> None:
    ring = ManyOwners()

    asked = [ring.refuse() for _ in range(SCARCE_AFTER + 2)]

    assert asked == [1] * SCARCE_AFTER + [ASKED_IF_SCARCE] * 2
    assert isinstance(ring.solo.answers[ring.waiting], NoSpaceError)


def test_the_first_grant_serves_a_request_that_has_asked_several_owners() -> None:
    ring = ManyOwners()
    for _ in range(SCARCE_AFTER):
        ring.refuse()

    address = ring.grant()

    answer = ring.solo.answers[ring.waiting]
    assert isinstance(answer, Leased)
    assert ip(str(answer.lease.address)) == address


def test_owners_that_refuse_only_for_now_are_asked_again_one_at_a_time() -> None:
    ring = ManyOwners()
    for _ in range(SCARCE_AFTER + 2):
        ring.refuse(Denial.RESTING)
    assert not ring.open

    ring.solo.wait(300)
    ring.note_requests()

    assert [ring.refuse(Denial.RESTING) for _ in range(3)] == [1, 1, 1]


def test_owners_that_are_not_ready_do_not_make_space_count_as_scarce() -> None:
    ring = ManyOwners()

    asked = [ring.refuse(Denial.NOT_YET) for _ in range(SCARCE_AFTER + 2)]

    assert set(asked) == {1}


def test_a_second_grant_is_kept_and_no_owner_is_asked_again_once_the_request_is_served() -> None:
    ring = ManyOwners()
    for _ in range(SCARCE_AFTER):
        ring.refuse()

    granted = [ring.grant(), ring.grant()]
    ring.open.clear()
    ring.solo.wait(2 * ring.solo.settings.donor_ms)
    ring.note_requests()

    assert sorted(span.start for span in ring.solo.peer.possessed()) == sorted(granted)
    assert not ring.open
