"""The requests about routes to the containers of other hosts, and their answers."""

from typing import Annotated, NamedTuple

from msgspec import Struct

from ringipam.api.request import Report, Request, about, served
from ringipam.api.views import RouteMode
from ringipam.model.address import Cidr


class PrefixOwner(NamedTuple):
    """Which host has the containers in a prefix."""

    prefix: Cidr
    host: str
    next_hops: tuple[int, ...]
    """Its addresses on its networks, where it takes packets for them."""


class FoundRoutes(Struct, frozen=True, gc=False):
    """The answer to `FindRoutes`."""

    ranges: tuple[Cidr, ...] = ()
    peers: tuple[str, ...] = ()
    """The addresses of the other hosts, as `HOST:PORT`."""
    own: tuple[Cidr, ...] = ()
    """The prefixes of this host."""
    others: tuple[PrefixOwner, ...] = ()
    follow_groups: bool = False
    """Whether the routes can change with a failover, which must not wait."""
    retired: tuple[Cidr, ...] = ()
    """Those of the ranges that another network may have by now."""
    unrouted: tuple[Cidr, ...] = ()
    """The parts of the ranges that are not behind a host: the hosts' networks, excluded addresses, and devices."""
    own_addresses: tuple[int, ...] = ()
    """The addresses in the ranges that hosts have themselves."""
    silent: frozenset[str] = frozenset()
    """The names of the hosts that cannot be reached."""


class FindRoutes(Request[FoundRoutes], frozen=True):
    """Show which host has the containers at which addresses.

    The answer is the same object until something changes.
    """

    next_hops: tuple[int, ...] | None = None
    """The addresses where other hosts can send packets for this host's containers. None changes nothing."""
    foreign: frozenset[int] = frozenset()
    """Addresses that this host reaches in another way. No route may cover them."""
    near: tuple[Cidr, ...] = ()
    """Networks that this host shares with others, which it reaches there without a route."""


class RouteReport(Report):
    prefix: str
    host: Annotated[str, about("The host that has these addresses.")]
    via: Annotated[str, about("The address of that host; empty if there is none.")]
    device: str
    problem: Annotated[str, about("Why the route is missing; empty if it is installed.")]


class RoutesReport(Report):
    mode: RouteMode
    routes: list[RouteReport]
    problems: Annotated[list[str], about("What the daemon cannot change on its host, and what to do.")]
    unrouted: Annotated[list[str], about("The parts of the ranges that are not routed to containers.")]


@served("GET /v1/routes", "routes", "read", daemon=True, method=True)
class ShowRoutes(Request[RoutesReport], frozen=True):
    """Show the routes to containers on other hosts. Only a daemon answers this, not a node in this process."""
