"""Decides which versions of shared documents are forgotten, and keeps them from coming back (safety.md S48).

A deletion has to stay while a version that it replaces may still arrive. The *floor* is a number that takes the place
of all deletions up to it. It rests on two facts, which forgetting.py establishes:

1. Every member has promised to give its new versions greater numbers.
2. After that promise, this host had the same versions up to the floor as every member.

So a version up to the floor that this host lacks is not new: it was replaced or deleted. No clock decides.

For example, `pool/red` has the versions 1 and 2, and version 2 is a deletion. With the floor 2, a host drops the
document. If version 1 then arrives late, it is ignored. A new pool `red` gets the number 3.
"""

from collections.abc import Callable

from ringipam.core import keys
from ringipam.core.documents.kinds import FORGOTTEN, OF_PEERS, peer_of
from ringipam.core.durable import Stored
from ringipam.core.effects import Effects
from ringipam.core.gossip.membership import Membership
from ringipam.core.wire.gossip import DocumentVersion, Seen
from ringipam.core.wire.limits import COUNTER_MAX

FLOOR_MAX = COUNTER_MAX // 4 * 3
"""Above every date, and with room for the numbers of later versions."""

Versions = tuple[DocumentVersion, ...]


class Floor:
    def __init__(self, stored: Stored, members: Membership, effects: Effects) -> None:
        self._members = members
        self._effects = effects
        self.promised = keys.PROMISED_FLOOR.read(stored.meta)
        """New versions get greater numbers. Once it is above 0, this host refuses releases that cannot promise that."""
        self.number = keys.FLOOR.read(stored.meta)
        """The floor itself, or 0."""
        self.on_promise: list[Callable[[], None]] = []

    def promise(self, number: int) -> None:
        if self.promised < number <= FLOOR_MAX:
            self.promised = number
            self._effects.put(keys.PROMISED_FLOOR, number)
            for note in self.on_promise:
                note()

    def rise(self, number: int) -> None:
        self.promise(number)
        self.number = number
        self._effects.put(keys.FLOOR, number)

    def least_number(self, name: str) -> int:
        """The least number that a new version of a document may have."""
        return self.promised + 1 if name.startswith((*FORGOTTEN, *OF_PEERS)) else 1

    def applies_to(self, name: str) -> bool:
        """Whether a document can be forgotten.

        A peer writes about itself before it has a ring, and so before it knows the promise. Those documents are
        therefore forgotten only after its departure.
        """
        return name.startswith(FORGOTTEN) or (name.startswith(OF_PEERS) and self._members.gone(peer_of(name)))

    def remaining(self, versions: Versions) -> Versions:
        """What stays of the versions of a document."""
        return remaining_at(self.number, versions) if self.number and self.applies_to(versions[0].name) else versions

    def is_forgotten(self, version: DocumentVersion, known: Versions) -> bool:
        """Whether a version that is not among the `known` versions of its document was replaced long ago.

        The last change of a departed host can arrive after the floor has risen. It counts if it is later than a known
        version, as some members may have it in effect already.
        """
        if not self.number or version.number > self.number or not self.applies_to(version.name):
            return False
        return not any(version.replaces(other) or version.number > other.number for other in known)


def remaining_at(floor: int, versions: Versions) -> Versions:
    """The versions without the deletions up to a floor, and without the versions that have lost against those."""
    for index, version in enumerate(versions):
        if not version.content and version.number <= floor:
            return versions[:index]
    return versions


def deletion_of(version: DocumentVersion) -> DocumentVersion:
    """A deletion that replaces a forgotten version, and outranks no later version. All hosts make the same."""
    return version._replace(content="", seen=(Seen(version.writer, version.number),))
