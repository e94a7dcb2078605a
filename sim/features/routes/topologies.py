"""Draws the sites and hosts of a run of `sim prefixes`, and the paths that come and go."""

from dataclasses import replace

from ringipam.core.rng import Rng
from ringipam.model.address import Cidr, enclosing, parse_cidr
from sim.assembly import World
from sim.features.routes.kernels import DEVICES, Fact, Kernel, Kind
from sim.features.routes.truth import Truth, addresses, covers

FIRST, ADDED = parse_cidr("10.32.0.0/24"), parse_cidr("10.32.8.0/25")
AROUND = parse_cidr("10.32.0.0/16"), parse_cidr("10.0.0.0/8")
"""In the first, the hosts and the router have addresses of the range."""
BESIDE = parse_cidr("10.32.1.0/24"), parse_cidr("10.31.255.0/24"), parse_cidr("192.168.1.0/24")
OF_HOSTS = 8
"""The first addresses of a network are for its router and the hosts."""
NEIGHBOURS = 3
REST_MS = 1_000


class Topology:
    def __init__(self, world: World, truth: Truth, rng: Rng) -> None:
        self._world = world
        self._truth = truth
        self._rng = rng
        self.has_tunnels = rng.chance(500)
        lans = [self._lan() for _ in range(rng.between(1, 3))]
        neighbours = [self.neighbours(lan) for lan in lans]
        for number, host in enumerate(world.hosts.values(), 2):
            site = rng.below(len(lans))
            prefix = lans[site]
            lan = Fact("card", prefix, host.name, neighbours[site], prefix.start + number)
            truth.kernels[host.name] = Kernel(site, lan, prefix.start + 1)
            truth.facts.append(Fact("host", Cidr(prefix.start + 1, 32), host.name))
            self._note(lan)
            host.wanted = False
            host.core = world.released if rng.chance(200) else None
            host.settings = replace(
                host.settings,
                routes="off" if rng.chance(150) else "direct",
                tunnels=self.has_tunnels,
                excluded=(self._exclusion(host.name).range,) if rng.chance(200) else (),
                quarantine_ms=REST_MS,
                strict_rest_ms=REST_MS,
            )

    def _lan(self) -> Cidr:
        return self._rng.pick(BESIDE) if self._rng.chance(350) else self.prefix()

    def _exclusion(self, host: str) -> Cidr:
        prefix = self.part(self._rng.pick((FIRST, FIRST, ADDED)))
        self._truth.facts.append(Fact("excluded", prefix, host, self.neighbours(prefix)))
        return prefix

    def part(self, whole: Cidr, prefix_len: int = 0) -> Cidr:
        """Draw a subnet of a range, or of a prefix that is larger than a /28."""
        prefix_len = prefix_len or self._rng.between(whole.prefix_len + 1, 28)
        return enclosing(whole.start + self._rng.below(whole.size), prefix_len)

    def prefix(self) -> Cidr:
        """Draw a prefix inside, equal to, around or beside a range."""
        whole = self._rng.pick((FIRST, FIRST, ADDED))
        inside = [self.part(whole)] * 7
        return self._rng.pick((*inside, whole, self._rng.pick(AROUND), self._rng.pick(BESIDE)))

    def neighbours(self, prefix: Cidr) -> tuple[int, ...]:
        """Draw devices in each range. The first is at the first address that a request would get."""
        found: list[int] = []
        for whole in FIRST, ADDED:
            if covers(whole, prefix) or covers(prefix, whole):
                common = addresses(max(whole, prefix, key=lambda cidr: cidr.prefix_len))[OF_HOSTS:-1]
                found += [common[0], *(self._rng.pick(common) for _ in range(NEIGHBOURS - 1))]
        return tuple(found)

    def attach(self, host: str, kind: Kind, prefix: Cidr) -> bool:
        """Give a host a further path, unless it has that prefix, or would lose its way to its router."""
        kernel = self._truth.kernels[host]
        hides_router = kernel.router in prefix.range and prefix.prefix_len >= kernel.lan.prefix.prefix_len
        if hides_router or any(path.prefix == prefix for path in kernel.paths.values()):
            return False
        path = Fact(kind, prefix, host, () if kind == "runtime" else self.neighbours(prefix))
        if kind in DEVICES:
            path.address = prefix.start + OF_HOSTS - 1
        elif kind == "through a member":
            others = (other for other in self._truth.kernels.values() if other is not kernel)
            path.gateway = next((other.lan.address for other in others if other.site == kernel.site), kernel.router)
        else:
            path.gateway = kernel.router
        kernel.attach(path)
        self._note(path)
        return True

    def _note(self, path: Fact) -> None:
        self._truth.facts.append(path)
        if path.address is not None:
            self._truth.facts.append(Fact("host", Cidr(path.address, 32), path.host))

    def detach(self, host: str) -> None:
        kernel = self._truth.kernels[host]
        if paths := [path for path in kernel.paths.values() if path is not kernel.lan]:
            path = self._rng.pick(paths)
            kernel.detach(path)
            for fact in self._truth.facts:
                if (fact.kind, fact.host, fact.prefix.start) == ("host", host, path.address):
                    fact.is_present = False

    def note_range(self, host: str, whole: Cidr) -> None:
        """A host has founded or added a range."""
        paths = self._truth.kernels[host].paths.values()
        around = (path.prefix for path in paths if path.kind in ("card", "vpn") and path.prefix != whole)
        if not self._truth.is_released(host) and any(covers(prefix, whole) for prefix in around):
            self._truth.facts.append(Fact("covered", whole, neighbours=self.neighbours(whole)))
