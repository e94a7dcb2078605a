"""Mutants that a single message reveals. Unit tests catch them: `python -m sim mutants --check`."""

from __future__ import annotations

from ringipam.core.conflicts.disputes import Disputes
from ringipam.core.holders.admission import Admission
from ringipam.core.holders.book import LeaseBook
from ringipam.core.holders.holders import Holders
from ringipam.core.holders.release_rules import check_not_in_tunnel, check_not_lent
from ringipam.core.holders.table import AddressTable
from ringipam.core.identity.commits import CommitHistory
from ringipam.core.identity.history import History
from ringipam.core.leases.finder import Finder
from ringipam.core.members.election import Election
from ringipam.core.members.gossip import Gossip
from ringipam.core.members.links import Links
from ringipam.core.members.members import Members
from ringipam.core.ownership.donor import Donor
from ringipam.core.ownership.possession import Possession
from ringipam.core.ownership.search import Searches
from ringipam.core.peer import Peer
from ringipam.core.rounds.leaving import Leaving
from ringipam.core.rounds.pledges import Pledges
from ringipam.core.rounds.rounds import Rounds
from ringipam.core.rounds.scopes import Scopes
from sim.mutants.mutant import Edit, caught_by_tests

MUTANTS = (
    # ── blocks ───────────────────────────────────────────────────────────────────────────────────
    caught_by_tests(
        "blocks",
        "blocks-are-no-bar",
        "Addresses of a block are issued to requests that do not name it.",
        Edit(LeaseBook.in_other_blocks, "else self.in_blocks(*subnet)", "else []"),
    ),
    caught_by_tests(
        "blocks",
        "claims-inside-blocks",
        "An address inside a block can be claimed without naming the block.",
        Edit(Holders.holder, "if lease is None and", "if False and"),
    ),
    caught_by_tests(
        "blocks",
        "blocks-overlap",
        "A new block may contain an older one.",
        Edit(Finder._free_block, "*self.leases.in_blocks(*within.range), ", ""),
    ),
    caught_by_tests(
        "blocks",
        "parts-of-blocks-donated",
        "A donor gives away free addresses of a block.",
        Edit(Donor._give_some, "*self.leases.in_blocks(*pieces[0]), ", ""),
    ),
    caught_by_tests(
        "blocks",
        "parts-of-blocks-granted-to-claims",
        "A donor grants an address inside a block to a host that claims it.",
        Edit(Holders.held, "[*blocks, *self.held_at(start, end)]", "self.held_at(start, end)"),
    ),
    # ── removal ──────────────────────────────────────────────────────────────────────────────────
    caught_by_tests(
        "S1",
        "promises-not-durable",
        "A member keeps its promise to a coordinator in memory only.",
        Edit(Members.bind, "self._effects.change(PutPledge(coordinator, pledge))", "pass"),
    ),
    caught_by_tests(
        "S4",
        "members-of-members-not-asked",
        "A coordinator does not ask the members that only other members know.",
        Edit(Rounds.promised, "self.members.learn_names(promise.members, member)", "pass"),
    ),
    caught_by_tests(
        "S8",
        "possessed-ranges-taken-over",
        "A takeover includes ranges that a member possesses.",
        Edit(Scopes.to_take, "return difference([whole], kept)", "return [whole]"),
    ),
    caught_by_tests(
        "S9",
        "no-coordinator-gives-way",
        "If two coordinators compete, neither aborts its round.",
        Edit(Pledges._objection_to_round, "bound == self.me and coordinator < self.me", "False"),
    ),
    caught_by_tests(
        "S9",
        "aborted-rounds-go-on",
        "A coordinator goes on with a round that it has aborted.",
        Edit(Rounds._abort, "current, self._current = self._current, None", "current = self._current"),
        Edit(Rounds._abort, "self._outcomes.drop(current.epoch)", "self.pledges.end(self.me)"),
    ),
    caught_by_tests(
        "S9",
        "epochs-not-durable",
        "The highest epoch that a member has promised is kept in memory only.",
        Edit(Possession.raise_epoch, "self._effects.put(keys.EPOCH, epoch)", "pass"),
    ),
    caught_by_tests(
        "S10",
        "removed-hosts-not-removed-again",
        "A removal does not cover what hosts own that were removed before.",
        Edit(Pledges.removed_or_target, "peer in targets or self.members.gone(peer)", "False"),
    ),
    caught_by_tests(
        "S10",
        "fences-end-with-the-round",
        "A removed host is no longer fenced off once the round is over.",
        Edit(Members.is_fenced_off, "self.gone(peer) or", ""),
    ),
    caught_by_tests(
        "S10",
        "removed-hosts-are-granted-space",
        "A donor grants space to hosts that were removed.",
        Edit(
            Donor.eligible,
            "return not self.members.is_fenced_off(peer) and self.members.stays(peer)",
            "return True",
        ),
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
        "members-hide-whom-they-hear",
        "A member promises the removal of a host that it hears.",
        Edit(Pledges._objection, "if not ask.force and (heard := self.linked(ask.targets)):", "if heard := ():"),
    ),
    caught_by_tests(
        "S24",
        "coordinator-ignores-its-own-link",
        "A coordinator removes a host that it hears itself.",
        Edit(Rounds._conclude, "if alive := self._alive(current):", "if alive := ():"),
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
    # ── leaving ──────────────────────────────────────────────────────────────────────────────────
    caught_by_tests(
        "S11",
        "leaving-not-durable",
        "A host that leaves does not record it.",
        Edit(Members.set_standing, "self._effects.change(PutMember(me.peer, me.address, standing))", "pass"),
    ),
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
    # ── lost memory ──────────────────────────────────────────────────────────────────────────────
    caught_by_tests(
        "S12",
        "commits-only-counted",
        "Histories are compared by their length, not by their hashes.",
        Edit(CommitHistory.objection, "if position.number > self._last_of(position.nonce):", "if False:"),
        Edit(CommitHistory.objection, 'known == position.head else "', 'True else "'),
        Edit(CommitHistory.objection, "if forgotten else", "if True else"),
    ),
    caught_by_tests(
        "S12",
        "positions-not-durable",
        "What a member knows of the others' histories is kept in memory only.",
        Edit(History.save_positions, "self._effects.change(PutPosition(peer, self.positions[peer]))", "pass"),
    ),
    caught_by_tests(
        "S12",
        "positions-told-before-durable",
        "A host tells others of a position in its own history before that is durable.",
        Edit(History.publish_position, "self._effects.change(published)", "pass"),
    ),
    caught_by_tests(
        "S12",
        "recalls-ignored",
        "A host ignores what others remember of its history.",
        Edit(Gossip.recalled, "self.history.confront(recall.position, sender, recall.replica_commit)", "pass"),
    ),
    caught_by_tests(
        "S12",
        "own-unknown-entries-accepted",
        "A host accepts ring entries that it has written and does not know.",
        Edit(Possession._check_own_writes, "new.writer == self._me and", "False and"),
    ),
    caught_by_tests(
        "S12",
        "newcomers-make-others-forget",
        "A member replaces what it knows of a host's history by what a newcomer has heard.",
        Edit(History.note_position, "and (confronted or position.nonce == known.nonce)", ""),
    ),
    caught_by_tests(
        "S12",
        "fence-not-durable",
        "A host that has lost memory is no longer fenced off after a restart.",
        Edit(History.fence, "self._effects.put(keys.FENCED, reason)", "pass"),
    ),
    caught_by_tests(
        "S12",
        "lost-links-do-not-matter",
        "A host that has lost all links issues addresses without being confirmed again.",
        Edit(Gossip.lost, "if peer in self.members and not self._links.neighbours():", "if False:"),
    ),
    caught_by_tests(
        "S12",
        "positions-told-in-doubt",
        "A host whose data is not confirmed tells others its position.",
        Edit(Gossip._doubt, "self.members.position = None", "pass"),
    ),
    caught_by_tests(
        "S12",
        "the-removed-must-confirm",
        "Hosts cannot remove one that is off before it has confirmed their data.",
        Edit(History.on_hold_without, "silent = self.silent(removed)", "silent = self.silent()"),
    ),
    caught_by_tests(
        "S12",
        "removals-need-no-confirmation",
        "A host whose data is not confirmed takes part in removals.",
        Edit(History.on_hold_without, "(silent or not removed)", "not removed"),
    ),
    caught_by_tests(
        "S13",
        "older-processes-not-asked",
        "A member does not ask the older process of a peer whether it is running.",
        Edit(Links._admit, "self._challenge(other)", "pass"),
    ),
    caught_by_tests(
        "S13",
        "twins-confirmed",
        "A member confirms the data of a new process while an older one is linked.",
        Edit(Links.recall, "self.has_twins(peer) or ", ""),
    ),
    caught_by_tests(
        "S13",
        "nonces-not-durable",
        "A process does not record its nonce.",
        Edit(Peer.start, "state.effects.change(history.commits.begin())", "history.commits.begin()"),
    ),
    caught_by_tests(
        "S13",
        "former-processes-are-twins",
        "A host takes the nonce of its own former process for another host's.",
        Edit(CommitHistory.objection, "position.nonce not in self._boots", "position.nonce != self.nonce"),
    ),
    caught_by_tests(
        "S13",
        "greetings-of-twins-ignored",
        "A host does not notice the greeting of another one with its identity.",
        Edit(Links.greeted, 'if hello.nonce not in ("", self.history.commits.nonce):', "if False:"),
    ),
    caught_by_tests(
        "S13",
        "twins-not-told",
        "A member that hears two hosts with one identity tells neither of the other.",
        Edit(
            Gossip._compare_position,
            "self.effects.send(sender, replace(self._links.recall(sender), position=before))",
            "pass",
        ),
    ),
    caught_by_tests(
        "S23",
        "the-fenced-promise",
        "A fenced member promises removals.",
        Edit(Pledges._objection, "if hold := self.history.on_hold_without(ask.targets):", 'if hold := "":'),
    ),
    caught_by_tests(
        "S23",
        "the-fenced-inherit",
        "A fenced member consents to be an heir.",
        Edit(Leaving.departed, "willing = not self.history.on_hold and", "willing ="),
    ),
    caught_by_tests(
        "S23",
        "the-fenced-issue",
        "A fenced member issues addresses.",
        Edit(Admission.may_issue, "if self.history.fenced:", "if False:"),
    ),
    caught_by_tests(
        "S23",
        "the-fenced-take-over",
        "A coordinator that is fenced off during a removal takes ranges over.",
        Edit(Rounds._advance, "if self.history.fenced:", "if False:"),
    ),
    caught_by_tests(
        "design, disputes",
        "owners-not-told-of-leases",
        "A removed host does not tell the new owners which of their addresses it leases.",
        Edit(Disputes._tell, "self.effects.send(owner, dispute)", "pass"),
    ),
    caught_by_tests(
        "design, disputes",
        "removal-goes-unnoticed",
        "A host that was removed does not notice it.",
        Edit(Members._check_own, "if member.standing.value > self.me.standing.value:", "if False:"),
    ),
    caught_by_tests(
        "design, disputes",
        "only-some-leases-told",
        "A removed host tells the new owners of its first 50 leases only.",
        Edit(Disputes._reports, "covering_ranges(exact, RANGES_PER_MESSAGE_MAX)", "exact[:50]"),
    ),
    # ── quarantine ───────────────────────────────────────────────────────────────────────────────
    caught_by_tests(
        "S20",
        "taken-over-addresses-rest-briefly",
        "The quarantine of addresses that were taken over may be cut short.",
        Edit(Possession._apply_change, "strict=taken", "strict=False"),
    ),
    caught_by_tests(
        "S20",
        "strict-rest-lost-with-its-grant",
        "An address that a host has asked for by name is issued at once if it arrives by gossip.",
        Edit(Possession.note_asked, "self._asked_for.add(*wanted)", "pass"),
    ),
    caught_by_tests(
        "S20",
        "restart-forgets-strict-rests",
        "After a restart every quarantine may be cut short.",
        Edit(AddressTable._fill, "until, strict=strict)", "until)"),
    ),
    caught_by_tests(
        "S20",
        "grants-hide-strict-rests",
        "A grant does not say which quarantines must not be cut short.",
        Edit(Donor.give, "max(0, until - self.effects.now), strict)", "max(0, until - self.effects.now))"),
    ),
    caught_by_tests(
        "S20",
        "grantees-ignore-strict-rests",
        "The new owner may cut any quarantine short that came with a grant.",
        Edit(AddressTable.gained, "now + rest_ms, strict=rest.strict", "now + rest_ms"),
    ),
    caught_by_tests(
        "S20",
        "doubtful-addresses-rest-briefly",
        "The quarantine of addresses that were in doubt may be cut short.",
        Edit(Possession.return_after_rest, "strict=True", "strict=False"),
    ),
    # ── grants and elections ─────────────────────────────────────────────────────────────────────
    caught_by_tests(
        "S2",
        "grants-for-others-accepted",
        "A host accepts grants of ranges to other hosts.",
        Edit(Searches.granted, "segment.claim.owner != self.me or ", ""),
    ),
    caught_by_tests(
        "S2",
        "grants-by-others-accepted",
        "A host accepts grants that the sender did not write.",
        Edit(Searches.granted, " or segment.claim.writer != donor", ""),
    ),
    caught_by_tests(
        "S25",
        "founds-a-ring-too-early",
        "A host without a ring founds one before members of an older ring could reach it.",
        Edit(Election._advance, "or self._awaits_older_ring()", ""),
    ),
    caught_by_tests(
        "S25",
        "votes-too-early",
        "A host without a ring votes before members of an older ring could reach it.",
        Edit(Election.received, "self._awaits_older_ring() or ", ""),
    ),
    caught_by_tests(
        "S25",
        "votes-beside-a-known-ring",
        "A host without a ring votes for a new one although it has put off another.",
        Edit(Election.received, " or self._links.put_off", ""),
    ),
    caught_by_tests(
        "S25",
        "joins-whoever-dials-first",
        "A host with an empty disk joins the first ring that dials it, before it has tried its PEERs.",
        Edit(Links.greeted, "if self._puts_off(link, hello):", "if False:"),
    ),
    caught_by_tests(
        "S25",
        "some-seeds-are-enough",
        "A ring is founded before all seeds agree.",
        Edit(Election._terms, "if agreed else None", "if True else None"),
    ),
    caught_by_tests(
        "S31",
        "removes-beside-the-first-release",
        "A host is removed while a member may run release 0.1, and issue addresses unseen.",
        Edit(Members.check_upgraded, "if others or (self.not_upgraded and not force):", "if False:"),
    ),
    caught_by_tests(
        "S42",
        "lent-block-is-released",
        "A block is released while a container engine still issues its addresses.",
        Edit(check_not_lent, "if lease.returned_by]:", "if False]:"),
    ),
    caught_by_tests(
        "S44",
        "tunnel-address-is-released",
        "A host's address is released while its tunnel still has it.",
        Edit(check_not_in_tunnel, "filter(is_tunnel_address, leases):", "():"),
    ),
)
