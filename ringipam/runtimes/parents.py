"""The parents of macvlan and ipvlan networks. Other devices are searched for there, also if the host has no address."""

from collections.abc import Awaitable, Callable

from ringipam.model.address import Cidr

ON_A_PARENT = ("macvlan", "ipvlan")
ROUTED_MODES = ("l3", "l3s")
"""In these modes of ipvlan, the subnet is not on the wire."""

Parents = frozenset[tuple[Cidr, str]]
"""Subnets, each with the name of the interface that leads there."""
SearchOn = Callable[[str, Parents], Awaitable[None]]
"""Replaces the parents that were told under this name."""


async def search_nowhere(name: str, parents: Parents) -> None:
    """For a runtime without a daemon that can search."""
