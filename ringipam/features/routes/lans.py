"""Says which parts of the ranges the address plan gives to devices, and which of them lie on the hosts' own network."""

from collections.abc import Iterable

from ringipam.core.part import Part
from ringipam.core.state import State
from ringipam.model.address import Cidr, Range


class Lans(Part):
    def __init__(self, state: State) -> None:
        super().__init__(state)
        self.shared_networks: tuple[Cidr, ...] = ()
        """The networks on which this host reaches other hosts."""

    def announced(self) -> list[Range]:
        return [pool.subnet.range for pool in self.pools.special.values() if pool.announce]

    def shared_in_ranges(self) -> list[Range]:
        """The networks of the hosts that get no routes. A network that is larger than a range is not among them."""
        return [network.range for network in self.shared_networks if self.ranges.contain(network)]

    def of_devices(self) -> list[Range]:
        """The pools of devices, in which only containers get routes."""
        pools = self.pools.special.values()
        return self._routed(pool.subnet.range for pool in pools if not (pool.managed or pool.announce))

    def kept_clear(self) -> list[Range]:
        """The `exclude` of the pools that get routes. Other things than containers may have these addresses."""
        pools = (pool for pool in self.pools.special.values() if pool.managed and not pool.announce)
        return self._routed(span for pool in pools for span in pool.excluded[: len(pool.exclude)])

    def on_link(self, spans: Iterable[Range]) -> list[Range]:
        """Groups and devices in a network of the hosts are not behind the owners of their addresses."""
        partly = [network.range for network in self.shared_networks if not self.ranges.contain(network)]
        return [span for span in spans if any(network.covers(span) for network in partly)]

    def _routed(self, spans: Iterable[Range]) -> list[Range]:
        """Leave out what lies in a network of the hosts that a range covers. Containers are on the wire there."""
        covered = self.shared_in_ranges()
        return [span for span in spans if not any(network.covers(span) for network in covered)]
