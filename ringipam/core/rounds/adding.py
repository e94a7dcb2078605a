"""Knows which ranges a coordinator may have added, from the shared documents that pledges.py writes."""

from ringipam.core.documents.kinds import ADDING
from ringipam.core.documents.shared import SharedDocuments
from ringipam.core.members.members import Members


class RangesBeingAdded:
    def __init__(self, shared: SharedDocuments, members: Members) -> None:
        self._ranges = shared.of(ADDING)
        self._members = members

    def covers(self, address: int) -> bool:
        """Whether a member may have added a range with this address."""
        found = (peer for peer, ranges in self._ranges.items() if any(address in cidr.range for cidr in ranges))
        return not all(map(self._members.gone, found))
