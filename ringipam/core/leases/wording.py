"""What a request means for the leases that exist: whose they are, and what a repeated one changes in them."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress
from ringipam.core.part import Part
from ringipam.model.attachment import ASKED_FOR, BOOT
from ringipam.model.lease import DESCRIPTION, LABELS_MAX, NAMED, NO_LABELS, STATIC, VIA, Lease, fitted, machine_of
from ringipam.model.machine import MACHINE


def holder_meant(part: Part, holder: str) -> str:
    """Return an id with the name of its machine as that was added. An id that has leases of its own stays."""
    machine = machine_of(holder)
    if not machine or part.register.of_all(machine, held=True):
        return holder
    return f"machine:{part.shared.machine_named(machine.removeprefix('machine:'))}{holder.removeprefix(machine)}"


def holder_to_end(part: Part, holder: str) -> str:
    """Like `holder_meant`, for a request that ends leases. A name that was in use never comes to mean another machine.

    Two machines can differ only in case. A repeated request would otherwise end the leases of the second one.
    """
    machine = machine_of(holder)
    was_added = MACHINE + machine.removeprefix("machine:") in part.shared.documents
    return holder if was_added or part.register.of_all(machine, held=False) else holder_meant(part, holder)


def may_lack_pool(part: Part, name: str) -> bool:
    """Whether other hosts may know a pool that this one does not, as it has just started or joined its ring."""
    is_alone = part.possession.complete() and not part.members.others()
    return name not in part.pools.all and not (part.shared.compared or is_alone)


def asked_again(lease: Lease, verb: Allocate | AllocateBlock | ClaimAddress) -> Lease:
    """Return a lease of this host as a repeated request leaves it: it ends no sooner than a new one would (S39)."""
    if not isinstance(verb, AllocateBlock) and verb.same and lease.labels != verb.labels:
        lease = replace(lease, labels=fitted(verb.labels))
    elif note := new_description(lease, verb.labels):
        lease = lease.changed(note)
    if BOOT in lease.labels and VIA not in verb.labels:
        lease = lease.changed({ASKED_FOR: "1"})
    if lease.class_ == "container" and not isinstance(verb, AllocateBlock) and verb.class_ == STATIC and not lease.via:
        lease = replace(lease.changed({NAMED: "1"}), class_=STATIC)  # replicas are compared by their labels
    return lease


def new_description(lease: Lease, labels: Mapping[str, str]) -> Mapping[str, str]:
    """Return the change of labels by which a lease gets the description of a repeated request, if there is room."""
    if DESCRIPTION not in labels or labels[DESCRIPTION] == lease.description:
        return NO_LABELS
    return {DESCRIPTION: labels[DESCRIPTION]} if len({*lease.labels, DESCRIPTION}) <= LABELS_MAX else NO_LABELS
