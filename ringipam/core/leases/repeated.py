"""Combines a lease with a repeated request, or with its copy in a replica. The lease never ends sooner (safety.md S39).

Three things end a lease without its holder:

* `reconcile`, unless the lease is `static`;
* CNI's reaper and GC, which go by the labels, unless the lease has `ASKED_FOR`;
* the end of a spare address, unless the address is marked.

If either form of a lease is safe from one of the three, the combined lease is safe from it too.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress
from ringipam.errors import NotReadyError
from ringipam.model.attachment import ASKED_FOR, BOOT, NETNS_ID
from ringipam.model.lease import ADOPTED, CONTAINER, DESCRIPTION, LABELS_MAX, MARKED, NAMED, STATIC, VIA, Lease, fitted
from ringipam.model.marks import bits_of, mark_of
from ringipam.model.public import NO_LABELS


def asked_again(lease: Lease, verb: Allocate | AllocateBlock | ClaimAddress) -> Lease:
    """Return a lease of this host, updated by a repeated request.

    Raises NotReadyError if the lease was restored after the caller had looked. The lease's former namespace may still
    have the address.
    """
    checked = None if isinstance(verb, AllocateBlock) else verb.checked
    if checked is not None and _place(lease) not in map(_place, checked):
        raise NotReadyError(f"the lease of {lease.id} for {lease.address} has just been restored: try again")
    if not isinstance(verb, AllocateBlock) and verb.same and lease.labels != verb.labels:
        lease = replace(lease, labels=fitted(verb.labels))
    elif note := new_description(lease, verb.labels):
        lease = lease.changed(note)
    if lease.adopted_from:
        lease = lease.changed({ADOPTED: ""})
    if BOOT in lease.labels and VIA not in verb.labels:
        lease = lease.changed({ASKED_FOR: "1"})
    if lease.class_ == CONTAINER and not isinstance(verb, AllocateBlock) and verb.class_ == STATIC and not lease.via:
        lease = replace(lease.changed({NAMED: "1"}), class_=STATIC)  # replicas are compared by their labels
    return lease


def _place(lease: Lease) -> tuple[str | None, ...]:
    return lease.lease, lease.labels.get(BOOT), lease.labels.get(NETNS_ID)


def new_description(lease: Lease, labels: Mapping[str, str]) -> Mapping[str, str]:
    """Return the labels that give a lease the description of a repeated request, if the lease has room for them."""
    if DESCRIPTION not in labels or labels[DESCRIPTION] == lease.description:
        return NO_LABELS
    return {DESCRIPTION: labels[DESCRIPTION]} if len({*lease.labels, DESCRIPTION}) <= LABELS_MAX else NO_LABELS


def relabelled(lease: Lease, class_: str, labels: Mapping[str, str]) -> Lease:
    """Give a lease by routes the class and labels of a request.

    A static lease stays static, as a late replica may have brought a claim since.
    """
    return replace(lease, class_=STATIC if lease.class_ == STATIC else class_, labels=fitted(labels))


def merged(own: Lease, copied: Lease, *, is_newer: bool, was_asked_for: bool) -> Lease:
    """Merge a lease with its copy in a replica. `was_asked_for` says that this process has answered with the lease.

    A newer replica has the later labels, such as the boot of a container, unless the container has asked since. But a
    restart forgets who has asked, and an old disk can overtake the commit of a replica. So if the labels of CNI differ,
    the lease gets `ASKED_FOR`, and CNI's reaper and GC leave it alone.
    """
    if own.class_ != copied.class_:
        return copied if copied.class_ == STATIC else own
    if own.marked != copied.marked:  # a spare address is in use, although no socket shows it
        marked = own if own.marked else copied
        return marked.changed({MARKED: mark_of(bits_of(own.marked) | bits_of(copied.marked))})
    if was_asked_for or own.labels == copied.labels:
        return own
    later = copied if is_newer else own
    return later.changed({ASKED_FOR: "1"}) if BOOT in own.labels else later
