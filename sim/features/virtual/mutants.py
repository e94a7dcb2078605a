"""Mutants of the rules by which a virtual address is up once. Exploration, seeds and unit tests catch them."""

from ringipam.core.holders.holders import Holders
from ringipam.core.holders.kinds.virtual import GroupUse
from ringipam.core.identity.history import History
from ringipam.core.outbox import Outbox
from ringipam.core.passing import Passing, send_probe
from ringipam.core.plan.pools import Pools
from ringipam.core.rounds.leaving import Leaving
from ringipam.core.rounds.scopes import Scopes
from ringipam.features.virtual.groups import Groups
from ringipam.features.virtual.support import Supporter
from ringipam.features.virtual.voters import Voters
from sim.mutation import Edit, Explored, Mutant, Shown, caught_by_tests, one_user

TURNS = {
    "votes-while-silent": "abb00b11ccc22",
    "counts-late-answers": "111211122",
    "answers-for-replaced-voters": "abbc00bc1122",
    "numbers-beats-anew": "12212212",
    "forgets-what-it-allowed": "12111122",
    "gives-up-what-is-up": "12111122",
    "votes-on-a-new-set-at-once": "abbb11cc22",
}
"""`Explored.turns` of those for which the whole search takes long."""


def _explored(rule: str, name: str, does: str, world: str, steps: int, *edits: Edit, found: str = "is up on") -> Mutant:
    explored = Explored(world, steps, found, turns=TURNS.get(name, ""))
    return Mutant(name, rule, does, ("explore",), edits, explored=explored)


MUTANTS = (
    Mutant(
        "beats-pass-every-record",
        "S43",
        "Beats and renewals also pass the records that they depend on.",
        ("OneRecordAStep",),
        (Edit(Passing.is_passable, "if all(map(self._is_unrelated, changes)):", "if True:"),),
        shown=Shown(0, seconds=80),
        features=True,
    ),
    Mutant(
        "positions-pass-their-record",
        "S43",
        "A probe tells a position that is not on disk yet.",
        ("OneRecordAStep",),
        (Edit(send_probe, "if not isinstance(body, Ping | Ack) or body.position is None:", "if True:"),),
        shown=Shown(0, seconds=80),
        features=True,
    ),
    _explored(
        "V1",
        "supports-two-hosts",
        "A voter supports everybody who asks.",
        "lease",
        6,
        Edit(
            Supporter.answer,
            "supports_another = known is not None and known.peer != sender and known.until_ms > now",
            "supports_another = False",
        ),
    ),
    _explored(
        "V1",
        "votes-at-once-after-a-start",
        "A voter that has forgotten whom it supports answers at once.",
        "lease",
        7,
        Edit(Voters.may_answer, "self.effects.now >= self.silent_until_ms and ", ""),
    ),
    _explored(
        "V2",
        "needs-no-majority",
        "One voter is enough.",
        "lease",
        4,
        Edit(Groups._until, "len(times) >= majority", "times"),
        Edit(Groups._until, "times[majority - 1]", "times[0]"),
    ),
    _explored(
        "V3",
        "gives-up-what-is-up",
        "Support is given up while the address is still configured.",
        "lease",
        8,
        Edit(Groups._give_up, "if at not in wanted and at not in self._present", "if at not in wanted"),
    ),
    _explored(
        "V3",
        "forgets-what-it-allowed",
        "An address that the daemon is about to configure counts as down.",
        "lease",
        8,
        Edit(Groups._keep, "self._present |= {address for _, address, *_ in up}", "pass"),
    ),
    _explored(
        "V3",
        "counts-late-answers",
        "Answers to beats from before a release count after it.",
        "lease",
        9,
        Edit(Groups._give_up, "self._ignored[address] = self._beat", "pass"),
    ),
    _explored(
        "V3",
        "takes-any-release",
        "A late copy of a release ends newer support.",
        "lease",
        7,
        Edit(Supporter.given_up, " and known.beat <= message.beat", ""),
    ),
    _explored(
        "V4",
        "answers-for-replaced-voters",
        "A voter supports hosts that count its answer for a set that was replaced.",
        "voter-leaves-first",
        12,
        Edit(Supporter.answer, "if beat.voters < voters.number:", "if False:"),
    ),
    _explored(
        "V4",
        "votes-on-a-new-set-at-once",
        "A voter votes for the next set while support in an older one is left.",
        "voter-leaves-first",
        10,
        Edit(Voters._asked, "self.effects.now >= self._learnt_ms + SUPPORT_MS", "True"),
    ),
    _explored(
        "V1",
        "supports-for-half-the-time",
        "A voter supports another host while its answers to the one before still count.",
        "lease",
        7,
        Edit(Supporter.answer, "now + beat.support_ms", "now + beat.support_ms // 2"),
    ),
    _explored(
        "V3",
        "numbers-beats-anew",
        "After a restart the numbers of beats are low again, so that an old release ends their support.",
        "lease",
        8,
        Edit(History.__init__, "keys.BOOTS.read(stored.meta) + 1", "0"),
    ),
    _explored(
        "V4",
        "votes-while-silent",
        "A voter that has forgotten whom it supports votes on the next set.",
        "voter-leaves-first",
        13,
        Edit(Voters._asked, "self.may_answer() and ", ""),
        Edit(Voters._learn, "self._current = voters", "had_voters = self._current.number\n    self._current = voters"),
        Edit(Voters._learn, "= self.effects.now", "= self.effects.now if had_voters else 0"),
    ),
    _explored(
        "V4",
        "votes-on-unknown-voters",
        "A voter votes on the next set before it knows the present one.",
        "voter-leaves-first",
        8,
        Edit(
            Voters._asked,
            "message.voters != self.current.number or self.me not in self.current.members",
            "message.voters < self.current.number",
        ),
        Edit(Voters._asked, "is_ready = is_ready and self._is_stored(message.voters)", "pass"),
    ),
    _explored(
        "V4",
        "refuses-beats-too-early",
        "A voter refuses beats for the present set as soon as it has voted for the next one.",
        "voter-joins",
        1,
        Edit(
            Voters._asked,
            "voted, members = message.ballot, message.members",
            "voted, members = message.ballot, message.members; self._learn(VoterSet(message.voters + 1, members))",
        ),
        found="no set has a majority",
    ),
    _explored(
        "V4",
        "joins-in-silence",
        "A new voter answers nothing for a while, although it has not just started.",
        "voter-joins",
        4,
        Edit(
            Voters._learn,
            "self._current = voters",
            "self.silent_until_ms = self.effects.now + SUPPORT_MS * (self.me not in self._current.members)\n"
            "    self._current = voters",
        ),
        found="no set has a majority",
    ),
    one_user(
        "V6",
        "group-without-a-lease",
        3,
        "A group uses an address that is not leased to it.",
        Edit(
            GroupUse.may_use,
            "return address in self.holders.configured and self.leases.at(address) is None",
            "return True",
        ),
    ),
    one_user(
        "V6",
        "free-before-it-is-down",
        89,
        "An address that left its group is free although members may still have it up.",
        Edit(GroupUse.must_stop, "lease.is_ending or", "False and"),
    ),
    one_user(
        "S32",
        "containers-get-virtual-addresses",
        17,
        "Addresses of groups are issued like all others.",
        Edit(Pools.set, "{*virtual, *self.kept}", "self.kept"),
        Edit(Holders.held_at, ", *self._register.held_within(start, end)", ""),
    ),
)
TESTED = (
    caught_by_tests(
        "S43",
        "beats-pass-the-greeting",
        "A marked message can be the first on its link.",
        Edit(Outbox._passing, "self._led += (effect.link,)", "pass"),
    ),
    caught_by_tests(
        "S40",
        "supports-a-former-address",
        "A host that has missed the deletion of a group gets support for its address outside the ranges.",
        Edit(Supporter.answer, "supports_another or is_doubtful", "supports_another"),
    ),
    caught_by_tests(
        "V2",
        "counts-answers-from-their-arrival",
        "An answer that was on its way for long keeps an address up after the support has ended.",
        Edit(Groups._supported, "max(sent_ms, known", "max(self.effects.now, known"),
    ),
    caught_by_tests(
        "V2",
        "counts-answers-for-other-addresses",
        "An answer also counts for addresses that its beat did not name.",
        Edit(Groups._supported, "in asked - refused:", "in set(self._answers) - refused:"),
    ),
    caught_by_tests(
        "V4",
        "forgets-its-vote",
        "The vote on a set of voters is not on disk.",
        Edit(Voters._asked, "self.effects.put(VOTE, self._vote)", "pass"),
    ),
    caught_by_tests(
        "V5",
        "never-lets-others-try",
        "A host without a majority keeps the voters that support it.",
        Edit(Groups._decide, "now >= end_ms", "False"),
    ),
    caught_by_tests(
        "V2",
        "new-address-without-voters",
        "A group that has just changed to mode `majority` brings a new address up without the voters.",
        Edit(Groups._until, "if address in self._present:", "if True:"),
    ),
    caught_by_tests(
        "S12",
        "groups-ignore-verify",
        "With --on-restart verify, a host brings groups up before anybody has confirmed its data.",
        Edit(Groups._can_have, " and not self._virtual.rules.verifies", ""),
    ),
    caught_by_tests(
        "S12",
        "newcomer-ignores-verify",
        "With --on-restart verify, a new host brings up the groups that it has learned from an old disk.",
        Edit(GroupUse._note_introduced, " or self.possession.awaits_confirmed_owner()", ""),
    ),
    caught_by_tests(
        "V6",
        "passed-lease-is-shared-at-once",
        "A group changes to mode `available` while the group that had its address may be up.",
        Edit(GroupUse.is_second_step, "and lease.is_passed", "and False"),
    ),
    caught_by_tests(
        "V6",
        "clone-speaks-for-its-twin",
        "A clone that has not heard all members says that an address is down, which its twin has up.",
        Edit(History.not_heard, "if self.issued_after and", "if False and"),
    ),
    caught_by_tests(
        "V6",
        "unleased-address-is-granted",
        "A host grants an address that is up there, and has no lease yet.",
        Edit(Holders.configured_within, "sorted(unleased)", "()"),
    ),
    caught_by_tests(
        "V6",
        "unleased-address-goes-to-an-heir",
        "A host that leaves gives away an address that is up there without a lease.",
        Edit(Leaving._shares, "self.holders.configured_within(*within)", "()"),
    ),
    caught_by_tests(
        "V6",
        "new-range-does-not-wait-for-one-holder",
        "Of two hosts with an address of a new range, the one that takes it down can become the owner.",
        Edit(Scopes.sharing, "len(peers) > 1", "False"),
    ),
    caught_by_tests(
        "V6",
        "unknown-newcomer-brings-groups-up",
        "A host that no member knows has a group up, and nobody waits for it when the lease ends.",
        Edit(GroupUse._note_introduced, "owner in heard and not self.members.gone(owner)", "True"),
    ),
    caught_by_tests(
        "V4",
        "removed-voters-end-while-members-are-silent",
        "After a forced removal, voters that were replaced become a majority.",
        Edit(Voters._is_out, "not all(map(self._is_heard, self.members.others()))", "False"),
    ),
    caught_by_tests(
        "V4",
        "stored-members-count-as-heard",
        "A voter that has just started takes a member that is cut off for reachable.",
        Edit(Voters._is_heard, " and member.incarnation > 0", ""),
    ),
    caught_by_tests(
        "S37",
        "late-plan-asks-nobody",
        "A plan that arrives late brings a group up over a container by routes.",
        Edit(GroupUse._is_free_outside, " and has_no_holder", ""),
    ),
)
