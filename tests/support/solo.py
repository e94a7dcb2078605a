"""Runs a single peer with hand-made messages from others, to test rules that one message can break."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from ringipam import features
from ringipam.api.leases import Allocate, ClaimAddress, Leased
from ringipam.api.request import Answer, Verb, as_json
from ringipam.core.conflicts.resolutions import SILENT_MS
from ringipam.core.durable import Stored
from ringipam.core.events import (
    Asked,
    DeadlinePassed,
    Dial,
    Effect,
    Event,
    LinkDown,
    LinkUp,
    Persist,
    Received,
    Reply,
    Send,
)
from ringipam.core.members.hashes import ring_id_of
from ringipam.core.peer import Peer
from ringipam.core.rng import Rng
from ringipam.core.settings import Settings
from ringipam.core.wire.fields import Body
from ringipam.core.wire.limits import PROTOCOL_MAX, PROTOCOL_MIN
from ringipam.core.wire.links import Envelope, Hello, Position
from ringipam.core.wire.members import Ack, Ping
from ringipam.core.wire.space import Grant, SpaceRequest
from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.forming import parse_init
from ringipam.model.lease import Lease
from support.verbs import Answering, Errors, accepted

ME = "me.00000000aaaa"


class Solo(Answering):
    """A peer whose effects are carried out at once. Every commit succeeds, and all messages and answers are
    recorded."""

    def __init__(
        self,
        address_range: str = "10.0.0.0/24",
        init: str | None = "alone",
        dial: tuple[str, ...] = (),
        *,
        older_ring_ms: int = 0,
        quarantine_ms: int = 30_000,
    ) -> None:
        self.address_range = address_range
        self.now = 1_000_000
        self.settings = Settings(
            prefetch=False,
            peer=ME,
            ranges=tuple(map(parse_cidr, address_range.split())),
            subnet=None,
            address="me:6783",
            init=parse_init(init, dial),
            dial=dial,
            older_ring_ms=older_ring_ms,
            quarantine_ms=quarantine_ms,
        )
        self.stored = Stored()
        self.answers: dict[int, Answer] = {}
        self.structs: dict[int, Answer] = {}
        self.sent: list[tuple[str, Body]] = []
        self.effects: list[Effect] = []
        self.dialled: list[str] = []
        self.latest: dict[tuple[str, type[Body]], Body] = {}
        """The latest message of each type to each peer."""
        self.replies: dict[str, Callable[[Body], Body | None]] = {}
        """Automatic answers of other peers. The function gets every message to that peer."""
        self._links: dict[str, int] = {}
        self._greeted: dict[int, str] = {}
        self._requests = 0
        self._submitted: dict[int, Errors] = {}
        self._starts = 0
        self.restart()

    def restart(self) -> None:
        """Crash, and start again from the durable state, without links."""
        self._links.clear()
        self._starts += 1
        self.peer = Peer(self.settings, self.stored, Rng(self._starts), self.now, features.rules())
        self._carry_out(self.peer.start(self.now))

    def step(self, event: Event) -> list[Effect]:
        if isinstance(event, Received) and isinstance(event.message, Hello):
            self._greeted[event.link] = event.message.peer
        effects = self.peer.step(event, self.now)
        for target, body in self._carry_out(effects):
            answer = self.replies[target](body) if target in self.replies else None
            if answer is not None:
                self.step(Received(self._links[target], Envelope(self.ring_id(), answer)))
        return effects

    def _carry_out(self, effects: list[Effect]) -> list[tuple[str, Body]]:
        """Carry out effects. Returns the sent messages with their receivers."""
        self.effects = effects
        sent: list[tuple[str, Body]] = []
        for effect in effects:
            match effect:
                case Persist(changes):
                    for change in changes:
                        self.stored.apply(change)
                case Send(link, Envelope(target=target, body=body)):
                    sent.append((target or self._greeted[link], body))
                case Reply(request, answer):
                    self.answers[request] = as_json(answer)  # as a client sees it
                    self.structs[request] = answer
                    if request in self._submitted:
                        accepted(answer, self._submitted[request])
                case Dial(address):
                    self.dialled.append(address)
                case _:
                    pass
        self.sent += sent
        self.latest.update(((target, type(body)), body) for target, body in sent)
        return sent

    def ring_id(self, cluster: str | None = None) -> bytes:
        """The ring id in an envelope; by default that of the peer's own ring."""
        return ring_id_of(self.peer.cluster if cluster is None else cluster)

    def wait(self, ms: int) -> None:
        """Let time pass, and wake the peer at its deadlines."""
        end = self.now + ms
        while (due := self.peer.deadline) is not None and due <= end:
            self.now = max(self.now, due)
            self.step(DeadlinePassed())
        self.now = end

    def link(
        self,
        peer: str,
        cluster: str | None = None,
        *,
        dialled: str = "",
        address_range: str | None = None,
        observer: bool = False,
        listens_at: str = "",
        incarnation: int = 1,
        has_documents: bool = False,
    ) -> list[Effect]:
        """Link `peer` and let it greet, by default as a member of the same ring."""
        link = self._links[peer] = len(self._links) + 1
        self.step(LinkUp(link, dialled, "192.0.2.9"))
        said = self.peer.cluster if cluster is None else cluster
        ranges = tuple(map(parse_cidr, (address_range or self.address_range).split()))
        address = listens_at or f"{peer}:6783"
        hello = Hello(PROTOCOL_MIN, PROTOCOL_MAX, peer, ranges, said, address, incarnation, observer, 1)
        effects = self.step(Received(link, hello))
        if not has_documents:  # a newcomer would wait for them
            self.peer.shared.is_unread = False
        return effects

    def unlink(self, peer: str) -> list[Effect]:
        """Break the link with `peer`."""
        return self.step(LinkDown(self._links[peer], "connection reset"))

    def receive(self, peer: str, body: Body, *, cluster: str | None = None, origin: str = "") -> list[Body]:
        """Deliver a message from `peer`, or one from `origin` that `peer` relays. Returns the answers to `peer`."""
        self.sent.clear()
        relayed = (origin, ME, self.now) if origin else ()
        self.step(Received(self._links[peer], Envelope(self.ring_id(cluster), body, *relayed)))
        return [sent for target, sent in self.sent if target == peer]

    def ask(self, verb: Verb) -> int:
        """Send a request. Returns its number, which is the key of its answer in `answers`."""
        self._requests += 1
        self.step(Asked(self._requests, verb))
        return self._requests

    def submit(self, verb: Verb, *, may_fail: Errors = ()) -> None:
        """Send a request without waiting. A refusal fails the test when it comes, unless `may_fail` names its kind."""
        self._requests += 1
        self._submitted[self._requests] = may_fail
        self.step(Asked(self._requests, verb))

    def answer_or_refusal(self, verb: Verb) -> Any:
        return self.answers[self.ask(verb)]

    def allocate(self, holder: str, subnet: str | None = None) -> Lease:
        answer = self.answer(Allocate(holder, parse_cidr(subnet) if subnet else None, 5_000))
        assert isinstance(answer, Leased), answer
        return answer.lease

    def hear(self, *peers: str) -> None:
        """Be connected with `peers`, which answer probes, for so long that each would have repeated its reports."""
        position = Position("process", 1, 1)
        for peer in peers:
            self.replies[peer] = lambda body: Ack(body.sequence, position) if isinstance(body, Ping) else None
        self.wait(SILENT_MS + 2_500)

    def sent_to(self, peer: str) -> list[Body]:
        return [body for target, body in self.sent if target == peer]


def keeping_copies() -> Solo:
    """A peer whose lasting leases one other host must store, as soon as there is one."""
    solo = Solo("10.0.0.0/28")
    solo.settings = replace(solo.settings, copies=1)
    solo.restart()
    return solo


def claim(
    holder: str, address: str, length: int = 24, *, outside: bool = False, timeout_ms: int = 5_000
) -> ClaimAddress:
    return ClaimAddress(holder, parse_address(address), length, timeout_ms, outside)


def ip(text: str) -> int:
    return parse_address(text)


def request(number: int, solo: Solo, *, want: int = 16, urgent: bool = True, exact: str | None = None) -> SpaceRequest:
    start, end = solo.settings.ranges[0].issuable
    if exact is not None:
        start, end = ip(exact), ip(exact) + 1
    return SpaceRequest(number, start, end, want, exact is not None, urgent, 1_000)


def granted(answers: list[Body]) -> Grant:
    grants = [answer for answer in answers if isinstance(answer, Grant)]
    assert len(grants) == 1, answers
    return grants[0]
