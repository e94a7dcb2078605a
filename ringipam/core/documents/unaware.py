"""Knows which members have missed a change, until each of them has caught up (safety.md S50).

A network can be made or removed while a member is silent. That member would give the network's addresses to any
container, and its filter lets every container through. So the change comes with a note, `unaware/NAME`:

    the writer lists the member ──▶ the member has the change ──▶ the member strikes itself off, and the last one
                                                                  deletes the note

While it is listed, a member is granted nothing, and the filters of the other hosts keep it out of that network. Two
members can strike themselves off at the same time. So the versions of a note are merged, and none wins.
"""

from collections.abc import Collection, Iterable
from itertools import islice
from typing import override

from msgspec import Struct, json
from msgspec.structs import replace

from ringipam.core.documents.kinds import UNAWARE, as_json
from ringipam.core.documents.latecomers import FILTER_MS, Latecomers
from ringipam.core.part import Part
from ringipam.core.state import State
from ringipam.model.plan import DOCUMENT_LENGTH_MAX

SWEEP_MS = 10_000
"""How often a host looks for notes that list only departed members."""
CHANGED_MAX = 1_000
LIST_LENGTH_MAX = DOCUMENT_LENGTH_MAX - 400
"""Leaves room for the other fields of a note."""


class Note(Struct, frozen=True):
    serial: int
    """Grows with each change that the note is about. Of two versions, the higher serial says what the peers lack."""
    document: str
    writer: str
    number: int
    """With `document` and `writer`, the version that the peers lack."""
    peers: tuple[str, ...]


NOTES = UNAWARE.read_by(as_json(Note))


def can_be_listed(peers: Iterable[str]) -> bool:
    return len(json.encode(list(peers))) <= LIST_LENGTH_MAX


class Unaware(Part):
    def __init__(self, state: State, latecomers: Latecomers) -> None:
        super().__init__(state)
        self._latecomers = latecomers
        self._notes: dict[str, Note] = {}
        self._names: dict[str, set[str]] = {}
        """Peer → the names of the notes that list it."""
        self._ready: set[str] = set()
        """The notes whose change this host had at its last look."""
        self._ready_ms = 0
        """When its daemon has had the time for them."""
        self._looking = self.timers.new(self._look)
        self._sweeping = self.timers.new(self._sweep, SWEEP_MS, slows=True)
        self._documents = self.shared.of(NOTES)
        self._documents.follow(self._read)
        self.members.on_new.append(self._note_latecomer)

    def _note_latecomer(self, peer: str) -> None:
        self._latecomers.add(peer, self._notes)

    def missed_by(self, peer: str) -> Collection[str]:
        """The names of the notes that list a peer."""
        names: Collection[str] = self._names.get(peer, ())
        if late := self._latecomers.missed.get(peer):
            names = late.union(names)
        return names

    def note(self, name: str, document: str, peers: Iterable[str]) -> None:
        """Note that these peers, and those listed already, may lack the version of a document that is in effect.

        Raises RequestError if there is no room for another document.
        """
        known = self._notes.get(name)
        listed = set(peers).union(known.peers if known else ())
        staying = self._to_list(listed)
        if staying:
            version = self.shared.documents[document][0]
            note = Note(known.serial + 1 if known else 1, document, version.writer, version.number, staying)
            self._documents.set(name, _text(note))

    def _to_list(self, peers: Iterable[str]) -> tuple[str, ...]:
        """The peers that have not departed, as far as a note has room for them."""
        staying = sorted(peer for peer in peers if not self.members.gone(peer))
        if not can_be_listed(staying):
            self.effects.log("info", "too many hosts have missed a network: some of them are not kept out of it")
        while not can_be_listed(staying):
            staying.pop()
        return tuple(staying)

    def _read(self, name: str) -> None:
        if (former := self._notes.pop(name, None)) is not None:
            self._ready.discard(name)
            for peer in former.peers:
                self._names[peer].discard(name)
                if not self._names[peer]:
                    del self._names[peer]
        if (note := _merged(self._documents.rivals(name))) is not None:
            self._notes[name] = note
            for peer in note.peers:
                self._names.setdefault(peer, set()).add(name)
            self.enter()

    @override
    def enter(self) -> None:
        if self.me in self._names:
            self._looking.within()
        if self._notes:
            self._sweeping.within(SWEEP_MS)

    # ── the end of a note ────────────────────────────────────────────────────────────────────────

    def _look(self) -> None:
        """Strike this host off the notes whose change it has had for `FILTER_MS`."""
        if self.history.fenced:
            return
        if self.effects.now >= self._ready_ms and not self.history.on_hold:
            names = sorted(self._ready)[:CHANGED_MAX]
            self.shared.change({NOTES.name(name): self._without_this_host(self._notes[name]) for name in names})
            self._ready = {name for name in self._names.get(self.me, ()) if self._has(self._notes[name])}
            self._ready_ms = self.effects.now + FILTER_MS
        if self.me in self._names:
            self._looking.after(max(self._ready_ms - self.effects.now, 0) or FILTER_MS)

    def _has(self, note: Note) -> bool:
        """Whether this host has the version, or one that replaces it. It has had all versions up to its floor."""
        if note.number <= self.shared.floor.number:
            return True
        return any(
            seen.writer == note.writer and seen.number >= note.number for seen in self.shared.seen(note.document)
        )

    def _without_this_host(self, note: Note) -> str:
        peers = self._to_list(peer for peer in note.peers if peer != self.me)
        return _text(replace(note, peers=peers)) if peers else ""

    def _sweep(self) -> None:
        """Delete the notes that list nobody, or only departed members. One host is enough for that."""
        if not self._notes:
            self._sweeping.stop()
        elif not self.history.on_hold and self.me == min((self.me, *self.members.in_reach())):
            ended = (name for name, note in self._notes.items() if all(map(self.members.gone, note.peers)))
            self.shared.change({NOTES.name(name): "" for name in islice(ended, CHANGED_MAX)})


def _merged(contents: Iterable[str]) -> Note | None:
    """A peer is listed if, for some change, all versions list it. Returns None if the note is deleted."""
    listed: dict[Note, set[str]] = {}
    for version in filter(None, map(NOTES.value, contents)):
        listed.setdefault(replace(version, peers=()), {*version.peers}).intersection_update(version.peers)
    peers = tuple(sorted(set().union(*listed.values())))
    return replace(max(listed, key=lambda change: change.serial), peers=peers) if listed else None


def _text(note: Note) -> str:
    return json.encode(note).decode()
