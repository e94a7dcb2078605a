"""Mutants of `core/rounds`: leaving, removals and new ranges."""

from __future__ import annotations

from ringipam.core.rounds.leaving import Leaving
from ringipam.core.rounds.outcomes import Outcomes
from ringipam.core.rounds.pledges import Pledges
from ringipam.core.rounds.rounds import Rounds
from ringipam.core.rounds.scopes import Scopes
from ringipam.core.rounds.unannounced import UnannouncedTakeover
from sim.mutants.mutant import Edit, Explored, Mutant, Shown, caught_by_tests, one_user

_BY = ("explore",)

MUTANTS = (
    Mutant(
        "gone-before-the-heirs-have-it",
        "S11",
        "A leaver does not wait until its heirs have confirmed what they were given.",
        _BY,
        (Edit(Leaving._advance, "not self._missing(departure) and not self._owned()", "not self._owned()"),),
        explored=Explored("leave", 8, "stranded", ends_well=True),
    ),
    Mutant(
        "unfinished-rounds-are-kept",
        "S9",
        "A restarted coordinator does not abort what it had not committed.",
        ("NothingStaysSuspended",),
        (Edit(Outcomes.start, "if not found.done", "if False"),),
        shown=Shown(37, seconds=20, hosts=3, faults="range-add"),
        standard=False,
    ),
    Mutant(
        "new-range-issued-at-once",
        "design, ranges",
        "Who adds a range issues from it before another member has stored that.",
        ("NewRangesAreKnownToTwo",),
        (Edit(Outcomes.withhold, "if not self.pledges.electorate(()):", "if True:"),),
        shown=Shown(13, seconds=20, hosts=3, faults="range-add"),
        standard=False,
    ),
    Mutant(
        "unheard-removal-counts",
        "S10",
        "A coordinator issues the addresses of a host that has gone on as a member, as nobody heard of its removal.",
        ("UnheardRemovalIsInDoubt",),
        (Edit(Outcomes._doubt_takeover, "if not running:", "if True:"),),
        shown=Shown(122, seconds=80),
        features=True,
    ),
    Mutant(
        "bound-to-many",
        "S9",
        "A member promises one round after the other, whoever it is bound to.",
        _BY,
        (Edit(Pledges.other_coordinator, "return other", "continue"),),
        explored=Explored("removal", 10, "both possess", turns="1122221112"),
    ),
    Mutant(
        "unbound-before-the-takeover",
        "S9",
        "Members are bound no longer when they hear that a round was done, before they have joined what came of it.",
        _BY,
        (Edit(Pledges.over, "if message.done:", "if False:"),),
        explored=Explored("late-grant", 16, "both possess", turns="2131331311222112"),
    ),
    Mutant(
        "range-promised-to-two",
        "S9",
        "A member that is bound to one who adds a range promises the same to another.",
        ("explore",),
        (
            Edit(Pledges.other_coordinator, "return other", "if targets:\n                return other"),
            Edit(Pledges._objection_to_round, "if ask.epoch <= self.possession.epoch:", "if False:"),
        ),
        explored=Explored("two-add-a-range", 11, "a conflict was recorded", turns="13122131222"),
    ),
    Mutant(
        "epoch-not-balloted",
        "S9",
        "A coordinator takes the epoch above those that its own ring shows, and members promise any.",
        _BY,
        (
            Edit(
                Rounds._begin,
                "self.possession.epoch + 1",
                "1 + max(claim.epoch for _, claim in self.possession.ring.tokens())",
            ),
            Edit(Pledges._objection_to_round, "if ask.epoch <= self.possession.epoch:", "if False:"),
            Edit(Pledges._objection_to_round, "if self.possession.epoch > ask.epoch:", "if False:"),
        ),
        explored=Explored("removal-upon-removal", 14, "a conflict was recorded", turns="33321311312322"),
    ),
    Mutant(
        "coordinator-asks-nobody",
        "design, removal",
        "A coordinator does not wait for the members' answers.",
        _BY,
        (Edit(Rounds._conclude, "if missing:", "if False:"),),
        explored=Explored("late-grant", 10, "both possess", turns="2131331231"),
    ),
    Mutant(
        "silence-is-enough",
        "S24",
        "A host that is only out of reach is removed, though nobody said that it is off.",
        ("OnlyTheSilentAreRemoved",),
        (Edit(Rounds.remove, "if verb.dry_run or not verb.off:", "if verb.dry_run:"),),
        shown=Shown(0, faults="careful-removal"),
        standard=False,
    ),
    Mutant(
        "first-answers-are-enough",
        "S24",
        "A removal concludes on what members said at its beginning, though one hears the host by now.",
        ("OnlyTheSilentAreRemoved",),
        (
            Edit(Rounds._conclude, "if current.force or", "if True or"),
            Edit(Rounds._conclude, "if alive := self._alive(current):", "if alive := ():"),
        ),
        shown=Shown(7, hosts=4, faults="switched-on-again"),
        standard=False,
    ),
    Mutant(
        "range-without-a-member",
        "design, ranges",
        "A range is added though a member that cannot be reached has not promised it.",
        ("TakeoversWerePromised",),
        (
            Edit(
                Rounds._conclude,
                "missing = [peer for peer in electorate if peer not in current.views]",
                "missing = [peer for peer in electorate if peer not in current.views"
                " and (current.targets or self.members.reachable(peer))]",
            ),
        ),
        shown=Shown(3, seconds=20, hosts=4, faults="range-add,crash,split"),
        standard=False,
    ),
    Mutant(
        "refused-range-called-added",
        "design, ranges",
        "Who adds a range is told that it was added, though another one was, with which it has addresses in common.",
        ("RangesAreAgreedOn",),
        (Edit(Rounds._fulfilled, " and request.added", ""),),
        shown=Shown(7, seconds=20, hosts=3, faults="range-add"),
        standard=False,
    ),
    Mutant(
        "grants-of-the-dead-are-passed-over",
        "S8",
        "A takeover covers what the dead own, and not what they wrote and nobody possesses.",
        _BY,
        (Edit(Scopes.to_take, "return difference([whole], kept)", "return []"),),
        explored=Explored("late-grant-known", 18, "never possesses it", ends_well=True, turns="311321133131212"),
    ),
    one_user(
        "S8",
        "leased-addresses-taken-over",
        82,
        "The coordinator of a removal keeps the addresses that the host behind the removed peer still leases.",
        Edit(Scopes.divided, "in view.leased:", "in ():"),
    ),
    Mutant(
        "unheard-takeover-is-issued",
        "S10",
        "A coordinator that has failed during a removal comes back cut off, and issues what it took.",
        ("UnheardTakeoverIsWithheld",),
        (Edit(UnannouncedTakeover.start, "in self._taken():", "in ():"),),
        shown=Shown(144, seconds=80),
        features=True,
    ),
)

TESTED = (
    caught_by_tests(
        "S11",
        "ranges-given-before-all-promised",
        "A leaver gives its ranges away before all members have promised to grant it nothing.",
        Edit(Leaving._advance, "    if not self._missing(departure):\n", "    if True:\n"),
    ),
    caught_by_tests(
        "S11",
        "leaver-not-shown-what-it-owns",
        "A leaver does not learn from the members what it owns.",
        Edit(Leaving.said, "self.possession.join(farewell.segments, peer)", "pass"),
    ),
    caught_by_tests(
        "S11",
        "heirs-not-asked",
        "A leaver gives ranges to members that did not consent.",
        Edit(Leaving._bequeath, "departure.willing.get(peer) and ", ""),
    ),
    caught_by_tests(
        "S11",
        "leavers-inherit",
        "A host that leaves consents to be the heir of another one.",
        Edit(Leaving.departed, "and self.members.me.standing is Standing.MEMBER", ""),
    ),
    caught_by_tests(
        "S11",
        "left-during-a-removal",
        "A coordinator lets a member leave whose view its removal counts on.",
        Edit(Leaving.departed, "self._rounds.coordinating or ", ""),
    ),
    caught_by_tests(
        "S11",
        "heirs-of-the-fenced",
        "A member consents to be the heir of a host whose removal it has promised.",
        Edit(Leaving.departed, " or self.members.is_fenced_off(leaver)", ""),
    ),
    caught_by_tests(
        "S11",
        "leaves-while-bound",
        "A leaver goes although it is bound to a removal.",
        Edit(Leaving._advance, " and not self._pledges.bound", ""),
    ),
    caught_by_tests(
        "S11",
        "former-processes-confirm",
        "A leaver takes answers to its former process for answers to this one.",
        Edit(Leaving._new_departure, "(self.history.boot << 32) + 1", "1"),
    ),
    caught_by_tests(
        "S23",
        "the-fenced-inherit",
        "A fenced member consents to be an heir.",
        Edit(Leaving.departed, "is_willing = not self.history.on_hold and", "is_willing ="),
    ),
    caught_by_tests(
        "S29",
        "heirs-are-not-told",
        "A host that leaves gives its ranges to hosts that do not know the lasting leases in them.",
        Edit(Leaving.said, "if farewell.register != self.register.whole:", "if False:"),
    ),
    caught_by_tests(
        "S41",
        "leave-ends-waiting-claims",
        "A host leaves while claims are still to come back.",
        Edit(Leaving._check_recovered, "self._after_reboot.named()", "''"),
    ),
    caught_by_tests(
        "S36",
        "leaves-with-the-last-record",
        "A host leaves although no other one knows a user that it has brought.",
        Edit(Leaving._check, "self._check_lasting(verb)", "pass"),
    ),
    caught_by_tests(
        "S11",
        "plan-leaves-with-its-host",
        "A host leaves before any other one knows its last change of the plan.",
        Edit(Leaving.said, "if farewell.documents", "if False and farewell.documents"),
    ),
    caught_by_tests(
        "S9",
        "no-coordinator-gives-way",
        "If two coordinators compete, neither aborts its round.",
        Edit(Pledges._objection_to_round, "rival == self.me and coordinator < self.me", "False"),
    ),
    caught_by_tests(
        "S10",
        "removed-hosts-not-removed-again",
        "A removal does not cover what hosts own that were removed before.",
        Edit(Pledges.removed_or_target, "peer in targets or self.members.gone(peer)", "False"),
    ),
    caught_by_tests(
        "S24",
        "members-hide-whom-they-hear",
        "A member promises the removal of a host that it hears.",
        Edit(Pledges._objection, "if not ask.force and (heard := self.linked(ask.targets)):", "if heard := ():"),
    ),
    caught_by_tests(
        "design, removal",
        "bound-to-a-silent-coordinator",
        "Members stay bound to a coordinator that has died, and do not serve the living host it wanted to remove.",
        Edit(Pledges._query, " or asked > QUERIES_MAX", ""),
    ),
    caught_by_tests(
        "design, removal",
        "asking-coordinators-count-as-silent",
        "Members release themselves from a coordinator that still asks them.",
        Edit(Pledges.asked, "self._queries.pop(coordinator, None)", "pass"),
    ),
    caught_by_tests(
        "S23",
        "the-fenced-promise",
        "A fenced member promises removals.",
        Edit(Pledges._objection, "if hold := self.history.on_hold_without(ask.targets):", 'if hold := "":'),
    ),
    caught_by_tests(
        "S29",
        "trusts-released-targets",
        "A member confirms leases of a host again as soon as it has released it from a removal.",
        Edit(Pledges._release_living, "or any(peer not in silent and not self.members.gone(peer)", "or any(False"),
    ),
    caught_by_tests(
        "S29",
        "promises-hide-lasting-leases",
        "A member does not show its copies to the coordinator of a removal.",
        Edit(Pledges._view, "if self.register.digest(wanted) != ask.register:", "if False:"),
    ),
    caught_by_tests(
        "S8",
        "suspended-leases-are-not-told",
        "A takeover includes the address of a running container, as its grant came during the removal.",
        Edit(Pledges.leased_not_possessed, ", *suspended,", ","),
    ),
    caught_by_tests(
        "S26",
        "range-takes-a-lost-lease",
        "A new range makes an address by routes free whose lease was lost.",
        Edit(Pledges.leased_not_possessed, ", lost)", ")"),
    ),
    caught_by_tests(
        "S4",
        "members-of-members-not-asked",
        "A coordinator does not ask the members that only other members know.",
        Edit(Rounds.promised, "self.members.learn_names(promise.members, member)", "pass"),
    ),
    caught_by_tests(
        "S9",
        "aborted-rounds-go-on",
        "A coordinator goes on with a round that it has aborted.",
        Edit(Rounds._abort, "current, self._current = self._current, None", "current = self._current"),
        Edit(Rounds._abort, "self._outcomes.drop(current.epoch)", "self.pledges.end(self.me)"),
    ),
    caught_by_tests(
        "S10",
        "removals-not-repeated",
        "A second removal of the same host does nothing.",
        Edit(Rounds._fulfilled, "request.needs_round or ", ""),
    ),
    caught_by_tests(
        "S24",
        "old-answers-count",
        "A coordinator does not ask again when the members' answers are old.",
        Edit(
            Rounds._conclude,
            "if current.force or self.effects.now <= current.valid_from_ms + ANSWER_VALID_MS:",
            "if True:",
        ),
    ),
    caught_by_tests(
        "S24",
        "answers-to-former-questions-count",
        "A coordinator that asks again keeps the answers to its former question.",
        Edit(Rounds._conclude, "current.views.clear()", "pass"),
    ),
    caught_by_tests(
        "S24",
        "coordinator-ignores-its-own-link",
        "A coordinator removes a host that it hears itself.",
        Edit(Rounds._conclude, "if alive := self._alive(current):", "if alive := ():"),
    ),
    caught_by_tests(
        "S23",
        "the-fenced-take-over",
        "A coordinator that is fenced off during a removal takes ranges over.",
        Edit(Rounds._advance, "if self.history.fenced:", "if False:"),
    ),
    caught_by_tests(
        "S29",
        "outcome-tells-only-what-was-taken",
        "A member does not learn from the outcome of a removal what the target had granted to others.",
        Edit(Rounds._take_over, "whole = scope if current.range is None", "whole = ranges if current.range is None"),
    ),
    caught_by_tests(
        "S8",
        "possessed-ranges-taken-over",
        "A takeover includes ranges that a member possesses.",
        Edit(Scopes.to_take, "return difference([whole], kept)", "return [whole]"),
    ),
    caught_by_tests(
        "S8",
        "removal-picks-one-of-two-holders",
        "A removal gives an address that two members lease to one of them, which does not hear of the other.",
        Edit(Scopes.contested, "= current.range is None or first", "= first"),
    ),
    caught_by_tests(
        "S8",
        "removal-sees-only-the-lasting-lease",
        "A removal takes the address of a user, and forgets that a member has it too.",
        Edit(Scopes.contested, "return beside_lasting + leased_twice", "return leased_twice"),
    ),
    caught_by_tests(
        "S8",
        "rough-report-gets-a-leased-address",
        "A host with too many leases for a message gets the address of another one's container in a new range.",
        Edit(Scopes.contested, " or first in rough or second in rough", ""),
    ),
    caught_by_tests(
        "S8",
        "two-routed-leases-count-as-one",
        "A new range gives an address that two hosts lease by routes to one of them, without a conflict.",
        Edit(Scopes.contested, "routed.within(*both)", "()"),
    ),
    caught_by_tests(
        "S10",
        "leftovers-of-a-running-host-are-free",
        "The removal of one host frees what another one was granted after its own removal.",
        Edit(Scopes.of_running, "if segment.claim.owner in running", "if False"),
    ),
)
