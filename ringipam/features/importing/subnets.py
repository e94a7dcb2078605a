"""Finds the subnets that contain an address, in a time that does not depend on their number."""

from __future__ import annotations

from collections.abc import Iterable

from ringipam.model.address import Cidr, enclosing, family_of


class Subnets:
    def __init__(self, subnets: Iterable[Cidr]) -> None:
        self._all = set(subnets)
        self._lens = sorted({(one.family, one.prefix_len) for one in self._all}, reverse=True)

    def of(self, address: int) -> list[Cidr]:
        """The smallest comes first."""
        family = family_of(address)
        around = (enclosing(address, length) for its_family, length in self._lens if its_family == family)
        return [one for one in around if one in self._all]
