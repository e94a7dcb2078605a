"""Each rule by which a virtual address is up on one host at most (docs/safety.md, V1 to V5)."""

from dataclasses import replace
from typing import Any

import pytest
from group_voters import GROUP, voter, voters
from support.peers import B, C
from support.solo import ME, Solo, ip
from support.verbs import cut_off, submit

from ringipam.api.cluster import Apply, Leave, Prime, RemovePeers
from ringipam.core.documents.kinds import SEARCHED
from ringipam.core.wire.election import Ballot
from ringipam.core.wire.gossip import DocumentVersion, Members, Seen
from ringipam.core.wire.members import Health, Member, Serving
from ringipam.errors import RingIpamError
from ringipam.features.virtual.groups import HELD, HOLD_MS, KEPT_MS, LATE_MS
from ringipam.features.virtual.messages import (
    SUPPORT_MS,
    VOTERS,
    AskVote,
    Beat,
    GiveUp,
    Neighbours,
    NewerVoters,
    Support,
    Vote,
    VoterSet,
)
from ringipam.features.virtual.requests import Drain, KeepGroups, KnownNeighbours, MoveGroup, Neighbour, ShareNeighbours
from ringipam.model.plan import Group, Plan, Pool, without_contested
from sim.assembly import World
from sim.features.virtual.daemon import Kernels

WEB = ip("192.0.2.1")


def reply_to(solo: Solo, peer: str, body: Beat | AskVote) -> Any:
    """Return the answer to a message about virtual addresses."""
    answers = [one for one in solo.receive(peer, body) if isinstance(one, Support | NewerVoters | Vote)]
    return answers[0] if answers else None


def test_a_set_of_voters_that_no_correct_member_has_written_is_ignored() -> None:
    solo = voter()
    before = solo.peer.shared.documents[VOTERS]

    for content in ("x", '{"later":1}', "[]"):
        solo.receive(B, Members((), (), (DocumentVersion(VOTERS, 9, B, content, (Seen(ME, 2),)),)))

    assert solo.peer.shared.documents[VOTERS] == before


def test_an_address_of_two_groups_belongs_to_the_first_one() -> None:
    solo = voter()
    solo.receive(B, Members((), (), (DocumentVersion("group/free", 1, B, GROUP.replace("majority", "available"), ()),)))

    assert list(solo.peer.planned.plan.group) == ["free"]
    assert "the group web is up on no host, as free has one of its addresses" in " ".join(solo.peer.planned.warnings())


def test_a_group_is_nowhere_if_another_operator_made_a_pool_that_is_unique_by_routes_there() -> None:
    plan = Plan({"edge": Pool("10.60.0.0/24", unique_by="routes")}, {"web": Group(("10.60.0.15/24",))})

    assert without_contested(plan) == ({}, {"web": "the pool edge"})


def test_a_moved_group_that_is_created_again_is_where_it_belongs() -> None:
    solo = Solo()
    plan = Apply(Plan(group={"web": Group(("192.0.2.1/24",))}))
    for verb in (plan, KeepGroups(frozenset()), MoveGroup("web", "me"), Apply(Plan()), plan):
        answer = solo.answer(verb)
        assert not isinstance(answer, RingIpamError), answer

    assert not solo.peer.shared.contents.get("pinned/web")


def test_hosts_tell_each_other_of_their_neighbours() -> None:
    solo = voter()
    solo.receive(B, Members((Member(B, "", 9, Health.ALIVE, (), serving=Serving()),), ()))
    theirs, ours = Neighbour(ip("192.0.2.7"), b"\2\0\0\0\0\7"), Neighbour(ip("192.0.2.8"), b"\2\0\0\0\0\10")
    solo.receive(B, Neighbours((theirs,)))

    assert solo.answer(ShareNeighbours((ours,))) == KnownNeighbours([theirs])

    assert solo.sent_to(B)[-1] == Neighbours((ours,))
    assert not [one for one in solo.sent_to(C) if isinstance(one, Neighbours)], "it takes no virtual addresses"


def test_v1_a_beat_can_ask_for_shorter_support_but_never_ends_what_was_promised() -> None:
    solo = voter()

    assert reply_to(solo, B, Beat(1, 2, (WEB,), 3_000)) == Support(1, 2, ())
    assert reply_to(solo, C, Beat(1, 2, (WEB,))) == Support(1, 2, (WEB,), 3_000)
    solo.wait(3_000)
    assert reply_to(solo, C, Beat(2, 2, (WEB,))) == Support(2, 2, ())
    assert reply_to(solo, C, Beat(3, 2, (WEB,), 3_000)) == Support(3, 2, ())
    assert reply_to(solo, B, Beat(2, 2, (WEB,))) == Support(2, 2, (WEB,), SUPPORT_MS)


@pytest.mark.parametrize("support_ms", [3_000, 3_500, 4_000, 5_000])
def test_v2_an_address_is_down_before_support_ends_even_if_clocks_differ_and_the_kernel_is_late(
    support_ms: int,
) -> None:
    held_ms = HOLD_MS - (SUPPORT_MS - support_ms) * HELD // 100

    assert (held_ms + 1_000) / 0.9 < support_ms / 1.1


# ── voters ────────────────────────────────────────────────────────────────────


def test_v1_a_voter_supports_one_host_until_its_latest_beat_is_old() -> None:
    solo = voter()

    assert reply_to(solo, B, Beat(1, 2, (WEB,))) == Support(1, 2, ())
    solo.wait(SUPPORT_MS - 1)
    assert reply_to(solo, C, Beat(1, 2, (WEB, WEB + 1))) == Support(1, 2, (WEB,), 1)
    assert reply_to(solo, B, Beat(2, 2, (WEB,))) == Support(2, 2, ())
    solo.wait(SUPPORT_MS - 1)
    assert reply_to(solo, C, Beat(2, 2, (WEB,))) == Support(2, 2, (WEB,), 1)
    solo.wait(1)
    assert reply_to(solo, C, Beat(3, 2, (WEB,))) == Support(3, 2, ())


def test_v1_a_voter_is_silent_after_a_start_as_it_has_forgotten_whom_it_supports() -> None:
    solo = voter()
    solo.restart()
    solo.link(B)

    solo.wait(SUPPORT_MS - 1)
    assert reply_to(solo, B, Beat(1, 2, (WEB,))) is None
    assert reply_to(solo, B, AskVote(Ballot(1, B), 2, ())) is None
    solo.wait(1)
    assert reply_to(solo, B, Beat(1, 2, (WEB,))) == Support(1, 2, ())


def test_v3_a_late_copy_of_a_release_ends_no_newer_support() -> None:
    solo = voter()
    reply_to(solo, B, Beat(7, 2, (WEB,)))

    solo.receive(B, GiveUp(6, (WEB,)))
    solo.receive(C, GiveUp(9, (WEB,)))
    assert reply_to(solo, C, Beat(1, 2, (WEB,))).refused == (WEB,)
    solo.receive(B, GiveUp(7, (WEB,)))
    assert reply_to(solo, C, Beat(2, 2, (WEB,))).refused == ()


def test_v4_a_voter_refuses_beats_for_a_set_that_was_replaced_and_names_the_new_one() -> None:
    solo = voter()

    assert reply_to(solo, B, Beat(1, 1, (WEB,))) == NewerVoters(VoterSet(2, (ME, B, C)))


def test_v4_a_voter_votes_for_the_next_set_only_after_it_has_known_this_one_for_long_enough() -> None:
    solo = voter()
    solo.receive(B, Members((), (), (voters(3, ME, B, C),)))
    ask = AskVote(Ballot(1, B), 3, (ME, B))

    assert reply_to(solo, B, ask) is None
    solo.wait(SUPPORT_MS - 1)
    assert reply_to(solo, B, ask) is None
    solo.wait(1)
    assert reply_to(solo, B, ask) == Vote(Ballot(1, B), 3, Ballot(1, B), Ballot(1, B), (ME, B))


def test_v4_a_voter_votes_only_after_the_set_that_it_knows() -> None:
    assert reply_to(voter(), B, AskVote(Ballot(1, B), 3, (ME, B))) is None


def test_v4_a_voter_answers_for_a_set_as_soon_as_it_counts_and_until_the_next_one_does() -> None:
    solo = voter()
    reply_to(solo, B, AskVote(Ballot(1, B), 2, (B, C)))
    assert reply_to(solo, B, Beat(1, 2, (WEB,))) == Support(1, 2, ())

    solo.receive(B, Members((), (), (voters(3, B, C),)))
    assert reply_to(solo, B, Beat(2, 3, (WEB,))) is None
    solo.receive(B, Members((), (), (voters(4, B, C, ME),)))
    assert reply_to(solo, B, Beat(3, 4, (WEB,))) == Support(3, 4, ())


def test_v4_a_voter_keeps_its_promise_and_its_vote_over_a_restart() -> None:
    solo = voter()
    reply_to(solo, C, AskVote(Ballot(2, C), 2, (ME, C)))
    solo.restart()
    solo.link(B)
    solo.wait(SUPPORT_MS)

    assert reply_to(solo, B, AskVote(Ballot(1, B), 2, (ME, B))).promised == Ballot(2, C)
    answer = reply_to(solo, B, AskVote(Ballot(3, B), 2, ()))
    assert (answer.promised, answer.voted, answer.members) == (Ballot(3, B), Ballot(2, C), (ME, C))


# ── the host of a group ───────────────────────────────────────────────────────


class Holder:
    """A host that wants the group, with two other voters and a daemon."""

    def __init__(self) -> None:
        self.solo = voter()
        self.present: frozenset[int] = frozenset()
        self.keep()

    def keep(self) -> int:
        """Do what the daemon does. Returns for how long the address may be up."""
        answer: Any = self.solo.answer(KeepGroups(self.present))
        left = {address: left_ms for _, address, _, left_ms in answer.up}
        self.present = frozenset(left)
        return left.get(WEB, 0)

    def wait(self, ms: int, *, keep: bool = True) -> None:
        for _ in range(ms // 100):
            self.solo.wait(100)
            if keep:
                self.keep()

    def beat(self) -> Beat:
        """Return the latest beat."""
        found = self.solo.latest[B, Beat]
        assert isinstance(found, Beat)
        return found

    def given_up(self) -> list[GiveUp]:
        return [body for body in self.solo.sent_to(B) if isinstance(body, GiveUp)]


def test_v2_an_answer_counts_from_the_time_when_its_beat_was_sent() -> None:
    host = Holder()
    host.wait(500)
    beat, sent_ms = host.beat(), host.solo.now
    host.solo.wait(900)

    host.solo.receive(B, Support(beat.number, 2, ()))

    assert 0 < host.keep() <= HOLD_MS - (host.solo.now - sent_ms)


def test_v2_a_minority_is_not_enough() -> None:
    host = Holder()
    host.wait(500)

    assert host.keep() == 0, "only this host itself supports it"


def having() -> Holder:
    """The host has the group."""
    host = Holder()
    host.wait(500)
    host.solo.receive(B, Support(host.beat().number, 2, ()))
    assert host.keep()
    return host


def test_v3_support_is_given_up_only_when_the_address_is_down() -> None:
    host = having()
    host.solo.answer(Drain())
    host.solo.answer(KeepGroups(host.present))
    host.solo.wait(600)
    assert host.given_up() == []

    host.solo.answer(KeepGroups(frozenset()))

    assert [message.addresses for message in host.given_up()] == [(WEB,)]


def test_v3_an_address_counts_as_up_from_when_the_daemon_was_told_that_it_may_be() -> None:
    """The daemon configures it after the answer, and only its next report says whether it is there."""
    host = Holder()
    host.wait(500)
    host.solo.receive(B, Support(host.beat().number, 2, ()))
    host.solo.sent.clear()
    host.solo.answer(KeepGroups(frozenset()))

    host.solo.wait(KEPT_MS + 600)  # the daemon is stuck, so this host gives up the group

    assert host.given_up() == []


def test_v3_answers_that_come_after_the_release_do_not_count() -> None:
    host = having()
    late = host.beat().number
    host.solo.answer(Drain())
    host.solo.answer(KeepGroups(host.present))
    host.solo.wait(600)
    host.solo.answer(KeepGroups(frozenset()))
    host.solo.answer(Drain(on=False))
    host.solo.answer(KeepGroups(frozenset()))
    host.solo.wait(600)
    assert host.beat().number > late

    host.solo.receive(B, Support(late, 2, ()))

    assert host.keep() == 0


def test_v2_an_answer_counts_only_for_the_addresses_of_its_beat() -> None:
    host = having()
    first = host.beat().number
    more = '{"addresses":["192.0.2.1/24","192.0.2.2/24"],"mode":"majority"}'
    host.solo.receive(B, Members((), (), (DocumentVersion("group/web", 2, B, more, (Seen(B, 1),)),)))
    host.wait(600)

    host.solo.receive(B, Support(first, 2, ()))

    answer: Any = host.solo.answer(KeepGroups(host.present))
    assert WEB + 1 not in {address for _, address, *_ in answer.up}


def test_v2_after_a_change_to_majority_only_what_is_up_stays_up_without_the_voters() -> None:
    """The new address was up on another host before, so nothing but the voters holds it back."""
    host = Holder()
    available = GROUP.replace("majority", "available")
    host.solo.receive(B, Members((), (), (DocumentVersion("group/web", 2, B, available, (Seen(B, 1),)),)))
    host.wait(1_000)
    assert host.present == {WEB}
    more = '{"addresses":["192.0.2.1/24","192.0.2.2/24"],"mode":"majority"}'
    searched = DocumentVersion(SEARCHED.name("web"), 1, B, "majority 192.0.2.1 192.0.2.2", ())

    host.solo.receive(B, Members((), (), (DocumentVersion("group/web", 3, B, more, (Seen(B, 2),)), searched)))
    host.wait(300)

    assert host.present == {WEB}
    host.solo.receive(B, Support(host.beat().number, 2, ()))
    host.keep()
    assert host.present == {WEB, WEB + 1}


def test_v5_a_host_without_a_majority_lets_others_try() -> None:
    """Otherwise hosts that each have one voter would block one another for ever."""
    host = Holder()
    host.wait(500)
    assert host.beat().addresses == (WEB,)

    host.wait(LATE_MS)

    assert host.given_up()
    host.solo.sent.clear()
    host.wait(2_600)
    assert host.beat().addresses == (WEB,), "after a random wait it tries again"


# ── voters that have left ─────────────────────────────────────────────────────


def world_with_group(hosts: int, prefer: str) -> tuple[World, Kernels]:
    world = World(1, hosts, "10.0.0.0/24", f"consensus={hosts}", checked=False, copies=2)
    kernels = Kernels(world)
    submit(world, "h1", Prime(10_000))
    world.run_for(10_000)
    group = Group(("192.0.2.1/32",), prefer=prefer, mode="majority")
    submit(world, "h1", Apply(Plan(group={"web": group})))
    world.run_for(15_000)
    assert kernels.up(WEB) == [prefer]
    return world, kernels


@pytest.mark.long
@pytest.mark.parametrize(("hosts", "leaving"), [(3, ["h1", "h2"]), (5, ["h1", "h2", "h3"]), (2, ["h1"])])
def test_v4_the_hosts_that_stay_decide_after_most_voters_have_left(hosts: int, leaving: list[str]) -> None:
    last = f"h{hosts}"
    world, kernels = world_with_group(hosts, last)

    for host in leaving:
        submit(world, host, Leave(timeout_ms=30_000))
        world.run_for(2_000)
    world.run_for(20_000)

    assert kernels.up(WEB) == [last]


def test_v4_the_hosts_that_stay_decide_after_all_voters_were_removed() -> None:
    world, kernels = world_with_group(4, "h4")
    voters = [host for host in world.hosts.values() if host.name != "h4"]
    peers = tuple(host.settings.peer for host in voters)
    for host in voters:
        host.crash()
    world.run_for(20_000)

    submit(world, "h4", RemovePeers(peers, 10_000, off=True))
    world.run_for(20_000)

    assert kernels.up(WEB) == ["h4"]


def test_an_address_stays_up_while_the_daemon_restarts() -> None:
    world, kernels = world_with_group(3, "h1")

    world.hosts["h1"].crash()
    world.run_for(300)
    world.hosts["h1"].start()

    for _ in range(100):
        world.run_for(100)
        assert kernels.up(WEB) == ["h1"]


# ── mode available ────────────────────────────────────────────────────────────


@pytest.mark.long
@pytest.mark.parametrize("hosts", [3, 4])
def test_after_a_partition_one_host_keeps_the_group_even_if_neither_should_have_it(hosts: int) -> None:
    world = World(1, hosts, "10.0.0.0/24", f"consensus={hosts}", checked=False)
    kernels = Kernels(world)
    kernels.shared.add(WEB)
    submit(world, "h1", Prime(10_000))
    world.run_for(10_000)
    group = Group(("192.0.2.1/32",), prefer="h1", mode="available", failback=False)
    submit(world, "h1", Apply(Plan(group={"web": group})))
    world.run_for(15_000)
    world.crash("h1")
    world.run_for(10_000)
    world.restart("h1")
    world.run_for(20_000)
    [holder] = kernels.up(WEB)
    other = next(name for name in world.hosts if name not in ("h1", holder))

    cut_off(world, other, run_ms=10_000)
    world.network.mend_all()
    world.run_for(20_000)

    assert len(kernels.up(WEB)) == 1


def test_after_a_partition_one_of_two_hosts_with_the_same_name_keeps_the_group() -> None:
    world = World(1, 2, "10.0.0.0/24", "consensus=2", checked=False, start=False)
    for number, host in enumerate(world.hosts.values()):
        host.settings = replace(host.settings, peer=f"debian.00000000bee{number}")
        host.start()
    kernels = Kernels(world)
    kernels.shared.add(WEB)
    submit(world, "h1", Prime(10_000))
    world.run_for(10_000)
    submit(world, "h1", Apply(Plan(group={"web": Group(("192.0.2.1/32",), mode="available")})))
    world.run_for(15_000)

    cut_off(world, "h2", run_ms=12_000)
    world.network.mend_all()
    world.run_for(20_000)

    assert len(kernels.up(WEB)) == 1


def test_a_group_stays_up_if_its_check_fails_on_all_hosts() -> None:
    """The check may name a command that no host has."""
    host = having()

    for _ in range(20):
        host.solo.answer(KeepGroups(host.present, ("web",)))
        host.solo.wait(100)

    assert host.given_up() == []
    answer: Any = host.solo.answer(KeepGroups(host.present, ("web",)))
    assert answer.up
