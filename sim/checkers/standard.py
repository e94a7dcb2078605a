"""The checkers that watch every ordinary run, in the order in which they see each event."""

from sim.checkers.base import Checker
from sim.checkers.core.bounds import NothingGrowsWithoutBound
from sim.checkers.core.durability import AcknowledgedIsDurable
from sim.checkers.core.records import OneRecordAStep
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
from sim.world.cluster import BareWorld


def all_checkers(world: BareWorld) -> list[Checker]:
    """New checkers for one run."""
    kinds = (
        OneRingIsFormed,
        NoAddressPossessedTwice,
        NobodyIsContested,
        TakeoversWerePromised,
        OnlyTheSilentAreRemoved,
        RangesAreAgreedOn,
        NewRangesAreKnownToTwo,
        PromisesAreKept,
        EpochsAndStandingsGoOn,
        FencedIssuesNothing,
        LostMemoryIsNoticed,
        DoubtfulIsListed,
        NoAddressLeasedTwice,
        LeasesInsidePossession,
        EveryLeaseWasAskedFor,
        NothingIsHalfDone,
        AcknowledgedIsDurable,
        NobodyWasToldTwice,
        LastingLeasesLast,
        AdoptedClaimsStay,
        ClaimsAreCopiedFirst,
        LeaversKeepClaims,
        EnginesKeepTheirBlocks,
        PoolsAreRespected,
        OnlyDeletedIsForgotten,
        DiskHoldsWhatMemoryDoes,
        OneRecordAStep,
        StartsAreCounted,
        SpaceIsGrantedOnce,
        PrefetchLeavesSome,
        NewcomersAreVouchedFor,
        ReleasesFreeTheirOwn,
        SameAnswerAgain,
        OneAllocationEach,
        AnswersFitTheQuestion,
        EveryRequestAnswered,
        NoSpaceIsTrue,
        ReleasedAddressesRest,
        RingsJoinInAnyOrder,
        NothingGrowsWithoutBound,
        NewsTravelsFast,
        ConvergesInTime,
        Convergence,
        NothingLeaks,
        NothingStaysSuspended,
        RingStaysSmall,
        RoutesLeadToTheContainers,
    )
    return [kind(world) for kind in kinds]
