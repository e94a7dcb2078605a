"""The labels of a lease that identify its attachment."""

from __future__ import annotations

from collections.abc import Mapping

from ringipam.integrations.cni.call import Call
from ringipam.integrations.cni.requested import POD_LABELS
from ringipam.lease import LABEL_LENGTH_MAX, VIA, Lease

NETWORK = "ringipam.network"
INTERFACE = "ringipam.interface"
SET = "ringipam.set"
NETNS = "ringipam.netns"
NETNS_ID = "ringipam.netns-id"
SEEN_FROM = "ringipam.seen-from"
BOOT = "ringipam.boot"

SAME = (NETWORK, INTERFACE, SET)
"""A repeated ADD finds its lease by these labels and the container."""


def is_ours(lease: Lease) -> bool:
    return lease.via == "cni"


def belongs_to(lease: Lease, network: str, interface: str) -> bool:
    labels = lease.labels
    return is_ours(lease) and labels.get(NETWORK) == network and labels.get(INTERFACE) == interface


def labels_of(
    call: Call, network: str, args: Mapping[str, str], boot: str, namespace: str, seen_from: str
) -> dict[str, str]:
    """Return all labels except `SET`. Those that do not fit are left out, as they are only for people and the reaper.

    `seen_from` is the process namespace in which the container was seen.
    """
    told = {NETNS: call.netns, NETNS_ID: namespace, SEEN_FROM: seen_from} if namespace else {}
    if boot:
        told[BOOT] = boot
    told |= {label: args[name] for name, label in POD_LABELS.items() if args.get(name)}
    fitting = {
        key: value for key, value in told.items() if len(key) + len(value) <= LABEL_LENGTH_MAX and value.isprintable()
    }
    return {VIA: "cni", NETWORK: network, INTERFACE: call.interface, **fitting}
