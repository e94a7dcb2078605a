"""The requests about routes to the containers of other hosts, and their answers."""

__lazy_modules__ = ["ringipam.core.wire.members"]

from typing import Annotated, Literal, NamedTuple, override

from msgspec import Struct

from ringipam.api.cluster import with_a_ring
from ringipam.api.fields import Timeout
from ringipam.api.request import Answer, Ask, Outer, Report, Request, about, served
from ringipam.core.wire.members import Tunnel
from ringipam.model.address import Cidr, Range
from ringipam.model.networks import Networks
from ringipam.model.paths import RouteMode

type TunnelEnd = Tunnel
"""For the fields of classes, which would load the wire's codec. Every command imports this file, and none needs it."""


class PrefixOwner(NamedTuple):
    """Which host has the containers in a prefix."""

    prefix: Cidr
    host: str
    next_hops: tuple[int, ...]
    """Its addresses on its networks, where it takes packets for them."""
    peer: str = ""


TunnelState = Literal["off", "trying", "on"]


class TunnelHost(NamedTuple):
    """Another host. It is known by its peer, as two hosts may have one name."""

    title: str
    """Its name, or its peer's id if another host has that name."""
    peer: str
    address: str
    tunnel: TunnelEnd | None
    """None if it has said nothing since this daemon or its own has started."""
    is_reachable: bool
    former: tuple[str, ...] = ()
    """The peers that it was before it lost its data, until they are removed."""


class WantedTunnels(NamedTuple):
    """What the ring wants of this host's tunnel."""

    state: TunnelState = "off"
    switch: int = 0
    """The version of the switch."""
    hosts: tuple[TunnelHost, ...] = ()
    places: tuple[tuple[Cidr, Range], ...] = ()
    """Where this host's own addresses may be: ranges, each with a part of it, the best first."""
    is_known: bool = True
    """False until a new host has heard of the switch. It may have lost its disk, and still have a tunnel."""
    is_withholding: bool = False
    """Whether this host asks for tunnels that the ring has not got. It then sends no container's packet to others."""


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
    routed: tuple[Range, ...] = ()
    """The parts of the ranges that `own` and `others` cover, or would cover if each owner were there."""
    own_addresses: tuple[int, ...] = ()
    """The addresses in the ranges that hosts have themselves."""
    silent: frozenset[str] = frozenset()
    """The peers that cannot be reached."""
    titles: dict[str, str] = {}
    """The peer of each host → its name, or its id if another host has that name."""
    tunnels: WantedTunnels = WantedTunnels()
    networks: Networks = Networks()
    next_hops: frozenset[int] = frozenset()
    """Of all other hosts."""
    number: int = 0
    """For `FindRoutes.since`."""
    is_whole: bool = True
    """If not, `own` and `others` have only the prefixes that have changed."""
    gone: tuple[Cidr, ...] = ()
    """Then these are the prefixes that no host has any more."""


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
    since: int | None = None
    """The number of the last answer that the one who follows the routes has, or 0. It then gets only the changes."""

    is_routine = True


class RouteReport(Report):
    prefix: str
    host: Annotated[str, about("The host that has these addresses: its name, or its id if two hosts have that name.")]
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

    is_routine = True


class TellTunnel(Request[None], frozen=True):
    """Tell all hosts of this host's end of the tunnels."""

    tunnel: TunnelEnd

    is_routine = True


class ReleaseTunnelAddress(Request[None], frozen=True):
    """End a lease of the tunnel. The daemon has taken its address off the interface."""

    lease: str


class TunnelHostReport(Report):
    host: Annotated[str, about("Its name, or its id if two hosts have that name.")]
    endpoint: Annotated[str, about("Where this host sends its packets, as `ADDRESS:PORT`; empty if that is unknown.")]
    handshake_s: Annotated[int | None, about("The seconds since the last handshake; null if there was none.")]
    addresses: Annotated[list[str], about("Its own addresses in the tunnel.")]
    problem: Annotated[str, about("Why there is no tunnel to it; empty if there is one.")]


class TunnelsReport(Report):
    state: Annotated[TunnelState, about("Of the whole ring. It is `trying` while `tunnels on` tests the hosts.")]
    interface: Annotated[str, about("Empty if this host has none.")]
    backend: Annotated[str, about("`kernel` or `wireguard-go`; empty without an interface.")]
    port: Annotated[int, about("The UDP port of this host.")]
    mtu: Annotated[int, about("The largest packet that fits into the tunnels.")]
    addresses: Annotated[list[str], about("This host's own addresses in the tunnel.")]
    problem: Annotated[str, about("Why this host has no tunnel although the ring has; otherwise empty.")]
    hosts: list[TunnelHostReport]


@served("GET /v1/tunnels", "tunnels", "read", daemon=True, method=True)
class ShowTunnels(Request[TunnelsReport], frozen=True):
    """Show the tunnels to the other hosts. Only a daemon answers this, not a node in this process."""

    is_routine = True


class SwitchedReport(Report):
    state: TunnelState
    changed: bool
    warnings: Annotated[list[str], about("The hosts that do not follow yet, or are cut off, and why.")]


@served("POST /v1/tunnels", "switch_tunnels", "admin")
class SwitchTunnels(Request[SwitchedReport], frozen=True):
    """Switch the tunnels of the whole ring on or off.

    They are switched on only if all hosts shake hands with each other within the timeout. Otherwise it raises
    NotReadyError, which names the hosts, and nothing changes.
    """

    state: Annotated[Literal["on", "off"], Outer()]
    timeout_ms: Timeout
    force: Annotated[bool, Outer("Switch them on all the same. Hosts without a tunnel are then cut off.")] = False

    @override
    async def send(self, ask: Ask) -> Answer:
        return await with_a_ring(ask, self, self.timeout_ms)
