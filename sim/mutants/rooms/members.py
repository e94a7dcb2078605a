"""Mutants of `core/members`: links, the election, the spread of the ring, and shared documents."""

from ringipam.core.documents.floor import Floor, remaining_at
from ringipam.core.documents.forgetting import Forgetting
from ringipam.core.documents.pages import Batches
from ringipam.core.documents.shared import SharedDocuments
from ringipam.core.links.dialler import Dialler
from ringipam.core.links.duplicates import Duplicates
from ringipam.core.links.greetings import Greetings
from ringipam.core.links.keepers import Keepers
from ringipam.core.links.links import Links
from ringipam.core.links.routing import Router
from ringipam.core.members.confirmation import Confirmation
from ringipam.core.members.election import Election
from ringipam.core.members.gossip import Gossip
from ringipam.core.members.members import Members
from ringipam.core.peer import Peer
from sim.mutation import Edit, Explored, Mutant, Shown, caught_by_tests, one_user

_ELECTIONS = "split,isolate,pair,power-loss,crash,isolate-founder,crash-at-promise,slow-network,bridge,flap"
_TWO_RINGS = (
    "OneRingIsFormed",
    "NoAddressLeasedTwice",
    "NoAddressPossessedTwice",
    "NobodyIsContested",
    "Convergence",
    "ConvergesInTime",
)
_PARTLY_LINKED = "slow-link,pair,split,bridge,swizzle-clog,slow-network,one-way,delay-tail"

MUTANTS = (
    Mutant(
        "own-address-is-a-peer",
        "weave #1881",
        "A peer that finds its own address among its listed peers goes on counting it as another host.",
        ("Convergence", "ConvergesInTime", "EveryRequestAnswered"),
        (Edit(Dialler.dialled_itself, "self.configured.pop(address, None)", "pass"),),
        shown=Shown(32, seconds=12, faults=_ELECTIONS),
        standard=False,
    ),
    Mutant(
        "dialled-once",
        "design, links",
        "An address that did not answer is never dialled again.",
        ("NewsTravelsFast", "ConvergesInTime", "Convergence"),
        (
            Edit(
                Dialler._back_off,
                "target.due_ms = self.effects.now + delay // 2 + self.rng.below(delay // 2 + 1)",
                "target.due_ms = NEVER",
            ),
        ),
        shown=Shown(3),
    ),
    Mutant(
        "acceptor-forgets",
        "S5",
        "What an elector promised and accepted is kept in memory only.",
        ("OneRingIsFormed",),
        (Edit(Election._remember, "self.effects.change(acceptor)", "pass"),),
        shown=Shown(2, seconds=12, faults=_ELECTIONS),
        standard=False,
    ),
    Mutant(
        "half-is-a-quorum",
        "S5",
        "Half of the electors are enough to found a ring.",
        _TWO_RINGS,
        (Edit(Election._quorum, "terms.electors // 2 + 1", "max(1, terms.electors // 2)"),),
        shown=Shown(1, seconds=12, faults=_ELECTIONS),
        standard=False,
    ),
    Mutant(
        "electors-are-those-met",
        "S5, weave #1463",
        "The number of electors is how many a peer has met, not what it was launched with.",
        _TWO_RINGS,
        (Edit(Election._terms, "self._init.electors, ()", "1 + len(self._electors()), ()"),),
        shown=Shown(15, seconds=12, faults=_ELECTIONS),
        standard=False,
    ),
    Mutant(
        "listed-peers-may-be-missing",
        "S5",
        "Without --init, a peer founds a ring with those of its listed peers that it has met.",
        _TWO_RINGS,
        (
            Edit(Election._terms, "if not all(self._linked(peer) for peer in listed):", "if False:"),
            Edit(Election._terms, "peer for peer in listed if", "peer for peer in listed if self._linked(peer) and"),
            Edit(Election._ring_behind_observer, "while unread:", "while False:"),
        ),
        shown=Shown(13, seconds=12, faults=_ELECTIONS),
        standard=False,
    ),
    Mutant(
        "terms-not-compared",
        "S5, weave #3891",
        "An elector answers a ballot of another number of electors than its own.",
        ("explore",),
        (Edit(Election._objection, "if mine == message.terms:", "if mine is not None:"),),
        explored=Explored("election-of-two-minds", 13, "formed two rings"),
    ),
    Mutant(
        "observers-vote",
        "S5",
        "Observers count as electors.",
        _TWO_RINGS,
        (
            Edit(
                Election._electors,
                " if not self._links.hello(peer).observer",
                "",
            ),
            Edit(
                Election._objection,
                "if mine == message.terms:",
                "if mine == message.terms or self._init.mode is Mode.OBSERVER:",
            ),
        ),
        shown=Shown(16, seconds=12, faults=_ELECTIONS),
        standard=False,
    ),
    Mutant(
        "accepted-value-ignored",
        "S5",
        "A proposer does not take over a value that may have been chosen already.",
        _TWO_RINGS,
        (Edit(Election._propose_value, "    if accepted:", "    if False:"),),
        shown=Shown(2, seconds=12, faults=_ELECTIONS),
    ),
    Mutant(
        "older-ballots-accepted",
        "S5",
        "An elector accepts a ballot older than the one it has promised.",
        _TWO_RINGS,
        (Edit(Election._accept, "if message.ballot < mine.promised:", "if False:"),),
        shown=Shown(286, seconds=12, faults=_ELECTIONS),
        standard=False,
    ),
    Mutant(
        "one-acceptance-is-enough",
        "S5",
        "A proposer founds the ring on the first acceptance, its own.",
        _TWO_RINGS,
        (Edit(Election.accepted, "if len(proposal.accepted) >= self._quorum(proposal.terms):", "if True:"),),
        shown=Shown(2, seconds=12, faults=_ELECTIONS),
    ),
    Mutant(
        "one-confirms",
        "S12",
        "The first member that answers confirms the data of a host.",
        ("explore",),
        (
            Edit(
                Confirmation._confirm,
                "not awaited and (self.history.heard or not self._knows_nobody)",
                "self.history.heard",
            ),
        ),
        explored=Explored("restored", 3, "both lease"),
    ),
    Mutant(
        "nothing-is-reconciled",
        "design, anti-entropy",
        "There is no anti-entropy: what a rumour missed is missed for ever.",
        ("NoSpaceIsTrue", "ConvergesInTime", "Convergence"),
        (Edit(Gossip.reconcile, "    self.effects.send(", "    (lambda *_: None)("),),
    ),
    one_user(
        "S12",
        "first-answer-confirms",
        19,
        "The first member that remembers a host confirms its data, although it may be as old itself.",
        Edit(Confirmation._confirm, "not awaited and ", ""),
    ),
    Mutant(
        "plan-comes-piece-by-piece",
        "S40",
        "A host hears that a renamed pool was deleted before it hears of the new name.",
        ("RenamedPoolStaysClosed",),
        (
            Edit(Gossip.compared_members, "if compare.plan not in", "if False and compare.plan not in"),
            Edit(Gossip._piece, "if self._links.link_to(peer) is None", "if True"),
        ),
        shown=Shown(47, seconds=80),
        features=True,
    ),
    Mutant(
        "rings-are-merged",
        "S6",
        "Nobody compares cluster ids: not in greetings, not in messages, not before gossiping.",
        (
            "NoAddressPossessedTwice",
            "NobodyIsContested",
            "Convergence",
            "ConvergesInTime",
            "LeasesInsidePossession",
        ),
        (
            Edit(Greetings._cluster, "if not self.foreign(hello):", "if True:"),
            Edit(Links.neighbours, "self.hello(peer).cluster == cluster", "self.hello(peer).cluster"),
            Edit(
                Router.received,
                "    if not envelope.origin:\n        return envelope.ring_id == self.possession.ring_id",
                "    if not envelope.origin:\n        return True",
            ),
            Edit(Peer._greeted, "if hello.cluster and hello.cluster == state.possession.cluster:", "if hello.cluster:"),
        ),
        shown=Shown(0, seconds=20, faults="foreign-ring"),
    ),
    Mutant(
        "ringless-not-greeted-again",
        "design, joining",
        "Who has no ring is told of it once over a link; if that is lost, never again.",
        ("ConvergesInTime", "Convergence"),
        (Edit(Links.greet_without_ring, "self.without_ring()", "()"),),
        shown=Shown(59, seconds=16, hosts=3, faults="loss"),
        standard=False,
    ),
    Mutant(
        "members-not-durable",
        "S4",
        "A member that confirms a newcomer does not store it.",
        ("NewcomersAreVouchedFor",),
        (Edit(Members.learn, "self._effects.change(PutMember(found.peer, found.address, found.standing))", "pass"),),
        shown=Shown(1, seconds=12, faults=_PARTLY_LINKED),
    ),
    Mutant(
        "nobody-relays",
        "design, gossip",
        "Messages between hosts that are not linked get lost.",
        ("NoSpaceIsTrue", "ConvergesInTime", "Convergence"),
        (Edit(Router.received, "self._pass_on(envelope, arrived_by=neighbour)", "pass"),),
        shown=Shown(9),
    ),
)

TESTED = (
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
        "some-seeds-are-enough",
        "A ring is founded before all seeds agree.",
        Edit(Election._terms, "if is_agreed else None", "if True else None"),
    ),
    caught_by_tests(
        "S5",
        "waiting-observer-agrees",
        "A host forms a ring although its PEER waits for another one.",
        Edit(Election._terms, "if self._ring_behind_observer():", "if False:"),
    ),
    caught_by_tests(
        "S12",
        "recalls-ignored",
        "A host ignores what others remember of its history.",
        Edit(Confirmation.recalled, "self.history.confront(recall.position, sender, recall.replica_commit)", "pass"),
    ),
    caught_by_tests(
        "S12",
        "lost-links-do-not-matter",
        "A host that has lost all links issues addresses without being confirmed again.",
        Edit(Confirmation.lost, "if peer in self.members and not self._links.neighbours():", "if False:"),
    ),
    caught_by_tests(
        "S12",
        "positions-told-in-doubt",
        "A host whose data is not confirmed tells others its position.",
        Edit(Confirmation._doubt, "self.members.position = None", "pass"),
    ),
    caught_by_tests(
        "S13",
        "twins-not-told",
        "A member that hears two hosts with one identity tells neither of the other.",
        Edit(
            Confirmation.compare_position,
            "self.effects.send(sender, replace(self._links.recall(sender), position=before))",
            "pass",
        ),
    ),
    caught_by_tests(
        "S27",
        "no-commit-lost-so-current",
        "A data directory that turns up again is confirmed without the leases of the peer in between.",
        Edit(Confirmation._confirm, " and not self._may_lack_leases()", ""),
    ),
    caught_by_tests(
        "S27",
        "objection-is-sent-once",
        "A member forgets the position of an earlier process, although its objection was lost on the way.",
        Edit(Confirmation.compare_position, "can_hear = is_answer or", "can_hear = True or"),
    ),
    caught_by_tests(
        "S12",
        "confirmed-by-an-old-ring",
        "A member confirms a host that owns the address of one of its leases, as it has not heard of that grant.",
        Edit(Confirmation.recalled, " or awaits_report", ""),
    ),
    caught_by_tests(
        "S12",
        "confirmed-without-newcomers",
        "A host that was off issues addresses before it knows the members that have joined since.",
        Edit(Confirmation.recalled, " or recall.members > len(self.members)", ""),
    ),
    caught_by_tests(
        "S40",
        "pages-are-learned-one-by-one",
        "A host uses the first page of a large plan, although the other pages have not arrived.",
        Edit(Batches.complete, "if message.page is None:", "if True:"),
    ),
    caught_by_tests(
        "S40",
        "issues-before-it-has-the-plan",
        "After a start, a host issues as soon as all members have answered, although they know a later plan.",
        Edit(Confirmation._confirm, "self._with_other_documents() or ", ""),
    ),
    caught_by_tests(
        "S12",
        "first-share-is-issued-at-once",
        "A new ring issues the addresses that its members have by routes.",
        Edit(Confirmation.enter, "if self.history.in_first_wait:", "if False:"),
    ),
    caught_by_tests(
        "S13",
        "older-processes-not-asked",
        "A member does not ask the older process of a peer whether it is running.",
        Edit(Duplicates.replaces, "self._challenge(other)", "pass"),
    ),
    caught_by_tests(
        "S13",
        "twins-confirmed",
        "A member confirms the data of a new process while an older one is linked.",
        Edit(Links.recall, "self.duplicates.has_twins(peer) or ", ""),
    ),
    caught_by_tests(
        "S13",
        "greetings-of-twins-ignored",
        "A host does not notice the greeting of another one with its identity.",
        Edit(Duplicates.met_own_id, 'if hello.nonce not in ("", self.history.commits.nonce) and', "if False and"),
    ),
    caught_by_tests(
        "S13",
        "clone-fences-the-original",
        "A host fences itself when it meets its clone, which issues nothing.",
        Edit(Duplicates.met_own_id, " and not gives_way", ""),
    ),
    caught_by_tests(
        "S13",
        "clone-is-admitted",
        "A member answers a clone while the original runs.",
        Edit(Links.greeted, "if self.duplicates.may_be_clone(link, hello):", "if False:"),
    ),
    caught_by_tests(
        "S13",
        "clone-outwaits-its-original",
        "A clone goes on once its running original is cut off.",
        Edit(Links.greeted, "self.duplicates.unmask(link, hello)", "pass"),
    ),
    caught_by_tests(
        "S13",
        "clone-keeps-its-link",
        "An original that is back counts as a duplicate of its clone, which issues nothing.",
        Edit(Duplicates.replaces, "if existing.has_moved and", "if False and"),
    ),
    caught_by_tests(
        "S25",
        "founds-beside-a-refused-release",
        "A host with an empty disk forgets the ring of a host that it has refused for its release.",
        Edit(Links._refusal_of, "there and not here", "there and not here and not self._greetings.is_older(hello)"),
    ),
    caught_by_tests(
        "S25",
        "dead-member-has-no-keeper",
        "Among many members, nobody dials a dead member before it has formed a second ring.",
        Edit(Keepers._decide, ">= KEEPERS", ">= 0"),
    ),
    caught_by_tests(
        "S25",
        "keeper-has-lost-its-link-earlier",
        "A host volunteers to dial a dead member that it could not reach while the member was alive.",
        Edit(Keepers._last_link, " or self.members.heard_ms.get(member.peer, 0) > loss.at_ms", ""),
    ),
    caught_by_tests(
        "S25",
        "keeper-was-only-dialled",
        "The only host that can dial a dead member leaves it to hosts that the member has dialled.",
        Edit(Keepers._rank, "_Contact.HOST if last.has_dialled else _Contact.MEMBER", "_Contact.MEMBER"),
    ),
    caught_by_tests(
        "S25",
        "joins-whoever-dials-first",
        "A host with an empty disk joins the first ring that dials it, before it has tried its PEERs.",
        Edit(Links.greeted, "if self._puts_off(link, hello):", "if False:"),
    ),
    caught_by_tests(
        "S12",
        "removed-host-is-confirmed",
        "A removed host that is switched on is confirmed, and issues addresses until it hears of its removal.",
        Edit(Links.recall, " or self.members.gone(peer)", ""),
    ),
    caught_by_tests(
        "S12",
        "confirmed-before-the-report",
        "A member confirms the data of a host before it has reported its leases in the ranges of that host.",
        Edit(Links.recall, "self.unreported(peer)", "False, ()"),
    ),
    caught_by_tests(
        "S32",
        "ring-given-up-for-none",
        "A host gives up its ring for one that refuses it, so nobody hears of its leases.",
        Edit(Links.check_other_ring, "if offered and", "if False and"),
    ),
    caught_by_tests(
        "S1",
        "promises-not-durable",
        "A member keeps its promise to a coordinator in memory only.",
        Edit(Members.bind, "self._effects.change(PutPledge(coordinator, pledge))", "pass"),
    ),
    caught_by_tests(
        "S10",
        "fences-end-with-the-round",
        "A removed host is no longer fenced off once the round is over.",
        Edit(Members.is_fenced_off, "self.gone(peer) or", ""),
    ),
    caught_by_tests(
        "S11",
        "leaving-not-durable",
        "A host that leaves does not record it.",
        Edit(Members.set_standing, "self._effects.change(PutMember(me.peer, me.address, standing))", "pass"),
    ),
    caught_by_tests(
        "design, disputes",
        "removal-goes-unnoticed",
        "A host that was removed does not notice it.",
        Edit(Members._check_own, "if member.standing.value > self.me.standing.value:", "if False:"),
    ),
    caught_by_tests(
        "S31",
        "removes-beside-the-first-release",
        "A host is removed while a member may run release 0.1, and issue addresses unseen.",
        Edit(Members.check_upgraded, "if others or (self.not_upgraded and not force):", "if False:"),
    ),
    caught_by_tests(
        "S34",
        "removed-host-counts-as-off",
        "A conflict ends without a word of a removed host, although that has reported a lease since.",
        Edit(Members.note_running, "if self.gone(peer) and", "if False and"),
    ),
    caught_by_tests(
        "S10",
        "running-target-forgotten-with-its-coordinator",
        "The removal of a coordinator lets the members forget that its target has run since.",
        Edit(Members.note_released_from, "self.released_from(coordinator)", "()"),
    ),
    caught_by_tests(
        "design, shared documents",
        "last-message-wins",
        "The version that arrives last is in effect, so hosts disagree.",
        Edit(SharedDocuments._add, "sorted([*left, new], key=_rank, reverse=True)", "[new, *left]"),
    ),
    caught_by_tests(
        "design, shared documents",
        "conflicts-are-hidden",
        "Of two changes that were made at the same time, one disappears without a word.",
        Edit(SharedDocuments._add, "[:VERSIONS_MAX]", "[:1]"),
    ),
    caught_by_tests(
        "S48",
        "late-version-returns",
        "A host takes a version below its floor for news.",
        Edit(Floor.is_forgotten, "if not self.number or", "if True or"),
    ),
    caught_by_tests(
        "S48",
        "writes-below-its-promise",
        "A new version gets a number that the floor covers.",
        Edit(Floor.least_number, "self.promised + 1", "1"),
    ),
    caught_by_tests(
        "S48",
        "loser-outlasts-the-deletion",
        "A change that has lost against a deletion takes effect when the deletion is forgotten.",
        Edit(remaining_at, "versions[:index]", "versions[:index] + versions[index + 1 :]"),
    ),
    caught_by_tests(
        "S48",
        "forgets-without-a-silent-member",
        "The floor rises although a member has not answered.",
        Edit(Forgetting._begin, "obstacle := self._obstacle()", "obstacle := None"),
        Edit(Forgetting._collected, "if silent:", "if False:"),
        Edit(Forgetting._collected, "answer is None or", "answer and"),
    ),
    caught_by_tests(
        "S48",
        "forgets-without-comparing",
        "The floor rises although the members have different versions.",
        Edit(Forgetting._state, "if floor else", "if False else"),
    ),
    caught_by_tests(
        "S48",
        "forgets-without-a-newcomer",
        "The floor rises without a member that has joined since the question.",
        Edit(Forgetting._collected, "answer is None or", "answer and"),
    ),
    caught_by_tests(
        "S48",
        "greeting-lacks-the-promise",
        "A newcomer does not learn the promise with its ring.",
        Edit(Links._accept, "self.shared.floor.promise(hello.promised)", "pass"),
    ),
    caught_by_tests(
        "S48",
        "floor-is-taken-on-trust",
        "A newcomer raises its floor before it has all documents.",
        Edit(Forgetting._catch_up, "raised == self._answered", "True"),
    ),
    caught_by_tests(
        "S48",
        "old-disk-keeps-forgotten-pools",
        "Nobody tells a host with an old disk that its pools were deleted.",
        Edit(SharedDocuments.deletions_for, "found.append(deletion_of(version))", "pass"),
    ),
)
