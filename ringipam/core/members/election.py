"""Elects the first members of a ring by single-decree Paxos (Lamport, "Paxos Made Simple", 2001).

    no ring ── a ring is needed ──▶ prepare ── a quorum promises ──▶ accept ── a quorum accepts ──▶ ring

A host can also adopt the ring of a linked peer at any time, which ends its election. Hosts that were launched for one
ring must never form two rings. So an acceptor stores its state before it answers, and a host does not vote while an
older ring may still reach it (S25).

A ballot carries its terms, and an acceptor rejects terms other than its own (safety.md S5). With `consensus=N` a
majority of at most N initial hosts must accept, with `seed=…` all hosts that it names, and by default all PEERs. A PEER
that is an observer has no vote. Its greeting says whether it may still get a ring from elsewhere.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import override

from ringipam.core.durable import PutAcceptor, Stored
from ringipam.core.links.links import Links
from ringipam.core.part import Messages, Part
from ringipam.core.ring.shares import split
from ringipam.core.settings import NEVER, name_of
from ringipam.core.state import State
from ringipam.core.wire.election import (
    Accept,
    Accepted,
    Ballot,
    FirstRing,
    Prepare,
    Promise,
    Rejected,
    StartElection,
    Terms,
)
from ringipam.core.wire.limits import COUNTER_MAX
from ringipam.core.wire.members import Introduce
from ringipam.model.address import Cidr
from ringipam.model.counts import count_text
from ringipam.model.forming import Mode
from ringipam.model.names import may_mean

NO_BALLOT = Ballot(round=0, proposer="")
OLDER_RING_CHECK_MS = 1_000
"""How often a host checks whether it still has to wait for an older ring."""
FOUNDED_ALONE = (
    "this host founded a new ring, which no other host has joined yet. If the other hosts have a ring already, run"
    " `ringipam connect HOST` with one of them, then `ringipam rejoin`"
)


@dataclass(slots=True)
class _Proposal:
    ballot: Ballot
    terms: Terms
    wait_until_ms: int
    """Until then the proposer waits for all electors, even if it has a quorum."""
    promises: dict[str, Promise] = field(default_factory=dict)
    value: FirstRing | None = None
    accepted: set[str] = field(default_factory=set)


class Election(Part):
    """Begins when an address is first needed, and ends when this host has a ring."""

    def __init__(self, state: State, links: Links, stored: Stored) -> None:
        super().__init__(state)
        self._links = links
        self._init = self.settings.init
        self._acceptor = stored.acceptor or PutAcceptor(NO_BALLOT, accepted_ballot=None, accepted=None)
        self._proposal: _Proposal | None = None
        self._round = 0
        self._due_ms = NEVER
        """When to propose next."""
        self._older_ring_until_ms = self.effects.now + self.settings.older_ring_ms
        """Until then this host neither votes nor forms a ring, as members of an older ring may connect to it (S25)."""
        self._checked_ms = self.effects.now
        """When this host last checked whether it still has to wait for an older ring."""
        self._met = {name_of(self.me)}
        """The names of all hosts without a ring that were ever linked. A host that is gone may have formed a ring."""
        self._named: tuple[str, ...] = ()
        """The peers that this observer names in its greeting (`Hello.named`)."""
        self.needed = False
        """Whether somebody waits for a ring."""
        self.founders: tuple[str, ...] = ()
        """The first members, if this process has formed the ring."""
        self._postponed = ""
        """Why the wait for an older ring has not begun yet."""
        self._timer = self.timers.new(self._wake)

    @property
    def _forms_alone(self) -> bool:
        """Whether this host forms a ring without asking others."""
        return self._init.mode is Mode.ALONE and not self.possession.cluster and not self.former.rejoining

    @override
    def messages(self) -> Messages:
        return {
            Prepare: self.received,
            Accept: self.received,
            StartElection: self.received,
            Promise: self.promised,
            Accepted: self.accepted,
            Rejected: self.rejected,
        }

    @override
    def start(self) -> None:
        self._wake()

    @override
    def warnings(self) -> Iterator[str]:
        if self.only_member and not self._links.refusals(alone=False):
            yield FOUNDED_ALONE

    def _wake(self) -> None:
        self._advance()
        self.plan()

    def plan(self) -> None:
        """Set the timer again. While there is no ring, any step can change when the timer is due."""
        self._timer.at(self._next_ms())

    @property
    def only_member(self) -> bool:
        """Whether no other host ever joined this ring. False on hosts that listen on loopback only."""
        return bool(self.possession.cluster and self.settings.older_ring_ms) and len(self.members) == 1

    @property
    def has_accepted_nothing(self) -> bool:
        """Whether this host has accepted no value, so that no ring can have formed with its vote."""
        return self._acceptor.accepted is None

    def promise_of_a_new_peer(self, peer: str) -> PutAcceptor:
        """Return what this host has to remember if it goes on as another peer.

        The host has made a promise under its former id. If it made the same promise again, the proposer would count two
        hosts.
        """
        return PutAcceptor(
            Ballot(round=self._acceptor.promised.round + 1, proposer=peer), accepted_ballot=None, accepted=None
        )

    def postpone(self, reason: str) -> None:
        """Begin the wait for an older ring only with `resume`, as this host does not know yet whom to dial (S25)."""
        self._postponed, self._older_ring_until_ms = reason, NEVER

    def resume(self) -> None:
        if self._postponed:
            self._postponed, self._checked_ms = "", self.effects.now
            self._older_ring_until_ms = self.effects.now + self.settings.older_ring_ms

    def need(self) -> None:
        """Begin the election, as somebody waits for a ring."""
        if not self.needed and not self.possession.cluster:
            self.needed = True
            self._due_ms = self.effects.now

    def met(self, peer: str) -> None:
        """Note a linked host without a ring."""
        self._met.add(name_of(peer))
        if self.settings.observes:
            self._introduce(peer)

    def tell(self) -> None:
        """Keep the greeting of a host without a ring current. Proposers have to hear the PEERs of an observer, too."""
        if not self.settings.observes:
            self._links.tell(waits_for="", named=())
            return
        given = self._links.dialler.given()
        waits_for = next((address for address, peer in given.items() if not self._linked(peer)), "")
        if self._checked_ms < self._older_ring_until_ms or self.former.rejoining or self._links.older_ring():
            waits_for = "an older ring"
        sources = {*given.values(), *self._electors()[:2]}  # with two, each proposer hears of another proposer
        before = self._named
        self._named = () if waits_for else tuple(sorted(sources))
        self._links.tell(waits_for, self._named)
        if any(self._links.hello(peer).observer for peer in self._named if peer not in before):
            for proposer in self._electors():
                self._introduce(proposer)

    def _introduce(self, proposer: str) -> None:
        """Introduce a proposer and the other hosts without a ring to each other. They may know only this host."""
        known = self._links.without_ring()
        if proposer not in known:
            return
        for other in known:
            if other != proposer:
                self.effects.send(proposer, Introduce(self._links.member(other)))
                self.effects.send(other, Introduce(self._links.member(proposer)))

    def _awaits_older_ring(self) -> bool:
        """Whether members of an older ring may still connect. If this process was suspended, the wait begins anew."""
        now = self.effects.now
        if self._checked_ms < self._older_ring_until_ms:
            if now > self._checked_ms + 2 * OLDER_RING_CHECK_MS and not self._postponed:
                self._older_ring_until_ms = now + self.settings.older_ring_ms
            self._checked_ms = now
        return now < self._older_ring_until_ms

    def _next_ms(self) -> int:
        if self.possession.cluster:
            return NEVER
        if self._checked_ms < self._older_ring_until_ms:
            return min(self._older_ring_until_ms, self._checked_ms + OLDER_RING_CHECK_MS)
        if self._links.older_ring():
            return self.effects.now + OLDER_RING_CHECK_MS
        if self._forms_alone:
            return self._older_ring_until_ms
        if not self.needed:
            return NEVER
        proposal = self._proposal
        if proposal is not None and proposal.value is None and self._has_quorum(proposal):
            return min(self._due_ms, proposal.wait_until_ms)
        return self._due_ms

    def _advance(self) -> None:
        if self.possession.cluster or self._awaits_older_ring() or self._links.older_ring():
            return
        if self._forms_alone:
            self._form_ring(FirstRing(self.rng.token(16).lower(), (self.me,), self.ranges.all))
        if self.possession.cluster or not self.needed:
            return
        proposal = self._proposal
        if proposal is not None and self.effects.now >= proposal.wait_until_ms:
            self._propose_value(proposal)
        if self.effects.now >= self._due_ms:
            # The random part lets one of several proposers finish before the others try again.
            wait = 2 * self.settings.election_ms
            self._due_ms = self.effects.now + wait + self.rng.below(wait)
            self._propose_ballot()

    def explain(self) -> str:
        """Why there is no ring yet, and what the operator can do."""
        if self.former.rejoining:
            return "this host rejoins and waits for a link to a peer that has the ring: `ringipam connect` one"
        reason = self._links.older_ring() or self._postponed
        if reason:
            return reason
        if (wait_ms := self._older_ring_until_ms - self.effects.now) > 0:
            return f"this host waits {(wait_ms + 999) // 1000} s more for members of an older ring to reach it"
        if not self.settings.ranges:
            return "this host has no --iprange, and waits for a link to a host that has a ring"
        if self._init.mode is Mode.SEED and self.settings.observes:
            seeds, name = self._init.seeds, self.settings.name
            similar = next((seed for seed in seeds if may_mean(seed, name)), "")
            advice = f". If {similar} means this host, call it {name} on all hosts" if similar else ""
            return f"--init seed={','.join(seeds)} does not name this host: it waits for those hosts{advice}"
        if self.settings.observes:
            return "an observer waits for the others to form the ring, or for a link to a peer that has one"
        if self._init.mode in (Mode.LISTED, Mode.SEED):
            unmet = [self._unmet(seed) for seed in self._init.seeds if not self._called(seed)]
            listed = [address for address, peer in self._links.dialler.configured.items() if not self._linked(peer)]
            missing = ", ".join(unmet if self._init.mode is Mode.SEED else listed)
            if missing:
                return f"every named host must agree; not met yet: {missing}"
            unlisted = set(self._electors()).difference(self._links.dialler.configured.values())
            if self._init.mode is Mode.LISTED and unlisted:
                return f"name every host as a PEER on all others; missing here: {', '.join(map(name_of, unlisted))}"
            if self._init.mode is Mode.LISTED and (reason := self._ring_behind_observer()):
                return reason
            others = [
                name_of(peer) for peer in self._seeds() if self._linked(peer) and self._links.hello(peer).observer
            ]
            differing = f"; launched with another --init: {', '.join(others)}" if others else ""
            return f"every named host must agree{differing}"
        if len(self._met) > self._init.electors:
            return (
                f"two rings could form, as there are {len(self._met)} hosts ({', '.join(sorted(self._met))}):"
                f" launch them all with --init consensus={len(self._met)}, not {self._init.electors}"
            )
        need = self._init.electors // 2 + 1
        known = 1 + len(self._electors())
        return f"consensus of {self._init.electors} needs {count_text(need, 'host')}, {known} known"

    # ── proposer ─────────────────────────────────────────────────────────────────────────────────

    def _linked(self, peer: str) -> bool:
        return self._links.link_to(peer) is not None

    def _electors(self) -> list[str]:
        """The other peers that may vote: linked, without a ring, and not observers."""
        return [peer for peer in self._links.without_ring() if not self._links.hello(peer).observer]

    def _terms(self) -> Terms | None:
        """The terms on which this peer votes; None if it has no ranges, or does not know all electors yet."""
        if self.former.rejoining or not self.settings.ranges:
            return None
        if self._init.mode is Mode.CONSENSUS:
            # With more hosts than electors, both sides of a partition could have a quorum.
            if len(self._met) > self._init.electors:
                return None
            return Terms("consensus", self._init.electors, (), self.ranges.all)
        if self._init.mode is Mode.SEED:
            seeds = self._seeds()
            is_clear = all(len(self._called(seed)) == 1 for seed in self._init.seeds)
            is_agreed = is_clear and len(seeds) == len(self._init.seeds)
            return Terms("listed", len(seeds), tuple(seeds), self.ranges.all) if is_agreed else None
        if self._init.mode is not Mode.LISTED:
            return None
        listed = list(self._links.dialler.configured.values())
        if not all(self._linked(peer) for peer in listed):
            return None
        acceptors = {self.me, *(peer for peer in listed if not self._links.hello(peer).observer)}
        if not acceptors.issuperset(self._electors()):
            return None  # a third host has introduced an elector, which could form a ring of its own
        if self._ring_behind_observer():
            return None
        return Terms("listed", len(acceptors), tuple(sorted(acceptors)), self.ranges.all)

    def _ring_behind_observer(self) -> str:
        """Why a PEER that is an observer may get a ring from elsewhere, also through other observers; or "" (S5)."""
        unread = list(self._links.dialler.configured.values())
        seen = {self.me, *unread}
        while unread:
            hello = self._links.hello(unread.pop())
            name = name_of(hello.peer)
            if hello.waits_for:
                return f"there may be a ring already, as {name} waits for {hello.waits_for}: see its `ringipam status`"
            for peer in hello.named:
                if peer in seen:
                    continue
                if not self._linked(peer):
                    return f"there may be a ring already, as {name} knows {name_of(peer)}, which has no link to here"
                seen.add(peer)
                unread.append(peer)
        return ""

    def _seeds(self) -> list[str]:
        """The linked peers that --init seed=… names, and this peer if it is named."""
        return sorted({peer for seed in self._init.seeds for peer in self._called(seed)})

    def _called(self, seed: str) -> list[str]:
        """The peers that a seed may mean.

        A seed with a domain matches only peers that take part in the election, as each host knows its own domain.
        """
        found = [self.me] if self.settings.is_called(seed) else []
        for peer in self._links.linked():
            name = name_of(peer)
            has_domain = seed.startswith(f"{name}.") and name not in self._init.seeds
            if seed == name or (has_domain and not self._links.hello(peer).observer):
                found.append(peer)
        return found

    def _unmet(self, seed: str) -> str:
        similar = [name for name in map(name_of, self._links.linked()) if may_mean(seed, name)]
        return f"{seed} (if that means {similar[0]}, call it so on all hosts)" if similar else seed

    def _quorum(self, terms: Terms) -> int:
        return terms.electors // 2 + 1 if terms.mode == "consensus" else terms.electors

    def _has_quorum(self, proposal: _Proposal) -> bool:
        return len(proposal.promises) >= self._quorum(proposal.terms)

    def _propose_ballot(self) -> None:
        terms = self._terms()
        lacks_seeds = terms is None and self._init.mode is Mode.SEED  # a PEER may have met them all
        if self.settings.observes or lacks_seeds:
            for peer in self._links.without_ring():
                self.effects.send(peer, StartElection())
        self._proposal = None
        if terms is None:
            return
        self._round = max(self._round, self._acceptor.promised.round) + 1
        ballot = Ballot(self._round, self.me)
        self._proposal = _Proposal(ballot, terms, self.effects.now + self.settings.election_ms)
        prepare = Prepare(ballot, terms)
        for peer in self._electors():
            self.effects.send(peer, prepare)
        answer = self._prepare(prepare)
        if isinstance(answer, Promise):
            self.promised(self.me, answer)

    def promised(self, sender: str, promise: Promise) -> None:
        proposal = self._proposal
        if proposal is None or promise.ballot != proposal.ballot or proposal.value is not None:
            return
        if proposal.terms.mode == "listed" and sender not in proposal.terms.acceptors:
            return
        proposal.promises[sender] = promise
        if len(proposal.promises) >= proposal.terms.electors:
            self._propose_value(proposal)

    def _propose_value(self, proposal: _Proposal) -> None:
        if proposal.value is not None or not self._has_quorum(proposal):
            return
        promises = proposal.promises.values()
        accepted = [(promise.accepted_ballot, promise.accepted) for promise in promises if promise.accepted_ballot]
        if accepted:
            # Another proposer's value may have been chosen already: propose the value of the highest ballot.
            proposal.value = max(accepted, key=lambda pair: pair[0])[1]
        else:
            members = sorted(proposal.promises)[: proposal.terms.electors]
            proposal.value = FirstRing(self.rng.token(16).lower(), tuple(members), proposal.terms.ranges)
        assert proposal.value is not None
        accept = Accept(proposal.ballot, proposal.terms, proposal.value)
        for peer in self._electors():
            self.effects.send(peer, accept)
        answer = self._accept(accept)
        if isinstance(answer, Accepted):
            self.accepted(self.me, answer)

    def accepted(self, sender: str, message: Accepted) -> None:
        proposal = self._proposal
        if proposal is None or message.ballot != proposal.ballot or proposal.value is None:
            return
        if proposal.terms.mode == "listed" and sender not in proposal.terms.acceptors:
            return
        proposal.accepted.add(sender)
        if len(proposal.accepted) >= self._quorum(proposal.terms):
            self._form_ring(proposal.value)

    def rejected(self, sender: str, message: Rejected) -> None:
        if self._proposal is None or message.ballot != self._proposal.ballot:
            return
        if message.promised is not None and message.promised.round < COUNTER_MAX:
            self._round = max(self._round, message.promised.round)
        if message.reason and self._init.mode is Mode.SEED:
            self._introduce(sender)  # it may have met only this host
        if message.reason:
            self.effects.warn(f"election {sender}", f"{name_of(sender)} does not accept the election: {message.reason}")

    # ── acceptor ─────────────────────────────────────────────────────────────────────────────────

    def received(self, sender: str, message: Prepare | Accept | StartElection) -> None:
        if self.possession.cluster:
            return  # the sender learns of the ring from our Hello
        if isinstance(message, Prepare | Accept) and (self._awaits_older_ring() or self._links.put_off):
            return
        match message:
            case StartElection():
                if not self.settings.observes:
                    self.need()
            case Prepare():
                self._introduce(sender)
                self.effects.send(sender, self._objection(message) or self._prepare(message))
            case Accept():
                self.effects.send(sender, self._objection(message) or self._accept(message))

    def _objection(self, message: Prepare | Accept) -> Rejected | None:
        """Reject a ballot whose terms differ from those of this host."""
        if message.ballot.round >= COUNTER_MAX:
            return Rejected(message.ballot, None, f"no correct host gets to round {message.ballot.round}")
        mine = self._terms()
        if mine == message.terms:
            self.effects.warnings.pop("election", None)
            return None
        if mine is None and self._init.mode in (Mode.LISTED, Mode.SEED):
            return Rejected(message.ballot, None, f"{self.settings.name} has not met every host that must agree")
        said = _describe(message.terms)
        own = _describe(mine) if mine else f"--init {self._init.mode.value}"
        self.effects.warn("election", f"{name_of(message.ballot.proposer)} holds an election of {said}, not {own}")
        return Rejected(message.ballot, None, f"{self.settings.name} was launched for {own}, not {said}")

    def _prepare(self, message: Prepare) -> Promise | Rejected:
        mine = self._acceptor
        if message.ballot < mine.promised:
            return Rejected(message.ballot, mine.promised, "")
        self._remember(PutAcceptor(message.ballot, mine.accepted_ballot, mine.accepted))
        if message.ballot.proposer != self.me and self._due_ms != NEVER:
            # Give that proposer time to finish before this host proposes a higher ballot.
            wait = self.settings.election_ms
            self._due_ms = max(self._due_ms, self.effects.now + 2 * wait + self.rng.below(4 * wait))
        return Promise(message.ballot, mine.accepted_ballot, mine.accepted)

    def _accept(self, message: Accept) -> Accepted | Rejected:
        mine = self._acceptor
        if message.ballot < mine.promised:
            return Rejected(message.ballot, mine.promised, "")
        self._remember(PutAcceptor(message.ballot, message.ballot, message.value))
        return Accepted(message.ballot)

    def _remember(self, acceptor: PutAcceptor) -> None:
        """Store what this acceptor promised and accepted before it answers. Otherwise two quorums could decide (S5)."""
        self._acceptor = acceptor
        self.effects.change(acceptor)

    # ── the first ring ───────────────────────────────────────────────────────────────────────────

    def _form_ring(self, founding: FirstRing) -> None:
        shares = (share for cidr in founding.ranges for share in split(cidr.range, founding.members))
        self.possession.enter_ring(founding.cluster, founding.ranges, tuple(shares))
        self.founders = founding.members
        self.effects.log("info", f"formed the ring {founding.cluster} of {', '.join(map(name_of, founding.members))}")
        if self.only_member:
            self.effects.log("warning", FOUNDED_ALONE)
        self._finish()

    def adopt(self, cluster: str, ranges: tuple[Cidr, ...], source: str) -> None:
        """Join the ring of a linked peer. Its tokens arrive by anti-entropy."""
        self.possession.enter_ring(cluster, ranges, ())
        self.shared.is_unread = True
        self.effects.log("info", f"joining the ring {cluster} of {source}")
        self._finish()

    def _finish(self) -> None:
        self._proposal = None
        self.needed = False
        for key in [key for key in self.effects.warnings if key.startswith("election")]:
            del self.effects.warnings[key]
        self._links.greet_all()


def _describe(terms: Terms) -> str:
    of = f" of --iprange {' '.join(map(str, terms.ranges))}"
    if terms.mode == "consensus":
        return f"--init consensus={terms.electors}{of}"
    return f"the listed peers {', '.join(map(name_of, terms.acceptors))}{of}"
