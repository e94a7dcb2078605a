"""Names the kinds of shared documents that several rooms need. The name of a document begins with its kind."""

from ringipam.model.machine import DHCP, MACHINES
from ringipam.model.plan import ABOUT, TOKEN, WHOLE

BY_OPERATORS = "pool/", "group/", MACHINES
"""The prefixes of the documents that operators change. Hosts write all other documents."""
SEARCHED = "searched/"
"""The documents that name the mode of a group, and its addresses outside the ranges that were up."""
PLAN = "pool/", "group/", SEARCHED
"""These documents travel together. With only some of them, the addresses of a renamed pool would be free (S40)."""
UNAWARE = "unaware/"
"""The documents that list the members which have missed a network (core/members/unaware.py)."""
NETWORKS = "network/"
WITH_PLAN = *PLAN, NETWORKS, UNAWARE, "tenant/"
"""What is sent in one step if the plans of two hosts differ.

A network's table comes no later than its pool (S49), and a newcomer has a tenant before the tenant's tokens.
"""
NAMESAKES = "namesakes/"
"""The documents that list the names that two hosts share."""
KEPT = "brought/"
"""The documents that name leases of another ring which some host has kept as its own (core/lasting/other_ring.py)."""
ADDING = "adding/"
"""The documents about coordinators that may have added a range. Members write them while they wait for the outcome."""
FORMER = "former/"
"""The documents that name peers whose leases a later peer has restored.

A named peer deletes its document if it runs again.
"""
FURTHER = "/more"
"""The suffix of a document with the addresses that a host has reported while it was on hold."""
NEEDS = "needs/"
"""The documents in which each peer names the addresses that it needs itself (core/unleased/reports.py)."""
TWICE = "twice/"
"""The documents in which each peer names the addresses of machines that somebody else has on its host."""
STAYS = "stays/"
"""The documents that name the pod for which an address is kept (features/pods)."""
TOLD = "told/"
"""The documents with the lists that hosts tell each other (core/members/told.py)."""
MANY = MACHINES, NEEDS, KEPT, FORMER, TWICE, STAYS, TOKEN, TOLD
"""The kinds of documents of which there can be `MACHINES_MAX`."""
FORGOTTEN = (
    *("pool/", "group/", ABOUT, WHOLE, NETWORKS, UNAWARE, "tenant/", "keep/", "namespaces/"),
    *(TOKEN, "names/", STAYS, "pinned/", "grows/"),
)
"""The kinds whose deletions are forgotten (floor.py). All members need the same list, whatever their features.

Nothing may depend on a deleted document of these kinds, and only a peer that the members know may write them.
"""
OF_PEERS = NEEDS, TWICE, DHCP, TOLD, ADDING
"""The kinds that are named after a peer, and are forgotten after its departure (departed.py)."""
OUTLAST_PEERS = NEEDS, DHCP
DEPARTED_MS = 7 * 86_400_000
"""For this long after a departure, the documents of `OUTLAST_PEERS` stay."""


def peer_of(name: str) -> str:
    """The peer after which a document of the kinds in `OF_PEERS` is named."""
    words = name.split("/")
    return words[2] if name.startswith(TOLD) and len(words) > 2 else words[1]
