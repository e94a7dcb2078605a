"""Finds the elements by which the table with the filters changes when a network comes or goes."""

from collections.abc import Collection
from functools import partial

from ringipam.features.networks.filter import Filter
from ringipam.features.networks.subnet_sets import ShutOut, SubnetSet, element, keys_of
from ringipam.kernel.filter.elements import Difference
from ringipam.kernel.filter.table import OwnTable
from ringipam.model.networks import Networks


class FilterWriter:
    def __init__(self, table: OwnTable) -> None:
        self._table = table
        self._rules: str | None = None
        """The chains in the kernel, or None if they are not known."""
        self._sets: Collection[SubnetSet] = ()
        self._networks = Networks()
        self._shut_out: set[ShutOut] = set()

    async def keep(self, base: Filter, further: str) -> None:
        """Make the table have a filter, and further chains. Raises OSError."""
        rules = base.rules(self._sets) + further
        shut_out = base.shut_out_keys()
        difference = self._difference(base.networks, shut_out) if rules == self._rules else None
        self._rules = None
        if not await self._table.update(difference, partial(self._content, base, further)):
            rules = base.rules(self._sets) + further
        self._rules = rules
        self._networks = base.networks
        self._shut_out = shut_out
        if not rules:
            self._table.close()

    def _content(self, base: Filter, further: str) -> str:
        self._sets = tuple(base.sets())
        return base.chain() + further

    def _difference(self, networks: Networks, shut_out: set[ShutOut]) -> Difference | None:
        """Return None if the table lacks a set for a new element."""
        old = set(keys_of(self._networks.unlike(networks)))
        new = set(keys_of(networks.unlike(self._networks)))
        old.update(self._shut_out - shut_out)
        new.update(shut_out - self._shut_out)
        if all(SubnetSet.of(key) in self._sets for key in new):
            return Difference(list(map(element, old - new)), list(map(element, new - old)))
        return None
