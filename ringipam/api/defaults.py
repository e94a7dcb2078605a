"""The request by which runtimes learn where addresses come from if a user names no pool or subnet."""

from msgspec import Struct

from ringipam.api.request import Request
from ringipam.model.address import Cidr


class Preferred(Struct, frozen=True):
    subnets: tuple[Cidr, ...]
    """The default subnets, as in `status`."""
    ranges: tuple[Cidr, ...]
    """The ranges from which blocks are taken, in that order."""
    is_settled: bool
    """False for a moment while this host may lack the plan, which can change both orders."""
    closed: tuple[Cidr, ...] = ()
    """The ranges that are draining or retired."""
    all_ranges: tuple[Cidr, ...] = ()
    """The ranges as in `status`: in the order of their addresses, and with the closed ones."""


class ShowPreferred(Request[Preferred], frozen=True):
    """Return the default subnets and the ranges, in order of preference."""

    is_routine = True
