"""Mutants of `core/lasting`: the leases that outlive a host."""

from ringipam.core.lasting.answers import LastingAnswers
from ringipam.core.lasting.confirmations import Confirmations
from ringipam.core.lasting.lasting import ConfirmationSteps
from ringipam.core.lasting.moves import Moves
from ringipam.core.lasting.name_clashes import MachineNameClashes
from ringipam.core.lasting.other_ring import LeasesFromOtherRing
from ringipam.core.lasting.register import Register
from ringipam.core.lasting.removed_hosts import RemovedHostFilter
from ringipam.core.lasting.rules import LastingRules
from sim.mutation import Edit, Mutant, Shown, caught_by_tests, one_user

MUTANTS = (
    one_user(
        "S29",
        "confirmation-joins-an-earlier-one",
        77,
        "A late release ends a lease that its holder has asked for again while another request was running.",
        Edit(Confirmations._decide, "and task.keeps_lease", "and False"),
    ),
    one_user(
        "S29",
        "late-messages-win",
        103,
        "A message that comes late replaces a newer change.",
        Edit(Register.put, "known is not None and known.stamp >= change.stamp", "known == change"),
    ),
    Mutant(
        "removed-host-replaces-a-lease",
        "S29",
        "A removed host brings back a takeover that nobody had heard of, and with it the former user of an address.",
        ("RemovedCoordinatorChangesNoLease",),
        (Edit(RemovedHostFilter._undoes, "return replaces_or_revives", "return False"),),
        shown=Shown(251, seconds=80),
        features=True,
    ),
    one_user(
        "S29",
        "free-before-the-release-is-confirmed",
        89,
        "The address of a user is free as soon as somebody asks for its release.",
        Edit(LastingRules.is_confirmed, "return ", "return task.release or "),
    ),
    one_user(
        "S29",
        "late-release-ends-a-confirmed-lease",
        26,
        "The release of a lease, repeated late, ends it although its holder has asked for it again.",
        Edit(LastingRules._why_not_request, "ends and known.number > task.known", "False"),
    ),
)

TESTED = (
    caught_by_tests(
        "S29",
        "failed-request-ends-a-told-lease",
        "A failed request for the address of a machine releases the lease that a repeated one was told.",
        Edit(LastingAnswers._confirmed, " and not self._lasting.was_returned(lease)", ""),
    ),
    caught_by_tests(
        "S29",
        "late-release-ends-the-next-lease",
        "The release of a former lease, repeated late, ends the lease that has the address now.",
        Edit(Confirmations.asked, "replace(known.lease, lease=message.lease)", "known.lease"),
    ),
    caught_by_tests(
        "S29",
        "release-outlives-its-caller",
        "The removal of a machine goes on without its caller, and ends a lease that was confirmed since.",
        Edit(Confirmations._advance, "if not task.is_wanted():", "if False:"),
    ),
    caught_by_tests(
        "S29",
        "old-answer-confirms",
        "A user is told of a lease that has ended, as the owner repeats an earlier answer.",
        Edit(Confirmations.answered, ", self.rules.why_not_done(task)", ""),
    ),
    caught_by_tests(
        "S29",
        "answer-to-another-question",
        "A host with an old disk is given the answer to a question that it has forgotten.",
        Edit(Confirmations.asked, ", message.lease, message.known, message.release, *message.labels.items()", ""),
        Edit(Confirmations._ask, "= self._counter", "= self._plain = getattr(self, '_plain', 0) + 1"),
    ),
    caught_by_tests(
        "V6",
        "newcomers-are-not-asked",
        "The address of a group is free without a word of a member that only other members know.",
        Edit(Confirmations.answered, "self.members.learn_names(answer.members, sender)", "pass"),
    ),
    caught_by_tests(
        "V6",
        "second-change-of-mode-does-not-wait",
        "A mode that changes again while it is being confirmed holds without a word of the hosts that are cut off.",
        Edit(ConfirmationSteps.settle, "if first != final and", "if False and"),
        Edit(LastingRules._why_not_request, "if not have_stopped and self.users_of", "if False and self.users_of"),
    ),
    caught_by_tests(
        "S36",
        "former-name-means-the-namesake",
        "A request for a machine that has become a device gets or frees the address of its namesake.",
        Edit(MachineNameClashes.check_one_meaning, "machine_of(holder)", '""'),
    ),
    caught_by_tests(
        "S36",
        "brought-machine-is-its-unknown-namesake",
        "A machine from another ring gets the address of one with its name and without a MAC address.",
        Edit(MachineNameClashes._has_unknown_namesake, "bool(known) and", "False and"),
    ),
    caught_by_tests(
        "S36",
        "unknown-hardware-is-its-namesake",
        "A machine gets the address that one with its name and without a MAC address has brought from another ring.",
        Edit(MachineNameClashes.as_brought, "if lease.first_mac or", "if True or"),
    ),
    caught_by_tests(
        "S36",
        "kept-before-the-owner-knows",
        "Later hosts leave a user to the first one, which has failed before it told the owner of the address.",
        Edit(LeasesFromOtherRing._dismiss_others, "if self._has(kept) and", "if False and"),
    ),
    caught_by_tests(
        "S36",
        "released-user-is-kept-again",
        "A host brings a user again that was released there before the owner knew of it.",
        Edit(LeasesFromOtherRing._is_custodian, " or lease.lease in self._kept_here", ""),
    ),
    caught_by_tests(
        "S36",
        "old-disk-keeps-no-user",
        "The others leave a brought user to a host whose old disk lacks the lease.",
        Edit(LeasesFromOtherRing._check, "self._insist_on(self._lasting.name_clashes.as_brought(lease))", "pass"),
    ),
    caught_by_tests(
        "S29",
        "answers-without-copies",
        "A user is told of a lease, or of its end, before any other host has stored that.",
        Edit(LastingRules._needed, "max(1, able)", "0"),
    ),
    caught_by_tests(
        "S29",
        "confirms-for-targets",
        "A member that has agreed to the removal of a host confirms a lease of that host.",
        Edit(LastingRules.why_not_copy, "if self.members.may_be_removed(sender):", "if False:"),
    ),
    caught_by_tests(
        "S29",
        "confirms-older-claims",
        "A member confirms a lease of an address that has another owner by now.",
        Edit(
            LastingRules.why_not_copy,
            "if newer or any(self.possession.ring.at(change.address) > change.claim for change in message.changes):",
            "if newer:",
        ),
    ),
    caught_by_tests(
        "S29",
        "confirms-older-changes",
        "A member confirms a lease that was given back since.",
        Edit(LastingRules.why_not_copy, "if newer or", "if"),
    ),
    caught_by_tests(
        "S29",
        "newcomers-keep-copies",
        "A host that no removal would ask counts as a holder of a copy.",
        Edit(LastingRules.is_copied, "filter(self._donor.has_witness, self.others())", "self.others()"),
    ),
    caught_by_tests(
        "S30",
        "owner-trusts-the-newcomer",
        "The owner ends a lease that is still offered, as the host that asks knows no DHCP server.",
        Edit(LastingRules._why_not_request, "if ends and not have_stopped", "if False"),
    ),
    caught_by_tests(
        "S29",
        "late-detach-wins",
        "A late `machine detach` undoes a later `attach`.",
        Edit(LastingRules._why_not_request, "task.detaches", "False"),
    ),
    caught_by_tests(
        "S47",
        "two-hosts-win-a-guest",
        "The owner stores a move that does not follow the latest one.",
        Edit(LastingRules._why_not_request, "PLACE in task.labels", "False"),
    ),
    caught_by_tests(
        "S47",
        "silent-host-loses-its-guest",
        "A guest moves away from a host that does not answer.",
        Edit(Moves._heard, "elif exchange.silent", "elif False"),
    ),
    caught_by_tests(
        "S47",
        "connected-guest-moves",
        "A host lets a guest go that has a link.",
        Edit(Moves._answer_question, "verb.is_connected or ", ""),
    ),
    caught_by_tests(
        "S47",
        "old-look-frees-a-guest",
        "A host lets a guest go that was admitted after the look into the kernel.",
        Edit(Moves._answer_question, " or was_admitted_since", ""),
    ),
    caught_by_tests(
        "S47",
        "arriving-guest-is-free",
        "A host lets a guest go while its own move waits for the confirmation.",
        Edit(Moves._answer_question, " or lease.lease in self._moving", ""),
    ),
    caught_by_tests(
        "S47",
        "stay-is-not-stored",
        "After a restart, a host forgets its callers, and that it has let a guest go.",
        Edit(Moves._store, "self.effects.put(keys.STAYS.of(lease.at), stay)", "pass"),
    ),
    caught_by_tests(
        "S47",
        "successor-is-not-asked",
        "A guest moves away from a host that has lost its data, but not its links.",
        Edit(Moves._who_may_have, "name_of(peer) == place.host", "False"),
    ),
    caught_by_tests(
        "S47",
        "unconfirmed-move-counts",
        "A host admits a guest whose move it has only heard of.",
        Edit(Moves._has, "not moved_to(change.lease)", "True"),
    ),
)
