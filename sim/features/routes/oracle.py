"""The three properties of `sim prefixes`, judged by what is true (truth.py) and by the kernels' tables."""

from collections.abc import Iterator
from typing import override

from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress
from ringipam.api.request import Verb
from ringipam.api.views import StatusReport
from ringipam.errors import RingIpamError
from ringipam.model.address import Cidr, address_text
from ringipam.model.kernel import PROTOCOL, Route
from ringipam.model.lease import BLOCK, CONTAINER, Lease, is_tunnel_address
from sim.assembly import World
from sim.checkers.base import Checker, answers
from sim.features.routes import truth as limits
from sim.features.routes.kernels import TUNNEL, UPLINK, Fact, Kind, lookup
from sim.features.routes.truth import BRIDGES, POOLS, TOLD, Truth, addresses, covers
from sim.world.host import Host
from sim.world.requests import Request, parts

OWN_PATHS = "checked: a host keeps a path of its own"
OTHER_PATHS = "checked: a host keeps a path to the neighbour of another"
ISSUED = "checked: a new lease is no foreign address"
GRANTED = "checked: a request succeeds"
REFUSED = "checked: a refused request had no address left"
REACHED = "checked: a host reaches a container"
CHECKS = OWN_PATHS, OTHER_PATHS, ISSUED, GRANTED, REFUSED, REACHED

WITHOUT_ROUTES: tuple[Kind, ...] = "card", "vpn", "router", "excluded", "covered", *POOLS
"""No host routes to the neighbours in these."""
OF_DEVICES: tuple[Kind, ...] = "card", "vpn", "router"
"""A claim by hand in these records a device."""


def _names(verb: Allocate | AllocateBlock, fact: Fact) -> bool:
    """Whether a request names a prefix: by a subnet inside it, or by a span inside a told part of a range."""
    if verb.subnet is not None and covers(fact.prefix, verb.subnet):
        return True
    span = verb.span if isinstance(verb, Allocate) else None
    return span is not None and fact.kind in TOLD and fact.prefix.range.covers(span)


class _Oracle(Checker):
    def __init__(self, world: World, truth: Truth) -> None:
        super().__init__(world)
        self._truth = truth

    def _require(self, limit: str, violation: str) -> None:
        """Something has happened that only a limit of the design allows."""
        if not limit:
            self.fail(violation)
        self.world.mark(limit)

    def _routers(self) -> list[Host]:
        """The hosts whose routes are judged."""
        return [host for host in self.world.members() if host.core is None and host.settings.routes == "direct"]

    def _facts_at(self, address: int) -> list[Fact]:
        return [fact for fact in self._truth.facts if address in addresses(fact.prefix)]


class NoPathIsLost(_Oracle):
    """Property 1: for a host's own prefixes after each change of its routes, and for the others once settled."""

    def applied(self, host: str) -> None:
        truth = self._truth
        if truth.is_released(host):
            return
        kernel = truth.kernels[host]
        before = kernel.routes_of_others()
        after = kernel.routes()
        neighbours = (address for path in kernel.paths.values() for address in path.neighbours)
        for address in {*neighbours, *(prefix.start for prefix in kernel.ours)}:
            if (path := before[lookup(before, address)]) is None:
                continue
            route = lookup(after, address)
            if route.protocol != PROTOCOL:
                self.world.mark(OWN_PATHS)
            else:
                limit = limits.OUR_BRIDGE if truth.may_be_ours(path) else truth.limit(path, host)
                self._require(limit, f"{host} routes {route.destination} into {path}")

    def check_settled(self) -> None:
        truth = self._truth
        for host in self._routers():
            routes = truth.kernels[host.name].routes()
            for fact in truth.facts:
                if fact.kind in WITHOUT_ROUTES and not truth.is_over(fact):
                    self._check_neighbours(host.name, routes, fact)
            self._check_unused(host.name)
            self._check_tunnel_address(host)

    def _check_neighbours(self, host: str, routes: list[Route], fact: Fact) -> None:
        for address in fact.neighbours:
            if lookup(routes, address).protocol != PROTOCOL:
                self.world.mark(OTHER_PATHS)
            else:
                limit = self._truth.limit(fact, host) or self._why_routed(fact, address)
                self._require(limit, f"{host} routes {address_text(address)}, a device in {fact}")

    def _why_routed(self, fact: Fact, address: int) -> str:
        if fact.kind == "covered":
            return ""
        is_excluded = any(other.kind == "excluded" for other in self._facts_at(address))
        for _, lease in self._truth.leases():
            if address in lease.span and (lease.class_ in (CONTAINER, BLOCK) or is_excluded):
                return limits.LEASED
            is_told = any(other.kind in TOLD for other in self._facts_at(address))
            if address in lease.span and is_told and lease.lease not in self._truth.devices:
                return limits.UNHEARD
        is_released = self._truth.is_released(self.world.owner_of(address_text(address)))
        return limits.RELEASED if is_released and fact.kind not in POOLS else ""

    def _check_unused(self, host: str) -> None:
        """An added range may be a network behind the default route, until it has a container."""
        truth = self._truth
        for whole in set(self.world.ranges) - {*self.world.founded, *truth.used}:
            leases = [lease for lease in truth.past if lease.at in whole.range]
            if any(lease.class_ in (CONTAINER, BLOCK) for lease in leases):
                continue
            excluded = [fact.prefix for fact in truth.facts if fact.kind == "excluded"]
            claims = {lease.at for lease in leases if any(lease.at in prefix.range for prefix in excluded)}
            is_released = any(truth.is_released(lease.host) for lease in leases)
            limit = limits.RELEASED if is_released else ""
            for prefix in truth.kernels[host].ours:
                if covers(whole, prefix):
                    violation = f"{host} routes {prefix} of {whole}, which has no container"
                    self._require(limits.LEASED if claims.issuperset(addresses(prefix)) else limit, violation)

    def _check_tunnel_address(self, host: Host) -> None:
        """An address on the tunnel's interface hides the device that has it."""
        truth = self._truth
        for lease in filter(is_tunnel_address, host.disk.durable.leases.values()):
            for fact in self._facts_at(lease.at):
                if fact.kind in WITHOUT_ROUTES and not truth.is_over(fact):
                    self._require(
                        truth.limit(fact, host.name), f"{host.name} has {lease.address} of {fact} in its tunnel"
                    )


class NoForeignAddressIsIssued(_Oracle):
    """Property 2. A fact must bind the host both when it is asked and when it answers."""

    def __init__(self, world: World, truth: Truth) -> None:
        super().__init__(world, truth)
        self._known: dict[int, set[Fact]] = {}
        """The number of a request → the facts that its host could know."""

    @override
    def asked(self, request: Request) -> None:
        truth, host = self._truth, request.host
        verbs = parts(request.verb)
        truth.claimed.update(verb.address for verb in verbs if isinstance(verb, ClaimAddress))
        if isinstance(verbs[0], Allocate | AllocateBlock | ClaimAddress):
            known = (fact for fact in truth.facts if fact.host == host or truth.limit(fact, host) != limits.UNHEARD)
            self._known[request.number] = {fact for fact in known if fact.prefix not in truth.overruled}

    @override
    def answered(self, request: Request) -> None:
        known = self._known.pop(request.number, set())
        for verb, leased in answers(request):
            if leased.new:
                self.world.mark(ISSUED)
                self._check_prefixes(request.host, verb, leased.lease, known)
                self._check_engines(request.host, leased.lease)
                if isinstance(verb, Allocate):
                    self._check_neighbours(request.host, verb, leased.lease, known)
                elif isinstance(verb, ClaimAddress) and self._is_among_devices(request.host, leased.lease, known):
                    self._truth.devices.add(leased.lease.lease)

    def _is_among_devices(self, host: str, lease: Lease, known: set[Fact]) -> bool:
        truth = self._truth
        facts = (fact for fact in known if fact.kind in OF_DEVICES and lease.at in fact.prefix.range)
        binding = (fact for fact in facts if not (truth.is_over(fact) or truth.limit(fact, host)))
        return any(fact.prefix not in self.world.ranges for fact in binding)

    def _check_prefixes(self, host: str, verb: Verb, lease: Lease, known: set[Fact]) -> None:
        truth = self._truth
        for fact in truth.facts:
            if fact.prefix.range.intersect(lease.span) and not truth.is_over(fact) and self._closes(fact, verb, lease):
                limit = truth.limit(fact, host) or ("" if fact in known else limits.UNHEARD)
                self._require(limit, f"{host} has issued {lease.address} of {fact} for {verb}")

    def _closes(self, fact: Fact, verb: Verb, lease: Lease) -> bool:
        """The design's table."""
        if not isinstance(verb, Allocate | AllocateBlock):
            return fact.kind == "virtual"
        if fact.kind in ("host", "gateway"):
            return lease.class_ != BLOCK  # its containers do not get that address
        if fact.kind == "covered" or fact.prefix == self.world.address_range:
            return False
        return fact.kind in ("excluded", "unmanaged", "virtual") or not _names(verb, fact)

    def _check_engines(self, host: str, lease: Lease) -> None:
        for holder, block in self._truth.leases():
            if block.returned_by and block.lease != lease.lease and lease.at in block.span:
                limit = limits.RELEASED if holder.core is not None else ""
                self._require(limit, f"{host} has issued {lease.address} in the block of an engine")

    def _check_neighbours(self, host: str, verb: Allocate, lease: Lease, known: set[Fact]) -> None:
        """Where the table allows an address, only a search protects a device."""
        for fact in self._truth.facts:
            if fact.host == host and fact.is_present and lease.at in fact.neighbours and fact in known:
                can_search = fact.kind == "card" and self.world.hosts[host].settings.routes != "off"
                if can_search:
                    self.fail(f"{host} has issued {lease.address}, a device in {fact}")
                if _names(verb, fact):
                    self.world.mark(limits.NAMED)


class NotAllIsRefused(_Oracle):
    """Property 3, in a settled ring: requests succeed, containers are reached, and `status` says what is avoided."""

    def check_answer(self, request: Request) -> None:
        verb, host = request.verb, request.host
        assert isinstance(verb, Allocate | ClaimAddress)
        if not isinstance(request.answer, RingIpamError):
            self.world.mark(GRANTED)
            self._check_order(request)
        elif free := self._free(host, verb):
            self.fail(f"{host} refuses {verb} although {address_text(min(free))} is free: {request.answer}")
        else:
            self.world.mark(REFUSED)

    def _check_order(self, request: Request) -> None:
        first = self.world.address_range
        for verb, leased in answers(request):
            is_added = isinstance(verb, Allocate) and verb.subnet is None and leased.lease.at not in first.range
            if is_added and (free := self._free(request.host, verb).intersection(addresses(first))):
                self.fail(f"{request.host} has issued {leased.lease.address} before {address_text(min(free))}")

    def _free(self, host: str, verb: Verb) -> set[int]:
        """Return the addresses that nothing can keep from a request."""
        truth = self._truth
        if isinstance(verb, ClaimAddress):
            kinds = ("host", "virtual", "gateway") if verb.is_new else ("host", "virtual")
            closing = [fact for fact in truth.facts if fact.kind in kinds]
            free = {verb.address}
            if verb.is_new:
                free.difference_update(*(fact.neighbours for fact in truth.facts))
        else:
            assert isinstance(verb, Allocate)
            closing = [fact for fact in truth.facts if self._may_close(fact, host, verb.subnet)]
            subnets = [verb.subnet] if verb.subnet else self.world.ranges
            free = {at for subnet in subnets for at in addresses(subnet)[1:-1] if not verb.span or at in verb.span}
            free.difference_update(truth.claimed, *(fact.neighbours for fact in truth.facts))
        free.difference_update(*(addresses(fact.prefix) for fact in closing))
        return free.difference(*(range(*lease.span) for lease in truth.past))

    def _may_close(self, fact: Fact, host: str, subnet: Cidr | None) -> bool:
        truth = self._truth
        whole = truth.range_of(fact.prefix)
        is_named = subnet is not None and covers(fact.prefix, subnet)
        if whole is None or fact.kind in ("learned", "covered"):
            return False
        if fact.kind not in TOLD:
            return not (is_named and fact.kind == "announce")
        if is_named or fact.prefix in truth.used or not truth.is_member(fact.host):
            return False
        return fact.prefix != whole or (fact.host == host and whole != self.world.address_range)

    def check_status(self, host: str, status: StatusReport) -> None:
        truth = self._truth
        shown = {(report.prefix, name) for report in status.foreign for name in report.hosts}
        for fact in truth.facts:
            is_binding = fact.kind in TOLD and not truth.is_over(fact) and not truth.limit(fact, host)
            if is_binding and (str(fact.prefix), fact.host) not in shown:
                self.fail(f"`status` on {host} lacks {fact}")

    def check_containers(self, *, has_tunnels: bool) -> None:
        truth = self._truth
        for sender in self._routers():
            kernel = truth.kernels[sender.name]
            routes = kernel.routes()
            for host, lease in self._containers():
                other = truth.kernels[host.name]
                if host is sender or not (has_tunnels or other.site == kernel.site):
                    continue
                route = lookup(routes, lease.at)
                hop = (TUNNEL, None) if has_tunnels else (UPLINK, other.lan.address)
                is_ours = route.protocol == PROTOCOL and kernel.behind.get(route.destination) == host.name
                if is_ours and (route.device, route.gateway) == hop:
                    self.world.mark(REACHED)
                else:
                    is_excluded = host.core is not None and any(lease.at in span for span in sender.settings.excluded)
                    limit = limits.RULE_1 if is_excluded else self._why_unreached(sender, route, lease)
                    limit = limit or self._why_unrouted(host, lease)
                    self._require(limit, f"{sender.name} does not reach {lease.address} on {host.name}: {route}")

    def _containers(self) -> Iterator[tuple[Host, Lease]]:
        for host, lease in self._truth.leases():
            if host.settings.routes == "direct" and lease.class_ in (CONTAINER, BLOCK):
                yield host, lease

    def _why_unreached(self, sender: Host, route: Route, lease: Lease) -> str:
        """Our routes are longer than a bridge's only if the sender has a part of its subnet."""
        truth = self._truth
        kernel = truth.kernels[sender.name]
        own = list(sender.disk.durable.leases.values())
        for path in kernel.paths.values():
            if lease.at not in path.prefix.range or truth.range_of(path.prefix) is None:
                continue
            is_leased = path.kind in BRIDGES and any(other.block == path.prefix for other in own)
            is_ignored = is_leased or path.kind == "learned" or (path.prefix in truth.used and path is not kernel.lan)
            is_longest = route.destination == path.prefix and not any(other.at in path.prefix.range for other in own)
            if is_longest or not is_ignored:
                return limits.RULE_1
        return ""

    def _why_unrouted(self, host: Host, lease: Lease) -> str:
        truth = self._truth
        for fact in self._facts_at(lease.at):
            is_on_lan = fact is truth.kernels[host.name].lan and covers(fact.prefix, lease.block)
            is_covered = fact.kind == "covered" and fact.prefix not in truth.used
            if is_covered or fact.kind == "announce" or (is_on_lan and truth.range_of(fact.prefix)):
                return limits.NO_ROUTES
            if fact.kind in ("host", "gateway"):
                return limits.SHADOWED
        return ""
