"""What the daemon gives to the features, and does on this host without any.

"The daemon" is also a host in a user's program (embedded.py), so a feature changes nothing that belongs to the process.

The `host.py` of a feature has one async context manager, `open_host(host: Host)`. The daemon enters them in the order
of the list of features, before it serves the API. When it stops, it calls `before_stop`, closes the node and then the
API, and leaves them in the reverse order. A feature runs its tasks with `upkeep.running`, so they end in that order.
It may also define `for_this_host(config)`, which returns the configuration with what the feature decides at a start.
"""

__lazy_modules__ = ["ringipam.server.callers"]  # `open_node` has no API, and a server loads it at its start

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager
from functools import cached_property, partial
from pathlib import Path
from typing import Any, NamedTuple

from ringipam.api.request import Report, Verb
from ringipam.host.announcements import Announcements
from ringipam.host.engines import Engines
from ringipam.host.guests import find_offer
from ringipam.host.journal import Line
from ringipam.host.presence import Presence
from ringipam.host.strangers import RESOLV_CONF, Surroundings
from ringipam.host.upkeep import logger, running
from ringipam.kernel.addresses import AddressTable
from ringipam.kernel.netlink import INTERFACES, Changes, Netlink
from ringipam.kernel.routes import may_change_routes
from ringipam.model.address import Cidr
from ringipam.model.config import Config
from ringipam.model.docker import DockerNetwork
from ringipam.model.endpoint import Endpoint
from ringipam.model.hostport import parse_endpoint
from ringipam.node.node import Node
from ringipam.server.callers import Hooks
from ringipam.server.routes import Asker, Route


class Resolver(NamedTuple):
    """The DNS server of this host, as containers are told of it."""

    address: str
    domain: str


class Routing(NamedTuple):
    """What the routes know of this host's way to the others."""

    uplinks: tuple[str, ...] = ()
    """The interfaces by which the packets of other hosts' containers arrive."""
    unrouted: tuple[Cidr, ...] = ()
    addresses: Mapping[str, Sequence[int]] = {}
    """The addresses of each member's `HOST:PORT`."""
    is_tunnelled: bool = False


class PodNetwork(NamedTuple):
    """What the main plugin of a CNI call needs of this host's forwarding."""

    families: Collection[int] = ()
    """Those for which it switches forwarding on."""
    bridge: str = ""
    by_routes: Collection[Cidr] = ()
    """The subnets whose addresses are unique by routes. Routers deliver their packets, from anywhere."""


BeforePod = Callable[[PodNetwork], Awaitable[None]]


def _reach_without_guests(address: int) -> str:
    return "hosts"


class Host:
    """A running node and the network of its host. Features meet here, as they do not import each other."""

    def __init__(self, node: Node, table: AddressTable, presence: Presence, log: Sequence[Line] = ()) -> None:
        self.node = node
        self.config = node.config
        """As it was at the start."""
        self.port = parse_endpoint(node.config.listen_on)[1]
        self.table = table
        self.presence = presence
        self.announcements = Announcements(table)
        self.surroundings = Surroundings(node, table, self.announcements)
        self.is_service = False
        """Whether it is the daemon. The service manager of a host in a program belongs to that program."""
        self.takes_addresses = False
        """Whether features may put addresses on the interfaces, and use `announcements`."""
        self.asker: Asker = node
        """Answers the API and the runtimes. A feature that answers requests in front of the node wraps it."""
        self.warn_by = node.warning_sources.append
        """Adds a function that returns warnings for `status`."""
        self.views: dict[type[Verb], Callable[[Any], Awaitable[Report]]] = {}
        """The requests of the API that only a daemon answers, with their handlers."""
        self.routes: list[Route] = []
        """Further routes of the API, whose answers are not JSON."""
        self.log = log
        """The latest lines of the daemon's log."""
        self.published_routes: list[Callable[[], list[tuple[Cidr, str]]]] = []
        """Functions that return further prefixes, each with its host. Only their feature changes their routes."""
        self.routing: Routing | None = None
        """None until the routes were compared, and without routes."""
        self.on_routing: list[Callable[[], None]] = []
        """Called after each change of `routing`."""
        self.dns: Resolver | None = None
        self.before_pod: BeforePod | None = None
        """Called before each ADD of CNI, on a host with routes. Raises NotReadyError."""
        self.reach_of: Callable[[int], str] = _reach_without_guests
        """Returns the `reach` of the guest at an address, or `hosts` if no guest of this host has it."""
        self.tunnel_mtu: Callable[[], Awaitable[int | None]] | None = None
        """Returns None unless the packets of containers go through tunnels."""
        self.follow_containers: Callable[[Callable[[Mapping[int, Endpoint]], None]], Awaitable[None]]
        """Calls its argument with what container engines know of each address, until it is cancelled."""
        self.engines = Engines()
        self.serves_docker = False
        self.list_docker_networks: Callable[[Path], Awaitable[list[DockerNetwork]]]
        """Returns the networks of the Docker at a socket, or raises OSError."""
        self.on_reload: list[Callable[[Config], None]] = []
        """Called with the new configuration after SIGHUP."""
        self.before_stop: list[Callable[[], Awaitable[None]]] = []
        """Called when the daemon stops, while the node still answers."""

    @cached_property
    def api_hooks(self) -> Hooks:
        """Admit further callers to the API, and record requests."""
        return Hooks()


@asynccontextmanager
async def open_network(
    node: Node, log: Sequence[Line] = (), *, only_looks: bool = False, is_service: bool = False
) -> AsyncIterator[Host]:
    """Look for strangers, and announce the addresses of features, during the block."""
    with Netlink() as netlink, Changes(INTERFACES) as changes, Presence() as presence, ExitStack() as stack:
        host = Host(node, AddressTable(netlink, changes), presence, log)
        host.is_service = is_service
        stack.enter_context(node.files.watching([RESOLV_CONF], host.surroundings.look_again))
        node.find_offer = partial(find_offer, host)
        async with running() as nursery:
            if host.announcements.is_able:
                await nursery.start(host.announcements.run)
            await nursery.start(host.surroundings.run)  # before the first request
            host.warn_by(host.surroundings.warnings)
            if not (only_looks or host.config.voter) and may_change_routes():
                host.takes_addresses = host.announcements.is_able
                if host.takes_addresses:
                    presence.show()
                else:
                    logger.info(
                        "this host takes no virtual or spare addresses, as that needs the capability CAP_NET_RAW"
                    )
            yield host
