"""What the firewalls of a host are to let pass. `iptables.py` says it to iptables, and `nftables.py` to nftables."""

from collections.abc import Sequence
from typing import NamedTuple

from ringipam.model.address import Cidr


class Opening(NamedTuple):
    """Packets between containers and hosts pass on `devices`, and containers keep their source address.

    A container is an address in `ranges`, but not in `unrouted`.
    """

    port: int
    """The daemon's port. Each daemon of a host has its own rules, named after its port."""
    ranges: Sequence[Cidr]
    hosts: Sequence[Cidr] = ()
    devices: Sequence[str] = ()
    """The interfaces that lead to other hosts. Without any, only a policy of DROP is overridden."""
    unrouted: Sequence[Cidr] = ()
    """The parts of the ranges in which other things than containers are, such as the hosts' own network."""
    emptied: Sequence[int] = ()
    """The families whose ranges are all retired."""
    tunnel: str = ""
    """The interface of the tunnels, if they are on. It is then the only one of `devices`."""
    cards: Sequence[str] = ()
    """With a tunnel, or while the host waits for one: the interfaces to other hosts. Their packets get no exception."""
    networks: Sequence[tuple[Cidr, Cidr]] = ()
    """The sources and destinations inside each network that has a bridge here. They also pass between runtimes."""
    has_networks: bool = False
    """Whether the plan has networks. Routed containers of this host then reach each other without `devices`, too."""
    to_engines: bool = False
    """Whether the containers of Docker and Podman meet each other, and the pods and guests, on this host too."""
    chosen_bridges: Sequence[str] = ()
    """The engines' bridges whose names a user has chosen."""

    @property
    def is_needed(self) -> bool:
        return bool(self.devices or self.networks or self.has_networks or self.to_engines)

    def of_family(self, family: int) -> Opening:
        def only(prefixes: Sequence[Cidr]) -> list[Cidr]:
            return [prefix for prefix in prefixes if prefix.family == family]

        pairs = [pair for pair in self.networks if pair[0].family == family]
        return self._replace(
            ranges=only(self.ranges), hosts=only(self.hosts), unrouted=only(self.unrouted), networks=pairs
        )
