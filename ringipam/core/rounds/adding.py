"""Knows which ranges a coordinator may have added, from the shared documents that pledges.py writes."""

from ringipam.core.members.kinds import ADDING
from ringipam.core.members.members import Members
from ringipam.core.members.shared import SharedDocuments
from ringipam.model.address import Cidr
from ringipam.model.machine import read_subnets


class RangesBeingAdded:
    def __init__(self, shared: SharedDocuments, members: Members) -> None:
        self._shared = shared
        self._members = members
        self._by_coordinator: dict[str, tuple[Cidr, ...]] = {}
        shared.follow(ADDING, self._read)

    def covers(self, address: int) -> bool:
        """Whether a member may have added a range with this address."""
        found = (peer for peer, ranges in self._by_coordinator.items() if any(address in cidr.range for cidr in ranges))
        return not all(map(self._members.gone, found))

    def _read(self, name: str) -> None:
        self._by_coordinator.pop(name.removeprefix(ADDING), None)
        if name in self._shared.contents:
            self._by_coordinator[name.removeprefix(ADDING)] = read_subnets(self._shared.contents[name])
