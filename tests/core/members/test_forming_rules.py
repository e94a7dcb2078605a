"""The rules of safety.md for forming one ring (S5, S25), and for keeping two apart (S6)."""

from dataclasses import replace

import pytest
from support.peers import B, C
from support.solo import ME, Solo, ip
from support.verbs import lose_disk, restart, submit

from ringipam.api.cluster import Prime
from ringipam.api.leases import Allocate, Leased
from ringipam.api.views import ShowStatus
from ringipam.core.events import LinkUp, Persist, Received, Send
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.election import Accept, Accepted, Ballot, FirstRing, Prepare, Promise, Rejected, Terms
from ringipam.core.wire.gossip import Rumour
from ringipam.core.wire.leases import LeaseQuery
from ringipam.core.wire.links import Envelope
from ringipam.errors import NotReadyError, RequestTimeoutError
from ringipam.model.address import parse_cidr
from sim.assembly import World

# ── S5 ───────────────────────────────────────────────────────────────────────────────────────────

RANGES = (parse_cidr("10.0.0.0/24"),)
CONSENSUS = Terms("consensus", 3, (), RANGES)


def test_s5_an_acceptors_promise_and_vote_are_durable_before_they_are_sent() -> None:
    solo = Solo(init="consensus=3")
    solo.link(B)
    ballot = Ballot(4, B)

    assert solo.receive(B, Prepare(ballot, CONSENSUS)) == [Promise(ballot, None, None)]
    assert [type(effect) for effect in solo.effects] == [Persist, Send]
    value = FirstRing("thering", (B, ME), RANGES)
    assert solo.receive(B, Accept(ballot, CONSENSUS, value)) == [Accepted(ballot)]
    assert [type(effect) for effect in solo.effects] == [Persist, Send]
    solo.restart()
    solo.link(C)

    assert solo.receive(C, Prepare(Ballot(3, C), CONSENSUS)) == [Rejected(Ballot(3, C), ballot, "")]
    assert solo.receive(C, Prepare(Ballot(5, C), CONSENSUS)) == [Promise(Ballot(5, C), ballot, value)]


def test_s5_a_value_that_may_have_been_chosen_is_proposed_again() -> None:
    solo = Solo(init="consensus=3")
    solo.link(B)
    solo.submit(Prime(5_000))
    solo.wait(1)
    prepare = next(body for body in solo.sent_to(B) if isinstance(body, Prepare))

    solo.receive(B, Promise(prepare.ballot, Ballot(0, C), FirstRing("older", (B, C), RANGES)))
    solo.sent.clear()
    solo.wait(600)

    accept = next(body for body in solo.sent_to(B) if isinstance(body, Accept))
    assert accept.value == FirstRing("older", (B, C), RANGES)


def test_s5_a_ballot_on_other_terms_is_refused_and_shown() -> None:
    solo = Solo(init="consensus=3")
    solo.link(B)
    ballot = Ballot(4, B)

    mine, theirs = (f"--init consensus={electors} of --iprange 10.0.0.0/24" for electors in (3, 1))
    answers = solo.receive(B, Prepare(ballot, Terms("consensus", 1, (), RANGES)))

    assert answers == [Rejected(ballot, None, f"me was launched for {mine}, not {theirs}")]
    status = solo.answer(ShowStatus())
    assert isinstance(status, dict)
    assert status["warnings"] == [f"b holds an election of {theirs}, not {mine}"]


def test_s5_by_default_a_ring_is_formed_only_when_every_listed_peer_has_accepted() -> None:
    solo = Solo(init=None, dial=("b:1", "c:1"))
    solo.submit(Prime(60_000))
    for peer, address in ((B, "b:1"), (C, "c:1")):
        solo.wait(3_000)
        assert not any(isinstance(body, Prepare) for _, body in solo.sent), "not before all are met"
        solo.link(peer, cluster="", dialled=address)
    solo.wait(3_000)
    prepare = next(body for _, body in reversed(solo.sent) if isinstance(body, Prepare))
    assert prepare.terms == Terms("listed", 3, tuple(sorted((ME, B, C))), RANGES)

    solo.receive(B, Promise(prepare.ballot, None, None))
    solo.receive(C, Promise(prepare.ballot, None, None))
    solo.receive(B, Accepted(prepare.ballot))
    assert not solo.peer.cluster, "C has not accepted yet"
    solo.receive(C, Accepted(prepare.ballot))

    assert solo.peer.cluster


@pytest.mark.parametrize("init", ["alone", "consensus=2", "seed=b,me", None])
def test_a_host_that_may_have_lost_its_disk_joins_the_ring_that_calls_it_and_founds_none(init: str | None) -> None:
    solo = Solo(init=init, dial=() if init else ("b:1",), older_ring_ms=5_000)
    waiting = solo.ask(Allocate("web", None, 30_000))
    solo.link(B, cluster="", dialled="b:1")
    vote = Prepare(Ballot(4, B), CONSENSUS)
    assert solo.receive(B, vote) == []
    solo.wait(4_900)
    assert [body for _, body in solo.sent if isinstance(body, Prepare | Promise)] == []
    assert "older ring" in str(solo.answer(ShowStatus()))
    assert not solo.peer.cluster

    solo.link(C, cluster="thering")
    solo.wait(5_000)
    solo.link(C, cluster="thering")  # it dials again if this host has tried its PEER first

    assert solo.peer.cluster == "thering"
    assert solo.stored.leases == {}
    assert waiting not in solo.answers


def test_a_host_that_may_have_lost_its_disk_prefers_the_ring_of_its_peer_to_one_that_dials_it() -> None:
    solo = Solo(init=None, dial=("b:1",))
    solo.wait(60_000)

    solo.link(C, cluster="another")
    solo.wait(2_000)
    solo.link(B, cluster="thering", dialled="b:1")

    assert solo.peer.cluster == "thering"


def test_a_host_that_has_put_off_a_ring_dials_it_if_no_peer_answers() -> None:
    """The other host may know this one only from an introduction, which it forgets once it has a ring."""
    solo = Solo(init=None, dial=("b:1",))
    solo.link(C, cluster="thering")
    solo.unlink(C)

    solo.wait(4_900)
    assert solo.dialled == ["b:1"]
    solo.wait(100)

    assert solo.dialled == ["b:1", f"{C}:6783"]


def test_a_host_joins_at_once_the_ring_that_it_forms_with_one_that_is_not_its_peer() -> None:
    """Their common PEER has introduced them, and then failed."""
    world = World(
        init=lambda name: "observer" if name == "h1" else "consensus=3",
        dial=lambda name: () if name == "h1" else ("h1",),
        checked=False,
    )
    world.run_for(5_000)
    world.crash("h1")
    restart(world, "h3", run_ms=10_000)

    submit(world, "h2", Prime(10_000))
    world.run_for(3_000)

    assert world.hosts["h3"].has_ring


@pytest.mark.parametrize("asked", ["h1", "h3"])
def test_seeds_that_list_only_one_of_them_form_a_ring(asked: str) -> None:
    world = World(hosts=4, init="seed=h1,h2,h3,h4", dial=lambda name: ("h1",), checked=False)

    submit(world, asked, Prime(30_000))
    world.run_for(20_000)

    assert all(host.has_ring for host in world.hosts.values())
    assert len({host.peer.cluster for host in world.hosts.values()}) == 1


def test_a_host_that_has_put_off_a_ring_helps_to_form_no_other_one() -> None:
    solo = Solo(init="consensus=3", dial=("b:1",))
    solo.link(C, cluster="thering")
    solo.link(B, cluster="", dialled="b:1")
    solo.submit(Prime(100_000))

    solo.wait(60_000)

    assert [body for _, body in solo.sent if isinstance(body, Prepare)] == []
    assert solo.receive(B, Prepare(Ballot(4, B), CONSENSUS)) == []
    assert "the ring of c" in str(solo.answer(ShowStatus()))


def test_a_host_that_no_older_ring_calls_founds_one_when_the_time_for_that_is_over() -> None:
    solo = Solo(older_ring_ms=5_000)

    solo.wait(5_000)

    assert solo.allocate("web")


def test_a_host_that_stood_still_after_its_start_waits_anew_for_the_ring_that_calls_it() -> None:
    """In that time no other host could reach it, for example because the machine was busy while it booted."""
    solo = Solo(older_ring_ms=5_000)
    solo.wait(500)
    solo.now += 7_000

    solo.wait(4_000)
    assert not solo.peer.cluster
    solo.link(B, cluster="thering")
    solo.wait(5_000)

    assert solo.peer.cluster == "thering"


def test_a_seed_whose_disk_is_lost_issues_nothing_while_the_others_are_out_of_reach() -> None:
    """It knows the names of all founders. Alone, it would form the same ring again and issue the addresses that it had
    leased."""
    world = World(hosts=3, init="seed=h1,h2,h3", older_ring_ms=5_000, checked=False)
    first = world.ask("h1", Allocate("before", None, 60_000))
    world.run_for(20_000)
    assert isinstance(first.answer, Leased)
    for other in ("h2", "h3"):
        world.cut("h1", other)
    lose_disk(world, "h1", world.hosts["h1"].settings.init)

    alone = world.ask("h1", Allocate("after", None, 30_000))
    world.run_for(31_000)
    assert isinstance(alone.answer, NotReadyError | RequestTimeoutError), alone.answer
    for other in ("h2", "h3"):
        world.mend("h1", other)
    world.run_for(10_000)
    again = world.ask("h1", Allocate("after", None, 30_000))
    world.run_for(31_000)

    assert isinstance(again.answer, Leased), again.answer
    assert again.answer.lease.address != first.answer.lease.address


@pytest.mark.parametrize("seed", range(4))
def test_a_host_whose_second_ring_was_deleted_joins_the_older_one_that_refused_it(seed: int) -> None:
    """This requires that the members of the older ring continue to dial a host that they refuse, and often enough."""
    world = World(seed, hosts=1, init="alone", older_ring_ms=5_000, checked=False)
    world.run_for(6_000)
    world.add_host("h2", "observer", ["h1"]).start()
    joined = world.ask("h2", Allocate("web", None, 20_000))
    world.run_for(20_000)
    assert isinstance(joined.answer, Leased)
    h1, h2 = world.hosts.values()

    def new_disk() -> None:
        world.crash("h1")
        world.lose_disk(h1, h1.settings.init)
        world.restart("h1")

    world.cut("h1", "h2")
    new_disk()
    world.run_for(7_000)
    assert h1.peer is not None
    assert h2.peer is not None
    assert h1.peer.cluster != h2.peer.cluster
    world.mend("h1", "h2")
    world.run_for(20_000)
    new_disk()
    world.run_for(40_000)

    assert h1.peer.cluster == h2.peer.cluster


def test_a_first_host_that_was_refused_for_its_range_finds_its_ring_when_that_is_put_right() -> None:
    """It has an empty disk and no PEER. So the others must dial it in the time for which it waits for an older ring."""
    world = World(
        hosts=3, init=None, dial=lambda name: () if name == "h1" else ("h1",), older_ring_ms=5_000, checked=False
    )
    first = world.hosts["h1"]
    world.run_for(10_000)
    before = [world.ask(name, Allocate("before", None, 10_000)) for name in world.hosts]
    world.run_for(1_000)
    world.crash("h1")
    right = first.settings
    first.settings = replace(right, ranges=(parse_cidr("10.0.0.0/25"),))
    world.lose_disk(first, right.init)
    world.restart("h1")
    world.run_for(7_000)
    assert first.peer is not None
    assert not first.peer.cluster, "it forms no ring beside the one that refuses it"
    assert "launch this host without --iprange" in str(world.logged)
    world.crash("h1")
    first.settings = right

    world.lose_disk(first, right.init)
    world.restart("h1")
    after = world.ask("h1", Allocate("after", None, 30_000))
    world.run_for(31_000)

    held = [request.answer.lease.address for request in (*before, after) if isinstance(request.answer, Leased)]
    assert len(set(held)) == 4, held


@pytest.mark.parametrize(("name", "forms_a_ring"), [("all.example:1", False), ("me.example:1", True)])
def test_s5_a_name_that_leads_to_this_host_stands_for_its_other_addresses(name: str, forms_a_ring: bool) -> None:
    """Behind NAT, none of them is on an interface."""
    solo = Solo(init=None, dial=(name,))
    effects = solo.step(LinkUp(1, name, "192.0.2.1", ("192.0.2.2:1",)))
    solo.step(Received(1, next(one.message for one in effects if isinstance(one, Send))))

    solo.submit(Prime(10_000))
    solo.wait(5_000)

    assert bool(solo.peer.cluster) == forms_a_ring
    assert ("192.0.2.2:1" in solo.dialled) != forms_a_ring


def test_s5_without_any_peer_listed_a_ring_of_one_begins_at_once() -> None:
    assert Solo(init=None).peer.cluster


def test_s5_an_observer_never_votes() -> None:
    solo = Solo(init="observer")
    solo.link(B)

    answers = solo.receive(B, Prepare(Ballot(1, B), CONSENSUS))

    assert [type(answer) for answer in answers] == [Rejected]
    assert solo.stored.acceptor is None


# ── S6 ───────────────────────────────────────────────────────────────────────────────────────────


def test_s6_a_message_of_another_cluster_is_not_for_us() -> None:
    solo = Solo()
    solo.link(B)
    ring = solo.peer.ring
    assert ring is not None
    before = ring.tokens()
    theirs = Rumour(3, (Segment(ip("10.0.0.0"), ip("10.0.1.0"), Claim(5, 5, C, C)),), ())

    solo.receive(B, theirs, cluster="another")

    assert ring.tokens() == before


def test_s6_what_was_relayed_is_of_this_ring_or_of_none() -> None:
    solo = Solo()
    solo.link(B)
    ring = solo.peer.ring
    assert ring is not None
    before = ring.tokens()
    theirs = Rumour(3, (Segment(ip("10.0.0.0"), ip("10.0.1.0"), Claim(5, 5, C, C)),), ())

    solo.step(Received(1, Envelope(solo.ring_id("another"), theirs, C, ME, 7, 3)))

    assert ring.tokens() == before
    solo.step(Received(1, Envelope(solo.ring_id(), theirs, C, ME, 8, 3)))
    assert ring.tokens() != before, "the same message of its own ring is taken"


def test_s6_a_peer_without_a_ring_relays_nothing() -> None:
    solo = Solo(init="consensus=3")
    solo.link(B, cluster="")
    solo.link(C, cluster="")
    passing = Envelope(solo.ring_id(), LeaseQuery(1, ""), B, C, 77, 5)

    solo.sent.clear()
    solo.step(Received(1, passing))

    assert solo.sent == []


def test_s6_a_peer_of_a_foreign_ring_is_refused_and_its_adoption_is_durable_before_it_is_told() -> None:
    newcomer = Solo(init="observer")

    effects = newcomer.link(B, cluster="first")

    kinds = [type(effect) for effect in effects]
    assert kinds[0] is Persist
    assert newcomer.stored.meta["cluster"] == "first"
    newcomer.link(C, cluster="second")
    status = newcomer.answer(ShowStatus())
    assert isinstance(status, dict)
    assert status["state"] == "refusing"
    assert "another ring" in str(status["reason"])
    assert newcomer.peer.cluster == "first"
