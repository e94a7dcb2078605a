"""A host that votes on virtual addresses, or wants one: the real parts of the core, with a disk, a daemon and a kernel.

The exploration decides when it asks, gives up, learns and restarts, instead of the policy in `Groups`.
"""

from collections.abc import Callable
from copy import deepcopy
from typing import Any

from msgspec import json
from msgspec.structs import replace

from ringipam.core.durable import Stored
from ringipam.core.events import Persist, Reply
from ringipam.core.part import Part
from ringipam.core.settings import Settings
from ringipam.core.state import State
from ringipam.core.timers import Timer
from ringipam.core.wire.fields import Body
from ringipam.core.wire.gossip import DocumentVersion, Seen
from ringipam.core.wiring import wire_state
from ringipam.features.virtual.addresses import VirtualAddresses
from ringipam.features.virtual.groups import Groups, _Bid
from ringipam.features.virtual.messages import SUPPORT_MS, VOTERS, Beat, GiveUp, Support, VoterSet
from ringipam.features.virtual.requests import KeepGroups
from ringipam.features.virtual.support import Supporter
from ringipam.features.virtual.voters import NO_VOTE, Voters
from ringipam.model.forming import parse_init
from ringipam.model.plan import Group
from sim.explore.canonical import digest
from sim.explore.chance import Chance
from sim.world.cluster import START_MS
from sim.world.disk import copied

TICK_MS = 2_500
"""Support, silence and the wait before a vote last for two ticks. An address may be up for two, too."""
GROUP = Group(("192.0.2.1/32",), mode="majority")
ADDRESS = GROUP.placed[0][0]
OLD, NEW = 1, 2
"""The numbers of beats. It only matters whether the latest release covers a beat."""


class Host:
    def __init__(self, peer: str, sets: tuple[VoterSet, ...], known: int) -> None:
        self.peer = peer
        self.sets = sets
        self.now = START_MS
        document = DocumentVersion("group/web", 1, "", json.encode(GROUP).decode())
        self.stored = Stored(documents={document.name: (document,)})
        self.counting = 1
        """The number of the latest set that counts."""
        self.left_ms = 0
        """For how long the address may be up, as the daemon was told."""
        self.until_ms = 0
        """When the kernel removes the address."""
        self.beat, self.release = Beat(OLD, known, (ADDRESS,)), GiveUp(OLD, (ADDRESS,))
        """The latest ones. They may arrive at any time, and repeatedly."""
        self.released = False
        """Whether the latest event sent a release."""
        self.answering: tuple[bool, ...] = ()
        """What `answers` returned in this state."""
        self.answer: Body | None = None
        """What the latest event answered."""
        self.restart()
        self.learn(known)

    # ── events ───────────────────────────────────────────────────────────────────────────────────

    def restart(self) -> None:
        """Start from the disk. The kernel still has the address."""
        settings = Settings(self.peer, (), None, "", parse_init("alone", ()))
        self.state = state = State(settings, copied(self.stored), Chance(0), self.now)
        wire_state(state)
        self.voters = Voters(state, self.stored)
        self.supporter = Supporter(state, self.voters)
        self.groups = Groups(state, self.voters, self.supporter, VirtualAddresses(state))
        self.started_ms = self.now
        self.stored.meta["boots"] = str(state.history.boot)
        self.keep()

    def wait(self) -> None:
        self.now += TICK_MS
        self.state.effects.now = self.now
        for name, bid in self.groups._bids.items():
            self.groups._check_has(name, bid)
        if self.until_ms and self.until_ms <= self.now:
            self.until_ms = 0
            self.keep()

    def ask(self) -> None:
        bid = self.groups._bids.setdefault("web", _Bid(self.now))
        self.groups._check_has("web", bid)
        self.groups._send_beats()

    def give_up(self) -> None:
        """Want the address no longer. The release is sent when it is down."""
        self.groups._bids.clear()
        self.groups._give_up()

    def keep(self) -> None:
        """The daemon reports what is configured, and configures what it is told. It is late to remove the rest."""
        self.groups._keep(0, KeepGroups(frozenset((ADDRESS,) if self.until_ms else ())))
        self._settle()
        if self.left_ms:
            self.until_ms = self.now + self.left_ms

    def take_down(self) -> None:
        """The daemon removes the address unless it may be up, and reports that."""
        self.keep()
        if not self.left_ms:
            self.until_ms = 0
            self.keep()

    def receive(self, sender: str, message: Body) -> None:
        for part in (self.voters, self.supporter, self.groups):
            handler = part.messages().get(type(message))
            if handler is not None:
                handler(sender, message)
        if self.groups._bids:
            self.keep()

    def learn(self, number: int) -> None:
        """Learn of a set of voters by gossip."""
        members = self.sets[number - 1].members
        seen = tuple(Seen(voters.members[0], voters.number) for voters in self.sets[: number - 1])
        self.state.shared.learn([DocumentVersion(VOTERS, number, members[0], json.encode(members).decode(), seen)], "")

    def count_votes(self, number: int) -> None:
        """The set of that number counts, so nobody asks for votes on it any more."""
        self.counting = number

    def age_beats(self, peer: str) -> None:
        """That peer has sent a release, which covers all its beats."""
        for support in self.supporter._supported.values():
            if support.peer == peer:
                support.beat = OLD

    def forget_beats(self) -> None:
        """No answer to a beat comes later."""
        self.groups._sent.clear()

    # ── the state ────────────────────────────────────────────────────────────────────────────────

    def copy(self) -> Host:
        """Return a copy. It shares what no event changes, or what makes no difference here, such as rumours."""
        shared = self.state.shared
        fixed = (*vars(self.state).values(), self.stored, self.sets, self.groups._beating)
        return deepcopy(self, {id(part): part for part in fixed if part is not shared})

    def apply(self, event: Callable[..., None], *arguments: object) -> bytes:
        """Let an event happen, and return a digest of the state after it."""
        self.answer, self.released = None, False
        self.state.effects.now = self.now
        self.state.effects.send = self.state.effects.send_passing = self._send
        self.stored = copied(self.stored)
        event(self, *arguments)
        self._settle()
        self._tidy()
        own = [
            (name, value)
            for part in (self.voters, self.supporter, self.groups)
            for name, value in vars(part).items()
            if name not in vars(self.state) and not isinstance(value, Part | Timer)
        ]
        disk = self.stored.documents.get(VOTERS), self.stored.meta.get("vote")
        return digest((own, disk, self.started_ms, self.until_ms, self.beat, self.release), self.now, SUPPORT_MS)

    def messages(self) -> tuple[Beat | GiveUp, ...]:
        """The messages that can arrive at voters. Older ones would have no other effect."""
        return tuple(dict.fromkeys((self.beat, replace(self.beat, number=OLD), self.release)))

    def answers(self) -> tuple[bool, ...]:
        """Whether it answers beats for each set, apart from its support and from the silence after a start."""
        probe = self.copy()
        probe.state.effects.now = self.now
        probe.supporter._supported.clear()
        if probe.voters.silent_until_ms <= self.started_ms + SUPPORT_MS:
            probe.voters.silent_until_ms = 0
        beats = [Beat(NEW, voters.number, (ADDRESS,)) for voters in self.sets]
        return tuple(isinstance(probe.supporter.answer("", beat), Support) for beat in beats)

    def _send(self, _: str, message: Body) -> None:
        if isinstance(message, Beat):
            self.beat = message
        elif isinstance(message, GiveUp):
            self.release, self.released = message, True
        else:
            self.answer = message

    def _settle(self) -> None:
        for effect in self.state.effects.drain(lambda *_: None):
            if isinstance(effect, Persist):
                for change in effect.changes:
                    self.stored.apply(change)
            elif isinstance(effect, Reply):
                answer: Any = effect.answer
                self.left_ms = max((left_ms for *_, left_ms in answer.up), default=0)

    def _tidy(self) -> None:
        """Forget what makes no difference any more, so that equivalent states are equal."""
        voters = self.voters
        supporter = self.supporter
        groups = self.groups
        now = self.now
        past = self.now - SUPPORT_MS
        covered = self.release.beat

        def number(beat: int) -> int:
            return min(NEW, max(0, beat - covered + OLD))

        self.beat = replace(self.beat, number=number(self.beat.number))
        self.release = replace(self.release, beat=OLD)
        ignored = groups._ignored.get(ADDRESS, 0)
        groups._sent = {
            number(beat): (sent_ms, addresses)
            for beat, (sent_ms, addresses) in groups._sent.items()
            if sent_ms > past and beat > ignored
        }
        groups._beat = min(number(groups._beat), self.beat.number)
        groups._ignored = {ADDRESS: number(ignored) if OLD in groups._sent or groups._beat < OLD else OLD}
        for address, sets in groups._answers.items():
            kept = {
                voters: sorted((voter, sent_ms) for voter, sent_ms in found.items() if sent_ms > past)
                for voters, found in sets.items()
            }
            groups._answers[address] = {voters: dict(found) for voters, found in kept.items() if found}
        for bid in groups._bids.values():
            bid.refusing.clear()
        groups._begun_ms = groups._kept_ms = groups._why_ms = 0
        supporter._supported = {at: support for at, support in supporter._supported.items() if support.until_ms > now}
        _ = voters.current  # notes when this host has learned of the present set
        if voters.silent_until_ms <= now or not any(self.peer in voter_set.members for voter_set in self.sets):
            voters.silent_until_ms = self.started_ms = 0
        if voters._vote[0] < self.counting:
            voters._vote = NO_VOTE
            self.stored.meta.pop("vote", None)
        if self.counting == len(self.sets):
            voters._learnt_ms = 0  # no vote follows
