"""Finds the subnets that contain an address, in a time that does not depend on their number."""

from collections.abc import Iterable

from ringipam.model.address import Cidr, enclosing, family_of


class Subnets:
    def __init__(self, subnets: Iterable[Cidr]) -> None:
        self._all = set(subnets)
        self._lens = sorted({(subnet.family, subnet.prefix_len) for subnet in self._all}, reverse=True)

    def of(self, address: int) -> list[Cidr]:
        """The smallest comes first."""
        family = family_of(address)
        around = (enclosing(address, length) for subnet_family, length in self._lens if subnet_family == family)
        return [subnet for subnet in around if subnet in self._all]
