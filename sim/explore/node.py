"""An explored host: the production Peer and Outbox, whose states can be saved and restored.

The effect of an event depends on the state of its host alone. Each pair of state and event is computed once.
"""

import io
import pickle
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from types import FunctionType, MethodType
from typing import Any, NamedTuple, override

from ringipam.api.cluster import RemovePeers
from ringipam.api.leases import Leased, Release
from ringipam.core.durable import Change, PutLease, Stored
from ringipam.core.events import (
    Asked,
    Cancelled,
    Close,
    DeadlinePassed,
    Effect,
    LinkDown,
    LinkUp,
    Persist,
    Received,
    Reply,
    Send,
)
from ringipam.core.gossip.patience import Patience
from ringipam.core.outbox import Outbox
from ringipam.core.peer import Peer
from ringipam.core.settings import Settings
from ringipam.core.state import State
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.gossip import Rumour
from ringipam.core.wire.links import Envelope, Hello, Message
from ringipam.core.wire.members import Health, Member
from ringipam.core.wire.space import Grant
from ringipam.errors import RingIpamError
from ringipam.model.address import Cidr, Range
from ringipam.model.lease import LASTING, Lease, lasting_class
from sim.explore.canonical import digest
from sim.explore.chance import Chance
from sim.explore.worlds import PATIENCE_MS, Ask, CancelRequest, ReleaseLease, RemoveDead
from sim.world.cluster import START_MS
from sim.world.disk import copied


class Broken(Exception):  # noqa: N818  the word of the field
    """A property was broken."""


class Packet(NamedTuple):
    """A message in transit."""

    sender: int
    receiver: int
    message: Message


@dataclass(frozen=True, slots=True)
class Deliver:
    number: int
    packet: Packet = field(compare=False)


@dataclass(frozen=True, slots=True)
class Commit:
    """The pending commit becomes durable."""


@dataclass(frozen=True, slots=True)
class Wait:
    """The clock advances, and the peer handles what is due."""

    ms: int


@dataclass(frozen=True, slots=True)
class UserRequest:
    """A user sends request number `nth` of the host."""

    nth: int
    ask: Ask = field(compare=False)
    dead: tuple[str, ...] = ()
    """The targets of a removal."""


@dataclass(frozen=True, slots=True)
class Crash:
    """A crash and a restart. If `finished`, the pending commit is on the disk."""

    finished: bool


@dataclass(frozen=True, slots=True)
class Relink:
    """A new link to another host replaces any former one."""

    other: int


@dataclass(frozen=True, slots=True)
class PeerDied:
    """The link to another host is closed, and probes have found the host dead."""

    other: int
    peer: str


@dataclass(frozen=True, slots=True)
class Die:
    """The host dies for good."""


Happening = Deliver | Commit | Wait | UserRequest | Crash | Relink | PeerDied | Die


@dataclass(slots=True)
class Node:
    """The complete state of a host, including its users' requests and answers, which the disk must confirm."""

    peer: Peer
    chance: Chance
    now: int
    stored: Stored
    outbox: Outbox = field(default_factory=Outbox)
    writing: tuple[Change, ...] = ()
    """The pending commit."""
    links: dict[int, int] = field(default_factory=dict)
    """The index of another host → the number of the link to it."""
    links_made: int = 0
    returned_leases: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """The leases in the answers for each id, in order."""
    owed: dict[str, str] = field(default_factory=dict)
    """Leases that were answered and not released since → id."""
    lasting: dict[str, Lease] = field(default_factory=dict)
    """The leases of users and machines that were answered, and whose release was not requested since."""
    let_go: tuple[str, ...] = ()
    """Leases whose release was requested from this process. They may or may not exist."""
    open: tuple[int, ...] = ()
    """Requests that the peer has not decided yet."""
    gone: tuple[str, ...] = ()
    """Ids whose callers cancelled before the answer."""
    granted: tuple[tuple[str, int], ...] = ()
    """Granted requests: (asker, number)."""


Held = tuple[tuple[int, str], ...]
"""Addresses with the users or machines that have them."""


class View(NamedTuple):
    """The possessed ranges and the leases of a host."""

    cluster: str
    owned: list[Range]
    leased: dict[int, str]
    """Address → id."""


class Facts(NamedTuple):
    """The parts of a host's state that are compared with other hosts."""

    memory: View
    disk: View
    """The state after a restart at this moment."""
    members: frozenset[str]
    """The members on the disk."""
    gone: frozenset[str] = frozenset()
    """The peers that have left or were removed, as far as the host knows."""
    ring: tuple[Segment, ...] = ()
    bound: frozenset[str] = frozenset()
    """The coordinators of open rounds that the host has promised."""
    asked: bool = False
    """Whether a request is pending."""


class Local(NamedTuple):
    """A state of one host."""

    place: int
    image: bytes
    facts: Facts
    writing: bool


class Outcome(NamedTuple):
    """The result of an event: the number of the next state and the messages sent, or a violation."""

    local: int
    sent: tuple[int, ...]
    broken: str = ""


class Hosts:
    """All states of hosts by number, with the results of their events. Packets are numbered too."""

    def __init__(self, settings: list[Settings], *, quick_disks: bool = False) -> None:
        self._settings = settings
        self._quick_disks = quick_disks
        self._shared = _Shared()
        self._numbers: dict[tuple[int, bytes], int] = {}
        self.outcomes: dict[tuple[int, Happening], tuple[Outcome, ...]] = {}
        self._packets: dict[Packet, int] = {}
        self.locals: list[Local] = []
        self.packets: list[Packet] = []

    def begin(self, place: int, stored: Stored) -> int:
        """The number of the state of a host that starts for the first time on this disk."""
        chance = Chance(place)
        settings = replace(self._settings[place], verify=False)  # nobody remembers it yet
        node = Node(Peer(settings, stored, chance, START_MS), chance, START_MS, stored)
        _Driver(node, place, [], settings).restart()
        return self._number(place, node)

    def returned(self, place: int, last: int, disk: int) -> int:
        """The state `last` after a restart from the disk of the state `disk`, which may be an earlier one."""
        node = self._shared.load(self.locals[last].image)
        node.stored = self._shared.load(self.locals[disk].image).stored
        _Driver(node, place, [], self._settings[place]).restart()
        return self._number(place, node)

    def dead(self, place: int, gone: frozenset[str] = frozenset(), cluster: str = "", lasting: Held = ()) -> int:
        """The state of a dead host. `gone` contains itself if it had left before. Its `lasting` leases remain valid."""
        view = View(cluster if lasting else "", [], dict(lasting))
        number = self._numbers.setdefault((place, repr((bool(gone), lasting)).encode()), len(self.locals))
        if number == len(self.locals):
            self.locals.append(Local(place, b"", Facts(view, view, frozenset(), gone), writing=False))
        return number

    def after(self, local: int, happening: Happening) -> tuple[Outcome, ...]:
        """All possible outcomes of `happening` in a state; none if it cannot happen there."""
        key = (local, happening)
        found = self.outcomes.get(key)
        if found is None:
            found = self.outcomes[key] = self.work_out(local, self.locals[local].image, happening)
        return found

    def work_out(self, local: int, image: bytes, happening: Happening) -> tuple[Outcome, ...]:
        """As `after`, of this image of the state."""
        place = self.locals[local].place
        outcomes: list[Outcome] = []
        if isinstance(happening, Die):
            facts = self.locals[local].facts
            left = facts.gone & {self._settings[place].peer}
            lasting = tuple((at, holder) for at, holder in facts.disk.leased.items() if lasting_class(holder))
            return (Outcome(self.dead(place, left, facts.disk.cluster, lasting), ()),)
        if not image:
            return ()
        for high in (False, True):
            node = self._shared.load(image)
            node.chance.high, node.chance.asked = high, False
            sent: list[Packet] = []
            try:
                driver = _Driver(node, place, sent, self._settings[place])
                if not driver.apply(happening):
                    return ()
                if self._quick_disks:
                    driver.sync()
                outcome = Outcome(self._number(place, node), self._numbered(sent))
            except Broken as error:
                outcome = Outcome(local, (), str(error))
            except Exception as error:
                outcome = Outcome(local, (), f"exception: {type(error).__name__}: {error}")
            if outcome not in outcomes:
                outcomes.append(outcome)
            if not node.chance.asked:
                break
        return tuple(outcomes)

    def _number(self, place: int, node: Node) -> int:
        key = place, digest(node, node.now)
        number = self._numbers.get(key)
        if number is None:
            facts = _facts(node, self._settings[place])
            number = self._numbers[key] = len(self.locals)
            self.locals.append(Local(place, self._shared.dump(node), facts, bool(node.writing)))
        return number

    def _numbered(self, sent: list[Packet]) -> tuple[int, ...]:
        numbers = []
        for packet in sent:
            if packet not in self._packets:
                self._packets[packet] = len(self.packets)
                self.packets.append(packet)
            numbers.append(self._packets[packet])
        return tuple(numbers)


class _Driver:
    """Applies events to a node like the other two drivers do, and checks the result."""

    def __init__(self, node: Node, place: int, sent: list[Packet], settings: Settings) -> None:
        self._node = node
        self._place = place
        self._sent = sent
        self._settings = settings

    def apply(self, happening: Happening) -> bool:
        """Whether it could."""
        node = self._node
        match happening:
            case Deliver(_, packet):
                if packet.sender not in node.links:
                    return False
                self._take(node.peer.step(Received(node.links[packet.sender], packet.message), node.now))
            case Commit():
                self._write()
                node.outbox.committed()
                self._advance()
            case Wait(ms):
                return self._wait(ms)
            case UserRequest(nth, ask, dead):
                return self._ask(nth, ask, dead)
            case Crash(finished):
                if finished:
                    self._write()
                self.restart()
            case Relink(other):
                self._relink(other)
            case PeerDied(other, peer):
                self._mourn(other, peer)
            case Die():
                raise AssertionError("nothing is left that it could happen to")
        self._look()
        return True

    def restart(self) -> None:
        """Start from the disk, and wait until the number of this start is durable."""
        node = self._node
        node.writing = ()
        node.outbox = Outbox()
        node.open = ()
        node.let_go = ()
        node.links.clear()
        node.stored = copied(node.stored)
        node.peer = Peer(self._settings, copied(node.stored), node.chance, node.now)
        self._take(node.peer.start(node.now))
        self.sync()

    def sync(self) -> None:
        """Commit until nothing waits for the disk."""
        while self._node.writing:
            self._write()
            self._node.outbox.committed()
            self._advance()
        self._look()

    def _wait(self, ms: int) -> bool:
        node = self._node
        node.now += ms
        if node.peer.deadline is None or node.peer.deadline > node.now:
            return False
        self._take(node.peer.step(DeadlinePassed(), node.now))
        node.peer.state.members.patience = Patience()  # time passes in leaps here, but the host is not slow
        self._look()
        return True

    def _ask(self, nth: int, ask: Ask, dead: tuple[str, ...]) -> bool:
        node = self._node
        match ask:
            case ReleaseLease(holder, answer):
                given = node.returned_leases.get(holder, ())
                if answer >= len(given):
                    return False
                node.owed.pop(given[answer], None)
                node.lasting.pop(given[answer], None)
                node.let_go = (*node.let_go, given[answer])
                self._take(node.peer.step(Asked(nth, Release(holder, lease=given[answer])), node.now))
            case CancelRequest(holder, request):
                if request not in node.open:
                    return False
                node.gone = (*node.gone, holder)
                node.open = tuple(number for number in node.open if number != request)
                self._take(node.peer.step(Cancelled(request), node.now))
            case _:
                verb = RemovePeers(dead, PATIENCE_MS, off=True) if isinstance(ask, RemoveDead) else ask
                node.open = (*node.open, nth)
                self._take(node.peer.step(Asked(nth, verb), node.now))
        self._look()
        return True

    def _relink(self, other: int) -> None:
        node = self._node
        old = node.links.pop(other, None)
        if old is not None:
            self._take(node.peer.step(LinkDown(old, "connection reset"), node.now))
        node.links_made += 1
        node.links[other] = node.links_made
        self._take(node.peer.step(LinkUp(node.links_made, "", f"192.0.2.{other + 1}"), node.now))

    def _mourn(self, other: int, peer: str) -> None:
        node = self._node
        link = node.links.pop(other, None)
        if link is not None:
            self._take(node.peer.step(LinkDown(link, "connection reset"), node.now))
        members = node.peer.state.members
        known = members.get(peer)
        if known is not None:
            members.merge(known._replace(health=Health.DEAD), node.now)

    def _write(self) -> None:
        node = self._node
        for change in node.writing:
            node.stored.apply(change)
        node.writing = ()

    def _take(self, effects: list[Effect]) -> None:
        node = self._node
        for effect in effects:
            match effect:
                case Reply(request):
                    node.open = tuple(number for number in node.open if number != request)
                case Persist(changes):
                    for change in changes:
                        if isinstance(change, PutLease) and change.lease.id in node.gone:
                            raise Broken(f"{change.lease.id} got a lease after its caller had gone")
                case _:
                    pass
        node.outbox.push(effects)
        self._advance()

    def _advance(self) -> None:
        node = self._node
        for effect in node.outbox.visible():
            match effect:
                case Send(link, message):
                    self._send(link, message)
                case Reply(_, Leased(lease, _)):
                    self._note_returned(lease)
                case Close(link, reason):
                    self._close(link, reason)
                case _:
                    pass
        if not node.writing:
            node.writing = node.outbox.commit()

    def _send(self, link: int, message: Message) -> None:
        node = self._node
        for other, number in node.links.items():
            if number == link:
                self._sent.append(Packet(self._place, other, message))
        if isinstance(message, Envelope) and isinstance(message.body, Grant) and message.body.number:
            asker, number = message.body.segments[0].claim.owner, message.body.number
            if message.origin in ("", self._settings.peer):
                if (asker, number) in node.granted:
                    raise Broken(f"request {number & 0xFFFF} of {asker} was granted twice")
                node.granted = (*node.granted, (asker, number))

    def _note_returned(self, lease: Lease) -> None:
        node = self._node
        if lease.class_ in LASTING:
            if lease.lease not in node.let_go:
                node.lasting[lease.lease] = lease
            node.returned_leases[lease.id] = (*node.returned_leases.get(lease.id, ()), lease.lease)
            return
        if lease.lease not in node.stored.leases:
            raise Broken(f"{lease.id} was told of {lease.address} before that was durable")
        for number, holder in node.owed.items():
            other = node.stored.leases[number]
            chosen = "static" not in (lease.class_, other.class_)
            if holder == lease.id and number != lease.lease and chosen and other.subnet == lease.subnet:
                raise Broken(f"{lease.id} was told of {lease.address} and of {other.address}")
        if lease.lease not in node.let_go:
            node.owed[lease.lease] = lease.id
        given = node.returned_leases.get(lease.id, ())
        if lease.lease not in given:
            node.returned_leases[lease.id] = (*given, lease.lease)

    def _close(self, link: int, reason: str) -> None:
        node = self._node
        for other, number in list(node.links.items()):
            if number == link:
                del node.links[other]
                self._take(node.peer.step(LinkDown(link, reason), node.now))

    def _look(self) -> None:
        """Check the properties of a single host."""
        node = self._node
        for number, holder in node.owed.items():
            if number not in node.stored.leases:
                raise Broken(f"the lease {number} confirmed to {holder} is not durable")
        if node.stored.conflicts:
            raise Broken("a conflict was recorded among correct peers")
        if not node.writing:
            if node.peer.cluster != node.stored.meta.get("cluster", ""):
                raise Broken("memory and disk differ in the cluster, and nothing is being written")
            if node.peer.ring is not None and dict(node.peer.ring.tokens()) != node.stored.tokens:
                raise Broken("memory and disk differ in the ring, and nothing is being written")
            if dict(node.peer.leases) != node.stored.leases:
                raise Broken("memory and disk differ in leases, and nothing is being written")


def _facts(node: Node, settings: Settings) -> Facts:
    """The state on disk is what a restart at this moment would yield."""
    reborn = State(settings, copied(node.stored), Chance(0), node.now)
    reborn.history.unconfirmed = settings.verify
    peer = node.peer
    return Facts(
        View(peer.cluster, peer.possessed(), _leased(peer.leases) | _leased(node.lasting)),
        View(
            reborn.possession.cluster,
            reborn.possession.possessed(),
            _leased(node.stored.leases) | _leased(node.lasting),
        ),
        frozenset(node.stored.members),
        frozenset(member.peer for member in peer.state.members.all() if member.standing.gone),
        tuple(peer.ring.segments()) if peer.ring is not None else (),
        frozenset(peer.state.members.pledges),
        bool(node.open),
    )


def _leased(leases: Mapping[str, Lease]) -> dict[int, str]:
    return {lease.at: lease.id for lease in leases.values()}


_Recipe = tuple[Callable[..., Any], tuple[Any, ...]] | tuple[Callable[..., Any], tuple[Any, ...], Any]
"""As from `__reduce__`: a function, its arguments, and the state of the new object."""


class _Shared:
    """Saves nodes as pickles that refer to immutable values by number.

    Classes and functions are also numbered, as those of a planted bug may not be importable by name.
    """

    def __init__(self) -> None:
        self._numbers: dict[object, int] = {}
        self._values: list[object] = []

    def dump(self, node: Node) -> bytes:
        file = io.BytesIO()
        _Pickler(file, self._number).dump(node)
        return file.getvalue()

    def load(self, image: bytes) -> Node:
        node = _Unpickler(io.BytesIO(image), self._values).load()
        assert isinstance(node, Node)
        node.peer.connect_parts()
        return node

    def _number(self, value: object) -> int:
        key = type(value), value  # named tuples of different types can be equal
        if key not in self._numbers:
            self._numbers[key] = len(self._values)
            self._values.append(value)
        return self._numbers[key]


class _Pickler(pickle.Pickler):
    """Unlike `persistent_id`, `reducer_override` is not called for the many strings and numbers."""

    def __init__(self, file: io.BytesIO, number: Callable[[object], int]) -> None:
        super().__init__(file, 5)
        self._number = number

    @override
    def reducer_override(self, value: Any) -> Any:
        kind = type(value)
        if kind in _REDUCED:
            return _REDUCED[kind](value)
        if value is not _Shared and (kind in _SHARED or isinstance(value, type | RingIpamError)):
            return _Shared, (self._number(value),)
        return NotImplemented


class _Unpickler(pickle.Unpickler):
    """In a pickle, a call of `_Shared` stands for the value with that number."""

    def __init__(self, file: io.BytesIO, values: list[object]) -> None:
        super().__init__(file)
        self._values = values

    @override
    def find_class(self, module: str, name: str) -> Any:
        return self._values.__getitem__ if name == _Shared.__name__ else super().find_class(module, name)


def _peer(peer: Peer) -> _Recipe:
    """The state without the dispatch tables, which are rebuilt."""
    kept = {name: part for name, part in vars(peer).items() if name not in ("_messages", "_verbs")}
    return object.__new__, (type(peer),), kept


def _method(method: MethodType) -> _Recipe:
    return MethodType, (method.__func__, method.__self__)


_REDUCED: dict[type, Callable[[Any], Any]] = {Peer: _peer, MethodType: _method}
_SHARED = frozenset((Settings, Cidr, Claim, Lease, Hello, Envelope, Rumour, Member, FunctionType))
