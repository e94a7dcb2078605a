"""The rules for a host that leaves (safety.md S11), each with a message or moment that could break it."""

from dataclasses import replace

import pytest
from support.holders import leased
from support.solo import ME, Solo, claim, ip, request
from support.verbs import answer, refusal, submit

from ringipam.api.cluster import Leave, Prime, RemovePeers
from ringipam.api.leases import Allocate, Leases
from ringipam.api.views import ShowStatus
from ringipam.core.durable import PutMember, PutTokens
from ringipam.core.events import Cancelled, Persist
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.fields import Body
from ringipam.core.wire.gossip import Members, Rumour
from ringipam.core.wire.links import Recall
from ringipam.core.wire.members import Health, Member, Standing
from ringipam.core.wire.rounds import AskRemoval, LeaveConfirmed, LeaveNotice, RoundOver
from ringipam.core.wire.space import Denied
from ringipam.errors import FencedError, NotReadyError, RequestError, RequestTimeoutError
from ringipam.model.address import Range
from ringipam.model.lease import gateway_id
from sim.assembly import World

A = "a.00000000aaaa"
B = "b.00000000bbbb"
ALL = Range(ip("10.0.0.0"), ip("10.0.0.16"))
HALF = Range(ip("10.0.0.8"), ip("10.0.0.16"))
GO = Leave(20_000)


def entry(where: Range, owner: str, writer: str, version: int = 1, epoch: int = 0) -> Segment:
    return Segment(*where, Claim(epoch, version, owner, writer))


def owner(*peers: str) -> Solo:
    """The owner of the whole range, linked to these peers."""
    solo = Solo("10.0.0.0/28")
    for peer in peers or (A, B):
        solo.link(peer)
    solo.sent.clear()
    return solo


def departs(solo: Solo, peer: str) -> list[LeaveNotice]:
    return [body for body in solo.sent_to(peer) if isinstance(body, LeaveNotice)]


def asked(solo: Solo, peer: str) -> int:
    """The number that `peer` must confirm now."""
    departure = solo.peer._leaving._departure
    assert departure is not None
    return departure.needed.get(peer, departure.first)


def confirm(solo: Solo, peer: str, *seen: Segment, willing: bool = True, number: int | None = None) -> None:
    """Let `peer` confirm the current number, or the given one. `seen` is what the leaver owns according to `peer`."""
    solo.receive(peer, LeaveConfirmed(asked(solo, peer) if number is None else number, seen, willing, ()))


def standing(solo: Solo) -> Standing:
    return solo.stored.members[ME].standing


def leaving(peer: str = B, standing: Standing = Standing.LEAVING) -> LeaveNotice:
    return LeaveNotice(1, Member(peer, f"{peer}:6783", 7, Health.ALIVE, (), standing), ())


# ── the leaver ───────────────────────────────────────────────────────────────────────────────────


def test_a_leaver_gives_all_to_its_heirs_and_goes_when_they_have_it() -> None:
    solo = owner()
    number = solo.ask(GO)

    for peer in (A, B):
        confirm(solo, peer)
    given = {segment.claim.owner for segment in solo.peer.ring.segments(*ALL)} if solo.peer.ring else set()
    for peer in (A, B):
        confirm(solo, peer)

    assert given == {A, B}
    assert solo.answers[number] == {"heirs": {"a": 8, "b": 8}}
    assert standing(solo) is Standing.LEFT
    assert solo.peer.possessed() == []


def test_s11_a_leaver_gives_nothing_away_before_every_member_has_promised_to_grant_it_no_more() -> None:
    """Otherwise a member could grant it a range, and the grant would arrive at a peer that is gone."""
    solo = owner()
    solo.submit(GO)

    confirm(solo, A)
    solo.wait(5_000)

    assert solo.peer.ring is not None
    assert list(solo.peer.ring.owners()) == [ME]
    assert standing(solo) is Standing.LEAVING


def test_s11_a_grant_that_was_on_its_way_reaches_the_leaver_before_it_goes_and_is_passed_on() -> None:
    solo = member()
    solo.submit(GO)

    confirm(solo, A)
    confirm(solo, B, entry(HALF, ME, B, 2))

    assert solo.peer.ring is not None
    assert set(solo.peer.ring.owners()) == {A, B}
    assert solo.peer.ring.at(HALF.start).version == 3
    assert standing(solo) is Standing.LEAVING, "the heirs have not confirmed it"


def test_s11_a_leaver_is_not_gone_before_its_heirs_have_its_ranges_durably_and_says_for_whom_it_waits() -> None:
    solo = owner()
    number = solo.ask(GO)
    first = asked(solo, A)
    for peer in (A, B):
        confirm(solo, peer)

    confirm(solo, A, number=first)
    confirm(solo, B)
    solo.wait(21_000)

    assert standing(solo) is Standing.LEAVING
    error = solo.answers[number]
    assert isinstance(error, RequestTimeoutError)
    assert "keeps trying: waiting for a (" in error.message
    status = solo.answer(ShowStatus())
    assert isinstance(status, dict)
    assert "leaving the ring" in str(status["reason"])


def test_s11_what_was_given_is_told_again_until_the_heir_confirms_it_also_after_a_restart() -> None:
    solo = owner(A)
    solo.submit(GO)
    confirm(solo, A)

    solo.restart()
    solo.link(A)
    solo.sent.clear()
    solo.wait(600)

    assert departs(solo, A)[-1].gifts == (entry(ALL, A, ME, 2),)


def test_s11_leaving_is_durable_before_anybody_is_told_and_goes_on_after_a_restart() -> None:
    solo = owner(A)

    solo.submit(GO)
    assert isinstance(solo.effects[0], Persist)
    assert PutMember(ME, "me:6783", Standing.LEAVING) in solo.effects[0].changes
    solo.restart()
    solo.link(A)
    solo.wait(600)
    confirm(solo, A)
    confirm(solo, A)

    assert standing(solo) is Standing.LEFT


def test_s11_an_answer_to_a_former_process_confirms_nothing() -> None:
    """The answer was sent to a former process of the leaver, about another grant, and was delayed by a relay."""
    solo = owner(A)
    solo.submit(GO)
    confirm(solo, A)
    late = asked(solo, A)
    solo.restart()
    solo.link(A)
    solo.wait(600)

    solo.receive(A, LeaveConfirmed(late, (), True, ()))
    solo.receive(A, LeaveConfirmed(late + 1, (), True, ()))

    assert standing(solo) is Standing.LEAVING


def test_s11_only_who_is_willing_becomes_an_heir() -> None:
    solo = owner()
    solo.submit(GO)

    confirm(solo, A, willing=False)
    confirm(solo, B)

    assert solo.peer.ring is not None
    assert list(solo.peer.ring.owners()) == [B]


def test_s11_with_no_heir_at_all_a_leaver_stays_and_says_so() -> None:
    solo = owner(A)
    number = solo.ask(GO)
    confirm(solo, A, willing=False)

    solo.wait(21_000)

    assert isinstance(solo.answers[number], RequestTimeoutError)
    assert "a host that can take the ranges" in str(solo.answers[number])
    assert solo.peer.possessed() == [ALL]


def test_s11_members_that_only_another_member_knows_are_asked_too() -> None:
    solo = owner(A)
    solo.submit(GO)

    solo.receive(A, LeaveConfirmed(asked(solo, A), (), True, (B,)))
    solo.wait(5_000)

    assert standing(solo) is Standing.LEAVING
    assert solo.peer.possessed() == [ALL]


def test_a_leaver_issues_and_grants_nothing_and_asks_for_nothing() -> None:
    solo = owner(A)
    solo.submit(GO)

    solo.refusal(Allocate("c1", None, 5_000), NotReadyError)
    solo.refusal(RemovePeers(("a",), 5_000, off=True), NotReadyError)


def test_whoever_waits_for_an_address_is_told_at_once_that_the_host_leaves() -> None:
    solo = owner(A)
    solo.receive(A, request(1, solo, exact="10.0.0.5"))
    waiting = solo.ask(claim("web", "10.0.0.5", 28, timeout_ms=60_000))

    solo.submit(GO)

    assert isinstance(solo.answers[waiting], NotReadyError)


def test_leases_keep_a_host_unless_they_are_dropped() -> None:
    solo = owner(A)
    lease = solo.allocate("web")

    solo.refusal(GO, RequestError, f"web ({lease.address})")
    assert ME not in solo.stored.members
    solo.submit(Leave(20_000, drop_leases=True))

    assert solo.stored.leases == {}
    assert standing(solo) is Standing.LEAVING


def test_the_gateways_of_container_networks_do_not_keep_a_host() -> None:
    solo = owner(A)
    solo.allocate(gateway_id(solo.settings.ranges[0]))

    solo.submit(GO)

    assert solo.stored.leases == {}


def test_a_host_that_is_alone_does_not_leave() -> None:
    Solo().refusal(GO, RequestError)


def test_s11_a_coordinator_finishes_or_aborts_before_it_leaves() -> None:
    solo = owner(A, B)
    solo.receive(A, Members((Member(B, "b:6783", 9, Health.DEAD, ()),), ()))
    solo.unlink(B)
    solo.submit(RemovePeers(("b",), 20_000, off=True))

    solo.refusal(GO, RequestError, "a removal is under way")


def test_a_host_whose_addresses_are_in_doubt_does_not_leave() -> None:
    solo = owner(A)
    solo.receive(A, Rumour(1, (entry(HALF, A, A, 9),), ()))

    solo.refusal(GO, RequestError, "ringipam conflicts")


def test_a_fenced_host_has_nothing_to_give() -> None:
    solo = owner(A)
    solo.receive(A, Members((Member(ME, "me:6783", 50, Health.DEAD, (), Standing.REMOVED),), ()))

    solo.refusal(GO, FencedError)


# ── the other members ────────────────────────────────────────────────────────────────────────────


def member() -> Solo:
    """A member that owns half of the range, linked to A and B."""
    solo = Solo("10.0.0.0/28", init="observer")
    for peer in (A, B):
        solo.link(peer, cluster="thering")
    solo.receive(A, Rumour(1, (entry(Range(ALL.start, HALF.start), ME, ME), entry(HALF, B, B)), ()))
    solo.sent.clear()
    return solo


def farewell(answers: list[Body]) -> LeaveConfirmed:
    found = [answer for answer in answers if isinstance(answer, LeaveConfirmed)]
    assert len(found) == 1
    return found[0]


def test_s11_a_member_holds_durably_that_a_peer_leaves_before_it_says_so_and_shows_what_that_peer_owns() -> None:
    solo = member()

    said = farewell(solo.receive(B, leaving()))

    assert isinstance(solo.effects[0], Persist)
    assert solo.stored.members[B].standing is Standing.LEAVING
    assert said.segments == (entry(HALF, B, B),)
    assert said.willing


def test_s11_nothing_is_granted_to_a_leaver_also_not_after_a_restart() -> None:
    solo = member()
    solo.receive(B, leaving())
    assert [type(answer) for answer in solo.receive(B, request(1, solo))] == [Denied]

    solo.restart()
    solo.link(B)

    assert [type(answer) for answer in solo.receive(B, request(2, solo))] == [Denied]


def test_s11_an_heir_has_the_gifts_in_the_record_before_its_word() -> None:
    """This also holds if the separate message with the grant was lost."""
    solo = member()
    gift = entry(HALF, ME, B, 2)
    leaver = leaving().member

    solo.receive(B, LeaveNotice(2, leaver, (gift,)))

    assert isinstance(solo.effects[0], Persist)
    assert PutTokens in {type(change) for change in solo.effects[0].changes}
    assert solo.peer.possessed() == [ALL]


def test_s11_of_two_leavers_neither_becomes_the_others_heir() -> None:
    solo = member()
    solo.submit(GO)

    assert not farewell(solo.receive(B, leaving())).willing


def test_a_host_can_leave_to_one_that_was_waiting_for_its_data_to_be_confirmed() -> None:
    """The host runs with `--on-restart verify`. It must not refuse while it waits, as the leaver would not ask it
    again."""
    solo = member()
    solo.settings = replace(solo.settings, verify=True)
    solo.restart()
    solo.link(B)
    solo.receive(B, Recall(None))

    assert not [said for said in solo.receive(B, leaving()) if isinstance(said, LeaveConfirmed)], "A might know more"
    solo.link(A)
    solo.receive(A, Recall(None))

    assert farewell(solo.receive(B, leaving())).willing


def test_s11_who_coordinates_a_removal_lets_nobody_leave_before_it_is_over() -> None:
    """The round depends on the leaver's view, and on the ranges that the leaver would give to its heirs."""
    solo = member()
    number = solo.ask(RemovePeers((A,), 20_000, off=True, force=True))

    assert solo.receive(B, leaving()) == []
    solo.step(Cancelled(number))
    solo.wait(600)

    assert farewell(solo.receive(B, leaving())).willing


def test_s11_who_has_promised_the_removal_of_the_leaver_consents_when_that_is_over() -> None:
    """Until then, the member suspends all ranges that the leaver grants."""
    solo = member()
    solo.receive(A, AskRemoval(1, (B,), True, ALL.start, ALL.end, (ALL,), b"", 0))

    assert solo.receive(B, leaving()) == []
    solo.receive(A, RoundOver(1, False, (), (), ()))

    assert farewell(solo.receive(B, leaving())).willing


def test_s11_a_leaver_that_is_bound_to_a_removal_goes_when_that_is_over() -> None:
    solo = owner()
    solo.submit(GO)
    solo.receive(A, AskRemoval(1, ("x.00000000000f",), False, ALL.start, ALL.end, (), b"", 0))
    for _ in range(3):
        for peer in (A, B):
            confirm(solo, peer)

    assert solo.stored.members[ME].standing is Standing.LEAVING
    solo.receive(A, RoundOver(1, False, (), (), ()))
    solo.wait(600)

    assert solo.stored.members[ME].standing is Standing.LEFT


def test_whoever_has_left_is_a_member_no_more_and_is_answered_nothing() -> None:
    solo = member()

    answers = solo.receive(B, leaving(standing=Standing.LEFT))

    assert not [answer for answer in answers if isinstance(answer, LeaveConfirmed)]
    assert solo.stored.members[B].standing is Standing.LEFT
    assert B not in solo.peer.state.members.others()


# ── a crash at any moment ────────────────────────────────────────────────────────────────────────


def left(world: World, name: str) -> bool:
    host = world.hosts[name]
    return host.peer is not None and host.peer.state.members.me.standing is Standing.LEFT


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("who", ["h1", "h2"])
def test_s11_a_leave_that_a_crash_interrupts_anywhere_is_completed(who: str) -> None:
    """h1 leaves, and it or an heir crashes after N effects, for every N until the leave is completed without a
    crash."""
    for effects in range(60):
        world = World(hosts=3, checked=False)
        submit(world, "h1", Prime(60_000))
        world.run_for(5_000)
        lease = world.ask("h2", Allocate("web", None, 5_000))
        world.run_for(1_000)
        world.hosts[who].crash_in = effects
        submit(world, "h1", Leave(60_000))
        world.run_for(3_000)
        crashed = not world.hosts[who].up
        world.restart(who)
        world.hosts[who].crash_in = None
        world.run_for(25_000)

        peers = {name: host.peer for name, host in world.hosts.items() if host.peer is not None}
        owned = {name: sum(owned.size for owned in peer.possessed()) for name, peer in peers.items()}
        assert sum(owned.values()) == 256, (effects, owned)
        assert owned["h1"] == 0 if left(world, "h1") else crashed and who == "h1"
        assert not any(peer.state.possession.conflicts for peer in peers.values())
        shown = world.ask("h2", Leases("web"))
        world.run_for(100)
        assert shown.answer.leases == (lease.answer.lease,)  # type: ignore[union-attr]
        if not crashed:
            return
    raise AssertionError("it never ends")


def test_a_host_that_is_removed_after_it_has_left_still_says_that_it_has_left() -> None:
    """Strict seed 593: it called itself fenced, so its operator repeated `leave` for ever."""
    world = World(checked=False)
    answer(world, "h1", Allocate("c1", None, 5_000))
    world.run_for(3_000)
    answer(world, "h2", GO)
    left = world.hosts["h2"].peer.state.members

    left.learn([left.me._replace(standing=Standing.REMOVED)], world.hosts["h1"].settings.peer)

    assert (left.me.standing, answer(world, "h2", ShowStatus())["state"]) == (Standing.REMOVED, "left")


def test_a_host_with_pods_names_them_and_advises_against_dropping_their_leases() -> None:
    world = World(address_range="10.0.0.0/28")
    labels = {"ringipam.pod": "agent-x2x7k", "ringipam.namespace": "logs"}
    lease = leased(answer(world, "h3", Allocate("ab" * 32, None, 20_000, labels=labels)))

    error = str(refusal(world, "h3", GO, RequestError))

    assert error.startswith(f"1 lease is held here: pod logs/agent-x2x7k ({lease.address}); ")
    assert "never use --drop-leases" in error
    assert "switch it off, and run `ringipam remove-peer h3 --off`" in error
    assert lease.id not in error
