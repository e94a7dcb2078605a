"""Says on which host the guest of a user or machine may be connected: the *place* of its lease (moves.py).

A lease that has never moved is at the host that issued it. A move writes the label `PLACE`, which names the new peer,
the move itself, and the move that it follows. The owner of the address stores the label only if it follows the latest
move. So of two hosts that were both told that the guest is free, only one gets it (safety.md S47).
"""

from typing import NamedTuple

from ringipam.core.settings import name_of
from ringipam.core.wire.leases import Registration
from ringipam.model.lease import Lease


class Place(NamedTuple):
    host: str
    peer: str
    """"" if the lease has never moved, and a host of another name has got its address since."""
    move: str
    """What the next move must follow. Before the first move, that is the owner, as a new owner changes the place."""


def place_of(change: Registration) -> Place:
    lease = change.lease
    if peer := moved_to(lease):
        return Place(name_of(peer), peer, lease.place.split()[1])
    owner = change.claim.owner
    return Place(lease.host, owner if name_of(owner) == lease.host else "", owner)


def moved_to(lease: Lease) -> str:
    """Return the peer of the latest move, or ""."""
    words = lease.place.split()
    return words[0] if len(words) == len(Place._fields) else ""


def move_label(peer: str, move: str, after: Place) -> str:
    """Each attempt needs a `move` of its own. Its host may have let the guest go since an earlier attempt."""
    return f"{peer} {move} {after.move}"


def follows(label: str, known: Registration) -> bool:
    """Whether the owner may store this label, or has stored it already."""
    return label == known.lease.place or label.endswith(f" {place_of(known).move}")
