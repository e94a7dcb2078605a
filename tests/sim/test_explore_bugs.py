"""Exploration finds planted bugs by a shortest path."""

import json
from bisect import bisect_right
from collections.abc import Callable, Iterable
from typing import Any

import pytest
from msgspec import structs
from support.exploring import STATES_MAX, bounded

from ringipam.api.leases import Allocate, ClaimAddress, Release
from ringipam.core import effects, outbox
from ringipam.core.durable import Change, PutAcceptor, PutMember, PutTokens
from ringipam.core.events import Cancelled, Persist, Send
from ringipam.core.leases.finding.addresses import AddressFinder
from ringipam.core.leases.finding.claims import ClaimFinder
from ringipam.core.leases.finding.item import Vacancy
from ringipam.core.leases.releases import Releases
from ringipam.core.members import election
from ringipam.core.ownership import donor, possession
from ringipam.core.peer import Peer
from ringipam.core.ring import ring
from ringipam.core.ring.ring import Ring
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.election import Promise
from ringipam.core.wire.space import SpaceRequest
from ringipam.model.address import Range, enclosing
from sim.__main__ import main
from sim.commands.mutants import explored
from sim.explore.search import explore
from sim.explore.worlds import Part, World
from sim.mutants import MUTANTS, Mutant
from sim.mutation import Edit, edited

pytestmark = [pytest.mark.beyond_ci, pytest.mark.slow]

SLACK = 3
"""Allows for changes of the protocol that need a message or two more. Much longer paths are not the shortest."""

Plant = Callable[[pytest.MonkeyPatch], None]


def a_donor_keeps_what_it_grants(patch: pytest.MonkeyPatch) -> None:
    class Forgetful(donor.Donor):
        def give(self, asker: str, number: int, block: object) -> None:
            join, self.possession.join = self.possession.join, lambda *_: None  # type: ignore[method-assign,assignment]
            super().give(asker, number, block)  # type: ignore[arg-type]
            self.possession.join = join  # type: ignore[method-assign]

    patch.setattr("ringipam.core.peer.Donor", Forgetful)


def answers_do_not_wait_for_the_disk(patch: pytest.MonkeyPatch) -> None:
    def hasty(self: outbox.Outbox) -> list[object]:
        seen = [effect for effect in self._queue if not isinstance(effect, Persist)]
        persists = [effect for effect in self._queue if isinstance(effect, Persist)]
        self._queue.clear()
        self._queue.extend(persists)
        return seen  # type: ignore[return-value]

    patch.setattr(outbox.Outbox, "visible", hasty)


def grants_do_not_wait_for_the_disk(patch: pytest.MonkeyPatch) -> None:
    visible = outbox.Outbox.visible

    def hasty(self: outbox.Outbox) -> list[outbox.Visible]:
        sends: list[outbox.Visible] = [effect for effect in self._queue if isinstance(effect, Send)]
        others = [effect for effect in self._queue if not isinstance(effect, Send)]
        self._queue.clear()
        self._queue.extend(others)
        return [*sends, *visible(self)]

    patch.setattr(outbox.Outbox, "visible", hasty)


def a_grant_does_not_raise_the_version(patch: pytest.MonkeyPatch) -> None:
    def unraised(run: list[Segment], owner: str, writer: str) -> Segment:
        version = max(segment.claim.version for segment in run)
        return Segment(run[0].start, run[-1].end, Claim(run[0].claim.epoch, version, owner, writer))

    patch.setattr(ring, "_with_new_version", unraised)


def what_comes_in_wins(patch: pytest.MonkeyPatch) -> None:
    with edited([Edit(Ring._sweep, "if old < new:", "if new.owner and old != new:")]):
        broken = Ring._sweep.__code__
    patch.setattr(Ring._sweep, "__code__", broken)


def a_range_ends_where_the_next_token_starts(patch: pytest.MonkeyPatch) -> None:
    join = possession.Possession.join

    def stretched(
        self: possession.Possession, segments: Iterable[Segment], source: str, *more: object, **named: object
    ) -> None:
        if source != self._me:
            bounds = self.ring._bounds
            segments = [Segment(start, bounds[bisect_right(bounds, start)], claim) for start, _, claim in segments]
        join(self, segments, source, *more, **named)  # type: ignore[arg-type]

    patch.setattr(possession.Possession, "join", stretched)


def forgets(kind: type, *, but_mine: bool = False) -> Plant:
    """Changes of this type are not written to disk."""

    def plant(patch: pytest.MonkeyPatch) -> None:
        change = effects.Effects.change

        def forgetful(self: effects.Effects, what: Change) -> None:
            mine = isinstance(what, PutTokens) and any(claim.owner == claim.writer for _, claim in what.put)
            if not isinstance(what, kind) or (but_mine and mine):
                change(self, what)

        patch.setattr(effects.Effects, "change", forgetful)

    plant.__name__ = f"forgets_{kind.__name__}"
    return plant


def every_elector_decides_alone(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(election.Election, "_quorum", lambda *_: 1)


def what_was_accepted_is_not_proposed_again(patch: pytest.MonkeyPatch) -> None:
    promised = election.Election.promised

    def deaf(self: election.Election, sender: str, promise: Promise) -> None:
        promised(self, sender, structs.replace(promise, accepted_ballot=None, accepted=None))

    patch.setattr(election.Election, "promised", deaf)


def a_copy_of_a_request_is_granted_again(patch: pytest.MonkeyPatch) -> None:
    asked = donor.Donor.asked

    def again(self: donor.Donor, asker: str, request: SpaceRequest) -> None:
        self._answered.pop(asker, None)
        asked(self, asker, request)

    patch.setattr("ringipam.core.peer.Donor.asked", again)


def a_leased_address_is_granted(patch: pytest.MonkeyPatch) -> None:
    def blind(self: donor.Donor, asker: str, request: SpaceRequest) -> None:
        if self.possession.possesses(request.start, request.end):
            self.give(asker, request.number, Range(request.start, request.end))

    patch.setattr(donor.Donor, "_give_exactly", blind)


def everything_is_mine(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(possession.Possession, "possesses", lambda *_: True)


def a_release_frees_whatever_the_id_holds(patch: pytest.MonkeyPatch) -> None:
    release = Releases.release

    def careless(self: Releases, request: int, verb: Release) -> None:
        release(self, request, structs.replace(verb, lease=None))

    patch.setattr(Releases, "release", careless)


def callers_that_left_are_served(patch: pytest.MonkeyPatch) -> None:
    step = Peer.step
    patch.setattr(Peer, "step", lambda self, event, now: [] if type(event) is Cancelled else step(self, event, now))


def asking_again_is_a_new_request(patch: pytest.MonkeyPatch) -> None:
    find = AddressFinder.find

    def forgetful(self: AddressFinder, *asked: Any) -> object:
        of, self.leases.of = self.leases.of, lambda _: []  # type: ignore[method-assign,assignment]
        try:
            return find(self, *asked)
        finally:
            self.leases.of = of  # type: ignore[method-assign]

    patch.setattr(AddressFinder, "find", forgetful)


def a_newcomer_needs_no_witness(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(donor.Donor, "has_witness", lambda *_: True)


def claims_ask_nobody(patch: pytest.MonkeyPatch) -> None:
    def at_once(self: ClaimFinder, item: object, verb: ClaimAddress) -> object:
        return Vacancy(verb.address, enclosing(verb.address, verb.prefix_len))

    patch.setattr(ClaimFinder, "find", at_once)


TURNS = {
    "forgets_PutAcceptor": "1213232121323",
    "what_was_accepted_is_not_proposed_again": "11211213323323",
    "a_newcomer_needs_no_witness": "313113133113",
    "forgets_PutMember": "3131313312113",
}
"""Where the whole search takes long, each step is tried only at the host where that search has found it."""
STALE = "the stored turns do not lead to the violation: store these"
TWICE = (Allocate("a1", None, 1_000), Allocate("a1", None, 1_000))


@pytest.mark.parametrize(
    ("plant", "world", "steps", "found"),
    [
        (a_donor_keeps_what_it_grants, bounded("grant", crashes=0, copies=0), 6, "both possess"),
        (answers_do_not_wait_for_the_disk, bounded("grant"), 1, "before that was durable"),
        (grants_do_not_wait_for_the_disk, bounded("grant", crashes=0), 4, "(if it restarts) both possess"),
        (a_grant_does_not_raise_the_version, bounded("grant"), 5, "a conflict was recorded"),
        (what_comes_in_wins, bounded("three-grants", requests=1), 9, "both possess"),
        (a_range_ends_where_the_next_token_starts, bounded("three-grants"), 6, "both possess"),
        (forgets(PutTokens, but_mine=True), bounded("three-grants"), 4, "memory and disk differ in the ring"),
        (forgets(PutAcceptor), bounded("election-in-a-line", quick_disks=True, opening=(0, 2)), 13, "formed two rings"),
        (every_elector_decides_alone, bounded("election"), 10, "formed two rings"),
        (
            what_was_accepted_is_not_proposed_again,
            bounded("election-in-a-line", crashes=0, quick_disks=True),
            14,
            "formed two rings",
        ),
        (a_copy_of_a_request_is_granted_again, bounded("release-and-move"), 5, "was granted twice"),
        (a_leased_address_is_granted, bounded("claim"), 6, "both lease"),
        (everything_is_mine, bounded("claim"), 2, "both lease"),
        (claims_ask_nobody, bounded("claim"), 2, "both lease"),
        (a_release_frees_whatever_the_id_holds, bounded("release-and-move"), 7, "web"),
        (callers_that_left_are_served, bounded("release-and-move"), 5, "after its caller had gone"),
        (asking_again_is_a_new_request, bounded("grant", parts=(Part(((0, 4),), TWICE), Part())), 4, "was told of"),
        (a_newcomer_needs_no_witness, bounded("newcomer", waits=0), 12, "only one other knows it durably"),
        (forgets(PutMember), bounded("newcomer", waits=0), 13, "only one other knows it durably"),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_a_planted_bug_is_found_by_a_shortest_way(
    monkeypatch: pytest.MonkeyPatch, plant: Plant, world: World, steps: int, found: str
) -> None:
    plant(monkeypatch)
    turns = TURNS.get(plant.__name__, "")

    result = explore(world, depth=50, states_max=STATES_MAX, turns=turns)

    assert result.violation or not turns, (STALE, explore(world, depth=50, states_max=STATES_MAX).turns)
    assert result.violation is not None, f"not found in {result.states} states"
    assert found in result.violation
    assert 0 < len(result.trace) <= steps + SLACK, "\n".join(result.trace)


@pytest.mark.parametrize(
    "mutant", [mutant for mutant in MUTANTS.values() if mutant.explored is not None], ids=lambda mutant: mutant.name
)
def test_a_mutant_is_found_by_a_shortest_way(mutant: Mutant) -> None:
    assert mutant.explored is not None

    result = explored(mutant, mutant.explored.turns)

    assert result.violation or not mutant.explored.turns, (STALE, explored(mutant).turns)
    assert result.violation is not None, f"not found in {result.states} states"
    assert mutant.explored.found in result.violation
    assert 0 < len(result.trace) <= mutant.explored.steps + SLACK, "\n".join(result.trace)


def test_the_command_ends_with_1_and_the_way_there_if_something_is_broken(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    everything_is_mine(monkeypatch)

    assert main(["explore", "--world", "claim", "--json"]) == 1

    printed = json.loads(capsys.readouterr().out)
    assert "both lease 10.0.0.2" in printed["violation"]
    assert sorted(printed["trace"]) == ["h1: claim 10.0.0.2 for web", "h2: allocate web"]
