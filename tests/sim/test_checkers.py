"""Every checker catches a mutant on its own, on a few seeds."""

from collections.abc import Callable
from dataclasses import replace

import pytest
from support.verbs import answer, submit
from support.worlds import world_of

import sim.assembly
import sim.runs.run
from ringipam.api.cluster import Leave, Prime
from ringipam.api.leases import Allocate, AllocateBlock
from ringipam.core.conflicts.disputes import Disputes
from ringipam.core.durable import Change, Conflict, DropConflict, PutConflict, PutMeta
from ringipam.core.identity.commits import CommitHistory
from ringipam.core.identity.history import History
from ringipam.core.lasting.rules import LastingRules
from ringipam.core.ownership.donor import Donor
from ringipam.core.ownership.possession import Possession
from ringipam.core.rounds.pledges import Pledges
from ringipam.core.wire.space import Dispute, Disputed
from ringipam.model.address import Range
from ringipam.model.lease import RETURNED_BY, STATIC
from sim.assembly import World
from sim.checkers import Checker
from sim.checkers.base import Violation
from sim.checkers.core.bounds import NothingGrowsWithoutBound
from sim.checkers.core.durability import AcknowledgedIsDurable
from sim.checkers.core.records import OneRecordAStep
from sim.checkers.core.restarts import RisesFromEveryRecord
from sim.checkers.core.synced import DiskHoldsWhatMemoryDoes
from sim.checkers.documents.forgetting import OnlyDeletedIsForgotten
from sim.checkers.holders.engines import EnginesKeepTheirBlocks
from sim.checkers.holders.lasting import LastingLeasesLast
from sim.checkers.holders.quarantine import ReleasedAddressesRest
from sim.checkers.holders.reached import RoutesLeadToTheContainers
from sim.checkers.holders.releases import ReleasesFreeTheirOwn
from sim.checkers.identity.boots import StartsAreCounted
from sim.checkers.identity.conflicts import NobodyIsContested
from sim.checkers.identity.fenced import FencedIssuesNothing
from sim.checkers.identity.listed import DoubtfulIsListed
from sim.checkers.identity.memory import LostMemoryIsNoticed
from sim.checkers.leases.answers import EveryRequestAnswered
from sim.checkers.leases.asking import EveryLeaseWasAskedFor
from sim.checkers.leases.fitting import AnswersFitTheQuestion
from sim.checkers.leases.idempotence import OneAllocationEach, SameAnswerAgain
from sim.checkers.leases.judge import NobodyWasToldTwice
from sim.checkers.leases.together import NothingIsHalfDone
from sim.checkers.leases.truth import NoSpaceIsTrue
from sim.checkers.leases.twice import NoAddressLeasedTwice
from sim.checkers.members.agreement import OneRingIsFormed
from sim.checkers.members.convergence import Convergence
from sim.checkers.members.healing import ConvergesInTime
from sim.checkers.members.news import NewsTravelsFast
from sim.checkers.ownership.grants import SpaceIsGrantedOnce
from sim.checkers.ownership.inside import LeasesInsidePossession
from sim.checkers.ownership.leaks import NothingLeaks
from sim.checkers.ownership.possession import NoAddressPossessedTwice
from sim.checkers.ownership.prefetch import PrefetchLeavesSome
from sim.checkers.ownership.witnesses import NewcomersAreVouchedFor
from sim.checkers.plan.pools import PoolsAreRespected
from sim.checkers.ring.laws import RingsJoinInAnyOrder
from sim.checkers.ring.size import RingStaysSmall
from sim.checkers.rounds.adoption import AdoptedClaimsStay
from sim.checkers.rounds.claims import ClaimsAreCopiedFirst, LeaversKeepClaims
from sim.checkers.rounds.ranges import NewRangesAreKnownToTwo, RangesAreAgreedOn
from sim.checkers.rounds.takeovers import (
    EpochsAndStandingsGoOn,
    NothingStaysSuspended,
    OnlyTheSilentAreRemoved,
    PromisesAreKept,
    TakeoversWerePromised,
)
from sim.checkers.standard import all_checkers
from sim.commands.mutants import shown
from sim.mutants import MUTANTS, applied
from sim.plan import Plan
from sim.runs.run import run

SEEDS = 10

PLANNED = (1, 11, 13)
"""Seeds in which operators change the address plan."""

PAIRS: list[tuple[str, type[Checker]]] = [
    ("half-is-a-quorum", OneRingIsFormed),
    ("donor-keeps-what-it-grants", NoAddressPossessedTwice),
    ("ring-never-tidied", RingStaysSmall),
    ("grant-before-durable", NoAddressPossessedTwice),
    ("version-not-raised", NobodyIsContested),
    ("silence-is-enough", OnlyTheSilentAreRemoved),
    ("claim-grants-a-leased-address", NoAddressLeasedTwice),
    ("claim-grants-a-leased-address", LeasesInsidePossession),
    ("cancelled-callers-are-served", EveryLeaseWasAskedFor),
    ("leased-by-halves", NothingIsHalfDone),
    ("new-range-issued-at-once", NewRangesAreKnownToTwo),
    ("refused-range-called-added", RangesAreAgreedOn),
    ("reply-before-commit", AcknowledgedIsDurable),
    ("lists-pass-the-queue", AcknowledgedIsDurable),
    ("restart-loses-leases", NobodyWasToldTwice),
    ("news-in-memory-only", DiskHoldsWhatMemoryDoes),
    ("a-record-for-each-change", OneRecordAStep),
    ("boots-not-counted", StartsAreCounted),
    ("granted-again", SpaceIsGrantedOnce),
    ("granted-again-after-a-denial", SpaceIsGrantedOnce),
    ("prefetch-takes-the-last", PrefetchLeavesSome),
    ("newcomers-not-vouched-for", NewcomersAreVouchedFor),
    ("release-of-another-lease", ReleasesFreeTheirOwn),
    ("asking-again-is-a-new-request", SameAnswerAgain),
    ("asking-again-is-a-new-request", OneAllocationEach),
    ("another-subnets-address", AnswersFitTheQuestion),
    ("nobody-looks-at-the-time", EveryRequestAnswered),
    ("one-refusal-is-enough", NoSpaceIsTrue),
    ("rests-in-memory-only", ReleasedAddressesRest),
    ("merged-by-owner", RingsJoinInAnyOrder),
    ("waiting-list-leaks", NothingGrowsWithoutBound),
    ("news-not-broadcast", NewsTravelsFast),
    ("nothing-is-reconciled", ConvergesInTime),
    ("nothing-is-reconciled", Convergence),
    ("released-and-lost", NothingLeaks),
    ("restart-frees-leased-addresses", RisesFromEveryRecord),
    ("claims-end-with-their-host", AdoptedClaimsStay),
    ("routes-lead-to-the-writer", RoutesLeadToTheContainers),
]


def _fenced_in_word_only(history: History, reason: str, **_: bool) -> None:
    history._effects.change(PutMeta("fenced", reason))


def _epoch_of_a_newcomer(possession: Possession, epoch: int) -> None:
    possession.epoch = max(epoch, possession.epoch)
    possession._effects.change(PutMeta("epoch", "1"))


def _agreed_and_forgotten(disputes: Disputes, holder: str, dispute: Dispute) -> None:
    disputes.effects.send(holder, Disputed(dispute.number, disputes._view(disputes.me, dispute.ranges)))


end_of_pledge = Pledges.end


def _stays_bound_to_others(pledges: Pledges, coordinator: str) -> None:
    if coordinator == pledges.me:
        end_of_pledge(pledges, coordinator)


PLANTED: list[tuple[str, dict[tuple[type, str], Callable[..., object]], type[Checker]]] = [
    ("rollback", {(History, "fence"): _fenced_in_word_only}, FencedIssuesNothing),
    (
        "rollback",
        {(CommitHistory, "objection"): lambda *_: "", (Possession, "_check_own_writes"): lambda *_: None},
        LostMemoryIsNoticed,
    ),
    ("wrong-removal", {(Disputes, "raised"): _agreed_and_forgotten}, DoubtfulIsListed),
    ("removal", {(Pledges, "electorate"): lambda *_: []}, TakeoversWerePromised),
    ("wrong-removal", {(Donor, "eligible"): lambda *_: True}, PromisesAreKept),
    ("removal", {(Possession, "raise_epoch"): _epoch_of_a_newcomer}, EpochsAndStandingsGoOn),
    ("removal", {(Pledges, "end"): _stays_bound_to_others}, NothingStaysSuspended),
]
"""Bugs in departures and returns of hosts: the fault that reveals each, the replaced function, and the checker."""


@pytest.mark.beyond_ci
@pytest.mark.parametrize(("faults", "planted", "checker"), PLANTED, ids=lambda v: getattr(v, "__name__", ""))
def test_a_bug_in_how_hosts_go_is_caught_by_the_checker_meant_for_it(
    monkeypatch: pytest.MonkeyPatch,
    faults: str,
    planted: dict[tuple[type, str], Callable[..., object]],
    checker: type[Checker],
) -> None:
    for (owner, name), replacement in planted.items():
        monkeypatch.setattr(owner, name, replacement)
    monkeypatch.setattr(sim.assembly, "all_checkers", lambda world: [checker(world)])
    monkeypatch.setattr(sim.runs.run, "WHAT_IF", 0)

    for seed in range(2 * SEEDS):
        violation = run(Plan(seed, faults=faults)).violation
        if violation:
            break

    assert violation is not None, f"not caught within {2 * SEEDS} seeds"
    assert violation.startswith(checker.__name__), violation


@pytest.mark.beyond_ci
@pytest.mark.parametrize(("mutant", "checker"), PAIRS, ids=lambda value: getattr(value, "__name__", value))
def test_a_planted_bug_is_caught_by_the_checker_meant_for_it(
    monkeypatch: pytest.MonkeyPatch, mutant: str, checker: type[Checker]
) -> None:
    monkeypatch.setattr(sim.assembly, "all_checkers", lambda world: [checker(world)])
    monkeypatch.setattr(sim.runs.run, "WHAT_IF", 0)
    plan = shown(MUTANTS[mutant])

    for seed in range(plan.seed, plan.seed + SEEDS):
        violation = run(replace(plan, seed=seed)).violation
        if violation:
            break

    assert violation is not None, f"not caught within {SEEDS} seeds"
    assert violation.startswith(checker.__name__), violation


def test_an_answer_to_a_user_before_the_copies_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LastingRules, "_needed", lambda *_: 0)

    violation = run(Plan(0, faults="none", copies=2)).violation

    assert violation is not None
    assert violation.startswith("LastingLeasesLast"), violation


@pytest.mark.beyond_ci
@pytest.mark.parametrize("mutant", ["pools-are-open-to-all", "ignores-tags", "issues-unmanaged-addresses"])
def test_a_host_that_ignores_the_address_plan_is_noticed(mutant: str) -> None:
    results = [run(Plan(seed, seconds=40, faults="none", copies=2, mutant=mutant)) for seed in PLANNED]

    found = {result.checker for result in results if result.violation}
    assert found & {"PoolsAreRespected", "AnswersFitTheQuestion"}, found


def test_an_answer_to_a_claim_before_its_copy_is_noticed() -> None:
    with applied("claims-answered-before-their-copy"):
        world = world_of(3)
        world.run_for(10_000)

        with pytest.raises(Violation, match=ClaimsAreCopiedFirst.__name__):
            answer(world, "h1", Allocate("printer", None, 5_000, STATIC))


def test_a_leaver_that_frees_a_claim_is_noticed() -> None:
    with applied("leaver-frees-its-claims"):
        world = world_of(3)
        answer(world, "h1", Allocate("printer", None, 5_000, STATIC))

        with pytest.raises(Violation, match=LeaversKeepClaims.__name__):
            answer(world, "h1", Leave(5_000, drop_leases=True))


def test_a_lease_in_the_block_of_an_engine_is_noticed() -> None:
    with applied("lent-block-serves-others"):
        world = world_of(1)
        block = answer(world, "h1", AllocateBlock("podman:web", 28, None, 5_000, {RETURNED_BY: "remove"})).lease

        with pytest.raises(Violation, match=EnginesKeepTheirBlocks.__name__):
            answer(world, "h1", Allocate("vm", block.block, 5_000))


def test_what_a_claim_leaves_of_a_conflict_is_no_new_one() -> None:
    world = World(hosts=1)
    host, checker = world.hosts["h1"], NobodyIsContested(world)
    left = PutConflict(Conflict(1, 9, ("h1", "h2"), 0, "h2"))

    checker.changed(host, None, [], (DropConflict(1, 33), left))

    new: list[tuple[Change, ...]] = [(left,), (DropConflict(2, 33), left)]
    for changes in new:
        with pytest.raises(Violation):
            checker.changed(host, None, [], changes)


@pytest.mark.beyond_ci
def test_ranges_whose_owner_is_off_are_allowed_for() -> None:
    assert run(Plan(2510893, 4, faults="careful")).violation is None


@pytest.mark.parametrize(("whole", "stays"), [("10.0.0.0/27", True), ("10.0.0.0/24", False)])
def test_ranges_of_a_host_with_few_free_addresses_are_allowed_for(whole: str, stays: bool) -> None:
    world = World(hosts=1, address_range=whole, init="consensus=1")
    submit(world, "h1", Prime(10_000))
    world.run_for(10_000)
    start = world.address_range.start

    assert RingStaysSmall(world)._stays(Range(start + 4, start + 8), world.hosts["h1"].peer) is stays


def test_no_checker_is_left_out() -> None:
    kinds = {type(checker) for checker in all_checkers(World(hosts=0))} | {RisesFromEveryRecord}
    kinds -= {LastingLeasesLast, PoolsAreRespected, OnlyDeletedIsForgotten}  # they have tests of their own
    kinds -= {ClaimsAreCopiedFirst, EnginesKeepTheirBlocks, LeaversKeepClaims}  # these too

    assert {checker for _, checker in PAIRS} | {checker for *_, checker in PLANTED} == kinds
