"""The ids and pools on which those who act and those who check agree."""

from ringipam.model.address import Cidr
from ringipam.model.lease import SPARE

PRINTER = "printer"
"""The ids of devices that operators claim by hand begin with it."""
BRIDGE, UNLUCKY = "bridge", "unlucky"
"""The same for blocks that stay for long, and for the containers of sim/actors/unlucky.py."""
KEPT_POD = "kept-pod"
"""The same for the containers of sim/features/pods."""
OTHERS = (SPARE, "group:", PRINTER, BRIDGE, UNLUCKY, KEPT_POD)
"""Beginnings of the ids of leases that are not for users."""
NAMES = ("pods", "public", "spare")
"""The pools of sim/actors/planners.py."""


def pool_subnet(name: str, address_range: Cidr) -> Cidr:
    """The subnet of a pool, which is the same in all plans of a run."""
    quarter = address_range.size // 4
    return Cidr(address_range.start + (1 + NAMES.index(name)) * quarter, address_range.prefix_len + 2)
