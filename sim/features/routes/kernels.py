"""The network of a simulated host: what it reaches without ringipam, and the kernel's tables that follow from that."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Literal, override

from ringipam.model.address import Cidr, parse_cidr
from ringipam.model.kernel import Interface, Link, Present, Route, Way

Kind = Literal[
    "card",
    "vpn",
    "router",
    "bridge",
    "runtime",
    "through a member",
    "learned",
    "excluded",
    "unmanaged",
    "announce",
    "virtual",
    "gateway",
    "host",
    "covered",
]
"""The first seven are paths of a host. `runtime` is the bridge of a named subnet, and `learned` a route of BIRD."""

DEFAULT = parse_cidr("0.0.0.0/0")
UPLINK, TUNNEL = 1, 2
"""Numbers of devices."""
OF_KERNEL = 2
STATIC = 4
OF_BIRD = 12
"""Protocol numbers."""
DEVICES: dict[Kind, str] = {"card": "", "vpn": "wireguard", "bridge": "bridge", "runtime": "bridge"}
"""The paths that have a device of their own → its kind."""


@dataclass(slots=True, eq=False)
class Fact:
    """Something other than a lease uses a prefix."""

    kind: Kind
    prefix: Cidr
    host: str = ""
    """The host that sees it, or "" if it belongs to the ring."""
    neighbours: tuple[int, ...] = ()
    """The addresses of devices there."""
    address: int | None = None
    """The host's own address there."""
    gateway: int | None = None
    is_present: bool = True
    is_spread: bool = False
    """Whether the ring has settled since, so that all members could know it."""

    @override
    def __str__(self) -> str:
        return f"{self.prefix} ({self.kind}{' on ' if self.host else ''}{self.host})"


def lookup(routes: Iterable[Route], address: int) -> Route:
    """Return the route with the longest prefix, and then the lowest metric."""
    matching = (route for route in routes if address in route.destination.range)
    return max(matching, key=lambda route: (route.destination.prefix_len, -route.metric))


@dataclass(slots=True)
class Kernel:
    """It outlasts the daemon."""

    site: int
    lan: Fact
    router: int
    paths: dict[int, Fact] = field(default_factory=dict)
    """By the number of the device that each has, if it has one."""
    ours: dict[Cidr, Route] = field(default_factory=dict)
    behind: dict[Cidr, str] = field(default_factory=dict)
    """For each of our routes, the host that the tunnel would send its packets to."""
    changes: int = 0
    """Counts the changes of `paths`."""

    def __post_init__(self) -> None:
        self.paths[UPLINK] = self.lan

    def attach(self, path: Fact) -> None:
        self.changes += 1
        self.paths[TUNNEL + self.changes] = path

    def detach(self, path: Fact) -> None:
        self.changes += 1
        self.paths = {number: other for number, other in self.paths.items() if other is not path}
        path.is_present = False

    def routes_of_others(self) -> dict[Route, Fact | None]:
        """The table as it would be without ringipam."""
        found: dict[Route, Fact | None] = {Route(DEFAULT, UPLINK, self.router, STATIC, 0): None}
        for number, path in self.paths.items():
            if path.kind in DEVICES:
                found[Route(path.prefix, number, None, OF_KERNEL, 0)] = path
            else:
                found[Route(path.prefix, UPLINK, path.gateway, OF_BIRD if path.kind == "learned" else STATIC, 0)] = path
        return found

    def routes(self) -> list[Route]:
        return [*self.routes_of_others(), *self.ours.values()]

    def links(self) -> list[Link]:
        kinds = {number: DEVICES[path.kind] for number, path in self.paths.items() if path.kind in DEVICES}
        kinds[TUNNEL] = "wireguard"
        return [
            Link(number, kind, kind != "wireguard", True, 0, 1500, 0, frozenset(), name=f"{kind or 'eth'}{number}")
            for number, kind in kinds.items()
        ]

    def interfaces(self) -> list[Interface]:
        paths = self.paths.items()
        return [Interface(number, path.address, path.prefix.prefix_len) for number, path in paths if path.address]

    def present(self) -> list[Present]:
        return [Present(interface, 0, 0) for interface in self.interfaces()]

    def cards(self) -> list[Fact]:
        """The networks in which the host can search by ARP."""
        return [path for path in self.paths.values() if path.kind == "card"]

    def way_to(self, address: int) -> Way:
        route = lookup(self.routes_of_others(), address)
        return Way(route.device, route.gateway, self.lan.address, is_local=False)
