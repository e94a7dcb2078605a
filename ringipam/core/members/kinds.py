"""Names the kinds of shared documents that several rooms need. The name of a document begins with its kind."""

from __future__ import annotations

from ringipam.model.machine import MACHINES
from ringipam.model.plan import TOKEN

BY_OPERATORS = "pool/", "group/", MACHINES
"""The prefixes of the documents that operators change. Hosts write all other documents."""
SEARCHED = "searched/"
"""The documents that name the mode of a group, and its addresses outside the ranges that were up."""
PLAN = "pool/", "group/", SEARCHED
"""These documents travel together. With only some of them, the addresses of a renamed pool would be free (S40)."""
WITH_PLAN = *PLAN, "network/", "unaware/"
"""What is sent in one step if the plans of two hosts differ. A network's table comes no later than its pool."""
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
