"""Records the inputs and effects of a driver's Peer and Outbox, which both drivers have in common."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from copy import copy, deepcopy
from dataclasses import dataclass, field
from typing import Any

import pytest

from ringipam.core.durable import (
    Change,
    PutAcceptor,
    PutAnswered,
    PutBoot,
    PutConflict,
    PutDocument,
    PutLease,
    PutMember,
    PutMeta,
    PutPledge,
    PutPosition,
    PutPublished,
    PutRange,
    PutRound,
    PutTokens,
    Stored,
    Suspensions,
)
from ringipam.core.events import Asked, Effect, Event
from ringipam.core.outbox import Outbox, Visible
from ringipam.core.peer import Feature, Peer
from ringipam.core.ring.quarantine import Rows
from ringipam.core.rng import Rng
from ringipam.core.settings import Settings
from ringipam.errors import PeerError
from ringipam.model.address import Cidr, Range


@dataclass(frozen=True)
class Started:
    now: int


@dataclass(frozen=True)
class Happened:
    event: Event
    now: int
    refused: bool = False


@dataclass(frozen=True)
class EffectVisible:
    """An effect left the outbox."""

    effect: Visible


@dataclass(frozen=True)
class CommitBegan:
    """A commit began."""

    changes: tuple[Change, ...]


@dataclass(frozen=True)
class CommitEnded:
    """The current commit ended."""

    well: bool


Entry = Started | Happened | EffectVisible | CommitBegan | CommitEnded


@dataclass
class Recording:
    """The record of one process of a peer."""

    settings: Settings
    stored: Stored
    rng: Rng
    began_ms: int
    features: Sequence[Feature]
    entries: list[Entry] = field(default_factory=list)

    @property
    def inputs(self) -> list[Started | Happened | CommitEnded]:
        return [entry for entry in self.entries if isinstance(entry, Started | Happened | CommitEnded)]


class TapedPeer(Peer):
    """The production peer. It records its inputs."""

    def __init__(self, settings: Settings, stored: Stored, rng: Rng, now: int, features: Sequence[Feature]) -> None:
        self.tape = Recording(settings, deepcopy(stored), copy(rng), now, features)
        super().__init__(settings, stored, rng, now, features)

    def start(self, now: int) -> list[Effect]:
        self.tape.entries.append(Started(now))
        return super().start(now)

    def step(self, event: Event, now: int) -> list[Effect]:
        if isinstance(event, Asked) and not event.request:  # by a checker of the simulator, not by its driver
            return super().step(event, now)
        index = len(self.tape.entries)
        self.tape.entries.append(Happened(event, now))
        try:
            return super().step(event, now)
        except PeerError:
            self.tape.entries[index] = Happened(event, now, refused=True)
            raise


class TapedOutbox(Outbox):
    """The production outbox. It records its effects."""

    def __init__(self) -> None:
        super().__init__()
        self.entries: list[Entry] = []

    def visible(self) -> list[Visible]:
        effects = super().visible()
        self.entries += [EffectVisible(effect) for effect in effects]
        return effects

    def commit(self) -> tuple[Change, ...]:
        changes = super().commit()
        if changes:
            self.entries.append(CommitBegan(changes))
        return changes

    def committed(self) -> None:
        self.entries.append(CommitEnded(True))
        super().committed()

    def failed(self) -> None:
        self.entries.append(CommitEnded(False))
        super().failed()


@contextmanager
def recording(
    peers: tuple[Any, str], outboxes: tuple[Any, str], make: Callable[..., TapedPeer] = TapedPeer
) -> Iterator[list[Recording]]:
    """Record every process that a driver runs within the block. The arguments are the module and name from which the
    driver takes its peers and outboxes.

    A driver may create the outbox and the peer of a process in any order, but not interleaved with those of another
    process.
    """
    tapes: list[Recording] = []
    alone: list[TapedPeer | TapedOutbox] = []

    def join(new: TapedPeer | TapedOutbox) -> None:
        if alone and isinstance(alone[-1], Peer) is not isinstance(new, Peer):
            other = alone.pop()
            peer, outbox = (new, other) if isinstance(new, TapedPeer) else (other, new)
            assert isinstance(peer, TapedPeer)
            assert isinstance(outbox, TapedOutbox)
            outbox.entries = peer.tape.entries
            tapes.append(peer.tape)
        else:
            alone[:] = [new]

    def make_peer(*arguments: Any, **named: Any) -> Peer:
        peer = make(*arguments, **named)
        join(peer)
        return peer

    def make_outbox() -> Outbox:
        outbox = TapedOutbox()
        join(outbox)
        return outbox

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(*peers, make_peer)
        patch.setattr(*outboxes, make_outbox)
        yield tapes


def as_changes(stored: Stored) -> tuple[Change, ...]:
    """The changes that turn an empty store into this state."""
    changes: list[Change] = [PutMeta(*item) for item in stored.meta.items()]
    changes += [PutRange(Cidr(*item)) for item in stored.ranges.items()]
    changes += [PutLease(lease) for lease in stored.leases.values()]
    changes += [PutMember(peer, *member) for peer, member in stored.members.items()]
    changes += [PutAnswered(*item) for item in stored.answered.items()]
    changes += [PutConflict(conflict) for conflict in stored.conflicts.values()]
    changes += [PutBoot(*item) for item in stored.boots.items()]
    changes += [PutPublished(*item) for item in stored.published.items()]
    changes += [PutPosition(*item) for item in stored.positions.items()]
    changes += [PutPledge(*item) for item in stored.pledges.items()]
    changes += [PutDocument(*item) for item in stored.documents.items()]
    changes += [PutRound(*item) for item in stored.rounds.items()]
    changes.append(Suspensions((), tuple(Range(*item) for item in stored.suspended.items())))
    changes.append(PutTokens((), tuple(sorted(stored.tokens.items()))))
    changes.append(Rows((), tuple(sorted(stored.quarantine.values()))))
    return (*changes, stored.acceptor) if isinstance(stored.acceptor, PutAcceptor) else tuple(changes)
