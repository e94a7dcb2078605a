"""The simulated daemon of a host: it looks at its kernel, and keeps routes and its address in the tunnel.

The real classifier and the real planner decide. This file only passes values between them, as the loops in
host/strangers.py, features/routes/host.py and tunnel_addresses.py do.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from ringipam.api.host import LookAround, ToSearch
from ringipam.api.leases import Allocate, Leased
from ringipam.api.request import Answer, Verb
from ringipam.core.peer import Peer
from ringipam.core.unleased.address_reports import OWN
from ringipam.features.routes.entries import Entries
from ringipam.features.routes.hops import (
    Observed,
    OwnSide,
    Ring,
    TunnelEnd,
    bridges_of,
    host_addresses,
    next_hop_finder,
    own_side,
)
from ringipam.features.routes.requests import FindRoutes, FoundRoutes, ReleaseTunnelAddress
from ringipam.features.routes.rules import route_inputs
from ringipam.features.routes.ways import Ways
from ringipam.model import lease as leases
from ringipam.model.address import Cidr, Range, parse_address
from ringipam.model.kernel import Route
from ringipam.model.other_paths import other_paths
from sim.assembly import World
from sim.features.routes.kernels import TUNNEL, Kernel
from sim.world.host import Host
from sim.world.requests import Request

PAUSE_MS = 250
SEARCH_MS = 100
TIMEOUT_MS = 3_000
ELSEWHERE = parse_address("203.0.113.1")
"""Where a host reaches the hosts of other sites."""
ANSWER = "02:00:5e:00:00:01 on eth1"


class Keeper:
    """One process. A host without routes has no privileges, as under `open_node`, so it cannot search either."""

    def __init__(self, world: World, host: Host, kernels: Mapping[str, Kernel], applied: Callable[[str], None]) -> None:
        """`applied` is called whenever the routes follow from the kernel's present paths."""
        self._world = world
        self._host = host
        self._life = host.life
        self._kernels = kernels
        self._kernel = kernels[host.name]
        self._applied = applied
        self._is_privileged = host.settings.routes != "off"
        self._waiting: dict[int, Callable[[Answer], None]] = {}
        self._looks = 0
        self._entries = Entries(host.name, self)
        self._wanted: dict[Cidr, Route | None] = {}
        self.refused: dict[Cidr, str] = {}
        self._ring = Ring()
        self._side = OwnSide()
        self._number = 0
        self._asked_for: object = None
        self._is_asking = False
        self._is_leasing = False
        world.listeners.append(self._answered)
        self.look()
        if self._is_privileged:
            self._keep_routes()

    @property
    def _is_running(self) -> bool:
        return self._host.life == self._life

    def _ask(self, verb: Verb, then: Callable[[Answer], None]) -> None:
        request = self._world.ask(self._host.name, verb)
        self._waiting[request.number] = then
        if not request.open:
            self._answered(request)

    def _answered(self, request: Request) -> None:
        if then := self._waiting.pop(request.number, None):
            self._world.loop.after(1, self._go_on, then, request.typed_answer)

    def _go_on(self, then: Callable[[Answer], None], answer: Answer) -> None:
        if self._is_running:
            then(answer)

    # ── looking around ───────────────────────────────────────────────────────────────────────────

    def look(self, searched: Sequence[int] = ()) -> None:
        if not self._is_running:
            return
        kernel = self._kernel
        cards = kernel.cards() if self._is_privileged else []
        devices = {address for card in cards for address in card.neighbours}
        answers = {address: ANSWER if address in devices else "" for address in searched}
        needs = {kernel.router: "its next hop"} | {interface.address: OWN for interface in kernel.interfaces()}
        verb = LookAround(tuple(card.prefix for card in cards), (), needs, answers)
        if self._host.core is None:
            verb = replace(verb, paths=tuple(other_paths(kernel.routes(), kernel.links(), kernel.present())))
        self._looks += 1
        self._ask(verb, partial(self._search, self._looks))

    def _search(self, look: int, answer: Answer) -> None:
        if isinstance(answer, ToSearch) and (answer.search or look == self._looks):
            self._world.loop.after(SEARCH_MS, self.look, answer.search)

    # ── routes ───────────────────────────────────────────────────────────────────────────────────

    def want(self, prefix: Cidr, route: Route | None, *, is_tunnelled: bool = False) -> None:
        self._wanted[prefix] = route

    def unwant(self, prefix: Cidr) -> None:
        self._wanted.pop(prefix, None)

    def _keep_routes(self) -> None:
        if not self._is_running:
            return
        self._world.loop.after(PAUSE_MS, self._keep_routes)
        peer = self._host.peer
        of_core = route_inputs(peer) if isinstance(peer, Peer) else self._world.loop.now // 2_000
        inputs = of_core, self._kernel.changes, self._side
        if inputs != self._asked_for and not self._is_asking:
            self._asked_for = inputs
            self._is_asking = True
            verb = FindRoutes(self._side.next_hops, self._foreign(), self._side.networks, since=self._number)
            self._ask(verb, partial(self._apply, self._kernel.changes))
        self._keep_address(self._ring.found.tunnels.places)

    def _foreign(self) -> frozenset[int]:
        router = self._kernel.router
        is_near = any(router in network.range for network in self._side.networks)
        is_managed = any(router in whole.range for whole in self._world.ranges)
        return frozenset([router] if is_managed and not is_near else [])

    def _apply(self, changes: int, answer: Answer) -> None:
        assert isinstance(answer, FoundRoutes), answer
        self._is_asking = False
        if self._host.core is not None:  # a host of 0.7 is only a destination
            answer = replace(answer, own=(), others=(), gone=())
        entries, kernel = self._entries, self._kernel
        entries.take(answer)
        self._number = answer.number
        hops = self._ring.next_hops.union(*(owner.next_hops for owner in answer.others))
        self._ring = Ring(answer, frozenset(answer.ranges), bool(entries.own), bool(entries.others), hops)
        observed = self._observe()
        self._side = own_side(observed)
        entries.replan(next_hop_finder("direct", observed, TunnelEnd("ringipam0", TUNNEL, "")), bridges_of(observed))
        for prefix in list(entries.due):
            entries.pass_on(prefix)
        routes = {prefix: route or kernel.ours.get(prefix) for prefix, route in self._wanted.items()}
        kernel.ours = {prefix: route for prefix, route in routes.items() if route is not None}
        kernel.behind = {prefix: owner.host for prefix, owner in entries.others.items()}
        if changes == kernel.changes:
            self._applied(self._host.name)

    def _observe(self) -> Observed:
        ring, kernel = self._ring, self._kernel
        named = {peer: [self._address_of(peer.partition(":")[0])] for peer in ring.found.peers}
        hosts = host_addresses(ring.found, named)
        ways = {target: kernel.way_to(target) for target in hosts | ring.next_hops}
        return Observed(ring, named, hosts, Ways(kernel.interfaces(), ways, {}, {}))

    def _address_of(self, host: str) -> int:
        other = self._kernels.get(host)
        return (other and other.site == self._kernel.site and other.lan.address) or ELSEWHERE

    # ── the address in the tunnel ────────────────────────────────────────────────────────────────

    def _keep_address(self, places: Sequence[tuple[Cidr, Range]]) -> None:
        if self._is_leasing or not self._ring.is_tunnelled:
            return
        lease = next(filter(leases.is_tunnel_address, self._host.disk.durable.leases.values()), None)
        if lease is None:
            self._lease(places, None)
        elif not any(lease.at in span for _, span in places):
            self._is_leasing = True
            self._ask(ReleaseTunnelAddress(lease.lease), partial(self._lease, ()))

    def _lease(self, places: Sequence[tuple[Cidr, Range]], last_answer: Answer) -> None:
        self._is_leasing = bool(places) and not isinstance(last_answer, Leased)
        if self._is_leasing:
            whole, span = places[0]
            labels = {leases.VIA: leases.TUNNEL}
            verb = Allocate(leases.TUNNEL, whole, TIMEOUT_MS, leases.STATIC, labels, span, same=(leases.VIA,))
            self._ask(verb, partial(self._lease, places[1:]))
