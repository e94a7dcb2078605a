"""Keeps the table with the filters in the kernel.

A network comes or goes by a few elements. The whole table is written only if its rules change, or after another
program has touched it. Either change is one transaction, so no packet meets a part of a filter.
"""

from collections.abc import Collection
from contextlib import ExitStack, suppress

from ringipam.features.networks.filter import Filter
from ringipam.features.networks.subnet_sets import ShutOut, SubnetSet, element, keys_of
from ringipam.kernel.filter.elements import SetTable
from ringipam.kernel.filter.table import OwnTable
from ringipam.kernel.workers import in_worker
from ringipam.model.networks import Networks


class FilterTable(ExitStack):
    def __init__(self, name: str) -> None:
        super().__init__()
        self._name = name
        self.changes: SetTable | None = None
        """Readable after a change of nftables. None while there is no table."""
        self._rules: str | None = None
        """The chains in the kernel, or None if they are not known."""
        self._sets: Collection[SubnetSet] = ()
        self._networks = Networks()
        self._shut_out: set[ShutOut] = set()

    def listed(self) -> str:
        """Return how `nft` shows the table, without the elements of named sets. Blocks."""
        return OwnTable(self._name).listed("--terse") or ""

    async def keep(self, base: Filter, further: str) -> None:
        """Make the table have a filter, and further chains. Raises OSError."""
        is_intact = self.changes is None or not self.changes.any()
        known = self._rules
        self._rules = None
        rules = base.rules(self._sets) + further
        shut_out = base.shut_out_keys()
        if not (is_intact and rules == known and await self._change_elements(base.networks, shut_out)):
            self._sets = await in_worker(self._write, self._open(), base, further)
            rules = base.rules(self._sets) + further
        self._rules = rules
        self._networks = base.networks
        self._shut_out = shut_out
        if not rules:
            self.close()
            self.changes = None

    def _open(self) -> SetTable:
        self.changes = self.changes or self.enter_context(SetTable(self._name))
        return self.changes

    def _write(self, table: SetTable, base: Filter, further: str) -> Collection[SubnetSet]:
        table.write(base.chain() + further)
        return tuple(base.sets())

    async def _change_elements(self, networks: Networks, shut_out: set[ShutOut]) -> bool:
        """Returns whether that was enough."""
        old = set(keys_of(self._networks.unlike(networks)))
        new = set(keys_of(networks.unlike(self._networks)))
        old.update(self._shut_out - shut_out)
        new.update(shut_out - self._shut_out)
        if old == new:
            return True
        if self.changes and all(SubnetSet.of(key) in self._sets for key in new):
            with suppress(OSError):  # a flush has come between, or the change is too large for one message
                await in_worker(self.changes.change, map(element, old - new), map(element, new - old))
                return True
        return False
