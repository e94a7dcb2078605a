"""What is true in a run of `sim prefixes`, who could know it, and which limits of the design apply.

It never reads the product's table. A host knows its own facts at once, and those of others once the ring has settled.
"""

from collections.abc import Iterator
from typing import override

from ringipam.core.durable import Change, PutLease
from ringipam.model.address import Cidr
from ringipam.model.lease import BLOCK, Lease
from sim.assembly import World
from sim.features.routes.kernels import Fact, Kernel, Kind
from sim.world.host import Host
from sim.world.listener import WorldListener

TOLD: tuple[Kind, ...] = "card", "vpn", "router", "bridge", "runtime", "through a member"
"""What a host may tell the others. A route through a member is told until the host knows the member."""
BRIDGES: tuple[Kind, ...] = "bridge", "runtime"
POOLS: tuple[Kind, ...] = "unmanaged", "announce"

RELEASED = "exempt: a host of 0.7 tells nothing, issues as before, and stays routed"
LARGER = "exempt: a network is larger than the range"
WHOLE = "exempt: a path to a whole range stays local"
HALF = "exempt: a host tells at most half a range"
LEARNED = "exempt: a routing daemon has set the route"
MEMBER = "exempt: the route leads through a member"
INDIRECT = "exempt: a host without direct routes ignores routers"
OUR_BRIDGE = "exempt: a bridge has a leased or named subnet"
OWN_BLOCK = "exempt: a path leads into a block that its host has leased"
USED = "exempt: `range use` has overruled the prefix"
UNHEARD = "exempt: the lease is older than the news"
NAMED = "exempt: a request names a network in which its host cannot search"
LEASED = "exempt: a lease keeps its route in a foreign prefix"
RULE_1 = "exempt: a host reaches a container's address otherwise"
NO_ROUTES = "exempt: a container is on a LAN, or in a covered range"
SHADOWED = "exempt: a host or router has got the address of an older lease"
EXEMPTIONS = (
    *(RELEASED, LARGER, WHOLE, HALF, LEARNED, MEMBER, INDIRECT, OUR_BRIDGE, OWN_BLOCK),
    *(USED, UNHEARD, NAMED, LEASED, RULE_1, NO_ROUTES, SHADOWED),
)


def addresses(prefix: Cidr) -> range:
    return range(*prefix.range)


def covers(outer: Cidr, inner: Cidr) -> bool:
    return outer.prefix_len <= inner.prefix_len and inner.start in addresses(outer)


class Truth(WorldListener):
    def __init__(self, world: World) -> None:
        self._world = world
        self.kernels: dict[str, Kernel] = {}
        self.facts: list[Fact] = []
        """Also those that have vanished, and those of hosts that have gone."""
        self.informed: set[str] = set()
        """The hosts that know all facts that are spread."""
        self.used: set[Cidr] = set()
        """The prefixes of `range use`."""
        self.overruled: set[Cidr] = set()
        """The prefixes that some host may take to be in `used`."""
        self.past: list[Lease] = []
        """All leases that there ever were."""
        self.subnets: set[Cidr] = set()
        """Those that were ever leased, or named by a runtime."""
        self.claimed: set[int] = set()
        self.devices: set[str] = set()
        """The numbers of the claims whose host could know that they lie among devices. They get no routes."""

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        self.past += [change.lease for change in changes if type(change) is PutLease]

    def settle(self) -> None:
        """All members have been linked for long enough."""
        members = self._world.members()
        self.informed = {host.name for host in members}
        self.overruled = set(self.used)
        options = {span for host in members if host.core is None for span in host.settings.excluded}
        for fact in self.facts:
            is_seen = fact.is_present and (not fact.host or fact.host in self.informed)
            fact.is_spread |= is_seen and self.range_of(fact.prefix) is not None
            if fact.kind == "excluded" and fact.prefix in self.used:
                fact.is_spread = fact.prefix.range in options

    def leases(self) -> Iterator[tuple[Host, Lease]]:
        for host in self._world.members():
            for lease in host.disk.durable.leases.values():
                yield host, lease

    def range_of(self, prefix: Cidr) -> Cidr | None:
        return next((whole for whole in self._world.ranges if covers(whole, prefix)), None)

    def is_member(self, host: str) -> bool:
        return self._world.hosts[host].wanted

    def is_released(self, host: str) -> bool:
        return self._world.hosts[host].core is not None

    def is_over(self, fact: Fact) -> bool:
        """A host's list ends with its membership. An exclusion outlasts the host, and a vanished path is remembered."""
        if fact.kind == "excluded":
            return not (fact.is_spread or (fact.is_present and self.is_member(fact.host)))
        is_remembered = fact.is_spread and fact.kind != "host"
        return (bool(fact.host) and not self.is_member(fact.host)) or not (fact.is_present or is_remembered)

    def limit(self, fact: Fact, host: str) -> str:
        """Return the limit by which a fact does not bind this host, or ""."""
        if self.is_released(host):
            return RELEASED
        if limit := self.limit_for_all(fact):
            return limit
        if fact.host == host and fact.is_present:
            return ""
        if not (fact.is_spread and host in self.informed):
            return UNHEARD
        return self._limit_of_telling(fact) if fact.kind in TOLD else ""

    def limit_for_all(self, fact: Fact) -> str:
        """Return the limit by which a fact does not even bind its own host, or ""."""
        if fact.kind in ("host", "gateway", "virtual", *POOLS):
            return ""
        if fact.host and self.is_released(fact.host):
            return RELEASED
        if fact.kind == "excluded":
            return USED if fact.prefix in self.overruled and not fact.is_spread else ""
        if fact.prefix in self.overruled:
            return USED
        if self.range_of(fact.prefix) is None:
            return LARGER
        if fact.kind == "router" and self._world.hosts[fact.host].settings.routes != "direct":
            return INDIRECT
        if any(block.host == fact.host for block in self._blocks_over(fact.prefix)):
            return OWN_BLOCK
        if fact.kind in BRIDGES and self._is_planned(fact.prefix):
            return OUR_BRIDGE
        return {"learned": LEARNED, "through a member": MEMBER}.get(fact.kind, "")

    def may_be_ours(self, fact: Fact) -> bool:
        """Such a bridge is avoided, but routed."""
        if fact.kind not in BRIDGES:
            return False
        return fact.prefix in self.subnets or any(lease.block == fact.prefix for lease in self.past)

    def _is_planned(self, subnet: Cidr) -> bool:
        pools = (fact.prefix for fact in self.facts if fact.kind in POOLS)
        return subnet in (*self._world.ranges, *pools) or bool(self._blocks_over(subnet))

    def _blocks_over(self, prefix: Cidr) -> list[Lease]:
        return [lease for lease in self.past if lease.class_ == BLOCK and covers(lease.block, prefix)]

    def _limit_of_telling(self, fact: Fact) -> str:
        """Small prefixes are told first."""
        whole = self.range_of(fact.prefix)
        assert whole is not None
        if whole == fact.prefix:
            return WHOLE
        own = (other.prefix for other in self.facts if other.host == fact.host and other.kind in TOLD)
        first = (prefix for prefix in own if covers(whole, prefix) and prefix.size <= fact.prefix.size)
        return HALF if len(set().union(*map(addresses, first))) > whole.size // 2 else ""
