"""Divides documents into messages, and holds the pages of a plan back until all have arrived (safety.md S40).

A change of 4,096 pools fits into no single message. With only some of its pages, the addresses of a renamed pool would
be in no pool, and open to every request. So each page names its batch, and a host learns a batch in one step or not at
all. If a page is lost, the next comparison finds that the plans differ, and sends a whole batch again.
"""

from hashlib import blake2b
from itertools import batched

from ringipam.core.documents.kinds import WITH_PLAN
from ringipam.core.wire.gossip import Documents, DocumentVersion, Members, Page, Rumour

TOGETHER_MAX = 64
PLAN_TOGETHER_MAX = 1_000
"""A message with this many versions stays below the size limit of a frame."""
BATCHES_MAX = 8
"""How many unfinished batches a host keeps. The batch that has been silent for longest makes room."""


def pages_of(versions: list[DocumentVersion]) -> list[tuple[Documents, Page | None]]:
    """Divide versions into messages."""
    if len(versions) <= TOGETHER_MAX or not any(version.name.startswith(WITH_PLAN) for version in versions):
        return [(page, None) for page in batched(versions, TOGETHER_MAX)]
    pages = list(batched(versions, PLAN_TOGETHER_MAX))
    if len(pages) == 1:
        return [(pages[0], None)]
    batch = blake2b(repr(versions).encode(), digest_size=8).digest()
    return [(page, Page(batch, place, len(pages))) for place, page in enumerate(pages)]


class Batches[M: (Members, Rumour)]:
    """The pages that have arrived ahead of the rest of their batch. They may come in any order."""

    def __init__(self) -> None:
        self._held: dict[tuple[bytes, int], dict[int, M]] = {}

    def complete(self, message: M) -> list[M]:
        """Return all messages of the batch that this message completes, or none."""
        if message.page is None:
            return [message]
        batch, place, count = message.page
        held = self._held.pop((batch, count), {})
        if place < count:
            held[place] = message
        if len(held) == count:
            return [held[place] for place in range(count)]
        self._held[batch, count] = held
        if len(self._held) > BATCHES_MAX:
            del self._held[next(iter(self._held))]
        return []
