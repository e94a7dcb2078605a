"""Reads `ipam` of a configuration: the sets of ranges from which addresses come, with the checks of host-local."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import combinations
from typing import NamedTuple

from ringipam.api.host import FindNamespacePools, NamespacePools
from ringipam.errors import NotFoundError, RequestError
from ringipam.model.address import SUBNET_SIZE_MIN, Cidr, Range, parse_address, parse_cidr, to_address
from ringipam.model.plan import SETTLE_S, Pool, check_settle
from ringipam.runtimes.cni.call import CONFIGS_CACHED, NetworkConfig, Section, wrong
from ringipam.runtimes.cni.errors import about
from ringipam.runtimes.cni.routes import read_routes
from ringipam.server.questions import planned_pool
from ringipam.server.routes import Asker

SETS_MAX = 32
RANGES_MAX = 64
"""Limited, as every pair of ranges is checked for an overlap."""
ONE_OF_A_FAMILY = ("0.1.0", "0.2.0")
"""Versions whose results have room for only one address of each family."""
ADDRESS_KEYS = ("rangeStart", "rangeEnd", "gateway")
RANGE_KEYS = ("subnet", *ADDRESS_KEYS, "ipRange")
"""The keys of a range. nerdctl adds `ipRange`, which says the same as the two bounds."""
BY_ROUTES = ("uniqueBy", "settle", "excludeEnds")
"""For networks that hosts share by routes alone (docs/edge.md)."""
IGNORED = ("resolveConf", "dataDir", "Name")
"""Other programs write these, and `name`."""
IPAM_KEYS = (*RANGE_KEYS, *BY_ROUTES, "type", "name", "pool", "ranges", "routes", "resolvConf", "byNamespace", *IGNORED)
LINK_LOCAL = parse_cidr("fe80::/10")

# The gateway of a range that names none.
_HOST = "host"
"""An address that this host leases."""
_SHARED = "shared"
"""The subnet's first address, on each host."""
_FIRST = "first"
"""The subnet's first address, on a router."""
_NONE = "none"


@dataclass(frozen=True, slots=True)
class AddressRange:
    """The part of a subnet from which addresses are issued, and the gateway."""

    subnet: Cidr
    span: Range
    """Without the subnet's first address and the broadcast address of IPv4, unless the configuration names them."""
    gateway: int | None
    host_is_gateway: bool
    """Whether this host takes the gateway. If there is none, it leases one."""
    is_implied: bool = False
    """The configuration names a pool or no subnet. So it gets no address of a leased block."""
    avoid: tuple[int, ...] = ()
    """The gateways in the span, also those of the network's other ranges, and the `gw` of its routes."""
    routers: tuple[int, ...] = ()
    """The network's gateways and `gw` that the main plugin does not put on the host."""


RangeSet = tuple[AddressRange, ...]
"""It gives one address, from the first of its ranges that has a free one."""


class Pod(NamedTuple):
    namespace: str
    name: str


class Ipam(Section):
    """The part `ipam` of a configuration."""

    def __init__(self, data: object, pools: Mapping[Cidr, str] | None = None) -> None:
        super().__init__(data, "ipam")
        self.pools = pools or {}
        """If its `ranges` stand for the pools of a namespace: their names, by subnet."""
        settle = self.data.get("settle", SETTLE_S)
        if (unique_by := self.text("uniqueBy")) not in ("", "ring", "routes"):
            raise wrong("ipam.uniqueBy", "ring or routes", unique_by)
        if type(settle) not in (int, float):
            raise wrong("ipam.settle", "a number of seconds", settle)
        with about("ipam"):
            check_settle(settle)
        self.settle_ms = max(1, round(settle * 1000)) if unique_by == "routes" else 0
        """How long to wait for the routes of other hosts, or 0 if the ring decides."""


async def read_ipam(network: NetworkConfig, asker: Asker, timeout_ms: int = 0, pod: Pod | None = None) -> Ipam:
    """Return `ipam`, with the subnet and gateway of its `pool`. `timeout_ms` is for `planned_pool`.

    If the plan has pools for the namespace of the `pod`, they replace all that `ipam` says about addresses.
    """
    ipam, name = _written_ipam(network)
    if pod and (pools := await _pools_of(pod, asker, timeout_ms)):
        rest = {key: value for key, value in ipam.data.items() if key not in (*RANGE_KEYS, *BY_ROUTES, "pool")}
        sets: dict[int, list[dict[str, str]]] = {}
        for pool in pools.values():
            sets.setdefault(pool.subnet.family, []).append({"subnet": pool.cidr, "gateway": pool.gateway})
        names = {pool.subnet: name for name, pool in pools.items()}
        return Ipam(rest | {"ranges": list(sets.values())}, names)
    if isinstance(ipam, Ipam):
        return ipam
    if ipam.text("subnet"):
        raise RequestError("ipam names a subnet and a pool: remove one of them")
    try:
        pool = await planned_pool(asker, name, timeout_ms)
    except NotFoundError as error:
        raise RequestError(f"ipam.pool: {error.message}") from None
    shared = {"subnet": pool.cidr, "uniqueBy": pool.unique_by, "settle": pool.settle, "excludeEnds": pool.exclude_ends}
    return Ipam({"gateway": pool.gateway} | ipam.data | shared)


async def _pools_of(pod: Pod, asker: Asker, timeout_ms: int) -> dict[str, Pool]:
    """Return the pools of a pod's namespace by name, in the order in which to try them."""
    answer = await asker.ask(FindNamespacePools(pod.namespace, timeout_ms, pod.name))
    assert isinstance(answer, NamespacePools)
    try:
        return {name: await planned_pool(asker, name, timeout_ms) for name in answer.names}
    except NotFoundError as error:  # a plan without it was applied meanwhile
        raise RequestError(f"the namespace {pod.namespace}: {error.message}") from None


def is_by_namespace(network: NetworkConfig) -> bool:
    """Whether the namespace of a pod can choose its pools."""
    return bool(_written_ipam(network)[0].data.get("byNamespace"))


@lru_cache(maxsize=CONFIGS_CACHED)
def _written_ipam(network: NetworkConfig) -> tuple[Section, str]:
    """Return `ipam` and the name of its pool. It is an `Ipam` already if it names none."""
    if network.data.get("ipam") is None:
        raise RequestError("ipam is missing in the network configuration")
    ipam = network.section("ipam")
    ipam.check_keys(IPAM_KEYS)
    if ipam.get("byNamespace", bool, "true or false") and is_gateway_bridge(network):
        raise RequestError("ipam.byNamespace needs a gateway in each pool, and a bridge has only one: use ptp")
    name = ipam.text("pool")
    return ipam if name else Ipam(ipam.data), name


@lru_cache(maxsize=CONFIGS_CACHED)
def read_sets(network: NetworkConfig, ipam: Ipam, default: tuple[Cidr, ...]) -> list[RangeSet]:
    """Return the sets of ranges in order: those of runtimeConfig, the single range, and those of `ranges`.

    If there are none, the default subnets are the only set.
    """
    main = main_keys(network).get
    has_bridge = is_gateway_bridge(network)
    # Without a ring, no host knows which gateways the others have. All can have the same, as no bridge connects them.
    on_host = _SHARED if ipam.settle_ms else _HOST
    gateway = on_host if has_bridge or main("type") == "ptp" else _FIRST
    sets = _sets(network.section("runtimeConfig"), "ipRanges", gateway)
    if ipam.text("subnet"):
        sets.append((replace(_range_of(ipam, gateway), is_implied=bool(ipam.text("pool"))),))
    listed = _sets(ipam, "ranges", gateway)
    if ipam.pools:
        listed = [tuple(replace(source, is_implied=True) for source in ranges) for ranges in listed]
    sets += listed
    if ipam.settle_ms and (not sets or any(len(ranges) > 1 for ranges in sets)):
        raise RequestError("with uniqueBy routes, ipam names one subnet for each address")
    if ends := ipam.get("excludeEnds", int, "a number"):
        sets = [tuple(_without_ends(source, ends) for source in ranges) for ranges in sets]
    if not sets:
        unnamed = _unnamed(ipam, default, _HOST if gateway == _HOST else _NONE)
        sets = [unnamed[:1] if has_bridge else unnamed]  # a bridge can have only one IPv4 address
    spans = [source.span for ranges in sets for source in ranges]
    if len(sets) > SETS_MAX or len(spans) > RANGES_MAX:
        raise RequestError(f"more than {SETS_MAX} sets or {RANGES_MAX} ranges")
    for span, other in combinations(spans, 2):
        if both := span.intersect(other):
            raise RequestError(f"two ranges overlap: {to_address(both.start)} to {to_address(both.end - 1)} is in both")
    if network.version in ONE_OF_A_FAMILY and len({ranges[0].subnet.family for ranges in sets}) < len(sets):
        raise RequestError(f"cniVersion {network.version} allows one address of each family, and these sets give more")
    return _with_routers(sets, _next_hops(ipam))


def gateways_of(sets: Sequence[RangeSet]) -> set[int]:
    return {source.gateway for ranges in sets for source in ranges if source.gateway is not None}


def _with_routers(sets: Sequence[RangeSet], next_hops: set[int]) -> list[RangeSet]:
    named = sorted(gateways_of(sets) | next_hops)
    on_host = {source.gateway for ranges in sets for source in ranges if source.host_is_gateway}
    routers = tuple(at for at in named if at not in on_host)

    def complete(source: AddressRange) -> AddressRange:
        return replace(source, avoid=tuple(at for at in named if at in source.span), routers=routers)

    return [tuple(map(complete, ranges)) for ranges in sets]


def _next_hops(ipam: Ipam) -> set[int]:
    """Return the `gw` of the routes, without those that no pool can have."""
    found = {parse_address(str(route["gw"])) for route in read_routes(ipam) if "gw" in route}
    return {at for at in found if not to_address(at).is_unspecified and at not in LINK_LOCAL.range}


def uses_default(ipam: Ipam, sets: Sequence[RangeSet]) -> bool:
    """Whether the sets are the default subnets, as the configuration names no subnet or pool."""
    return sets[0][0].is_implied and not (ipam.text("pool") or ipam.pools)


def main_keys(network: NetworkConfig) -> dict[str, object]:
    """Return the keys of the main plugin in lower case, as plugins in Go ignore their case."""
    return {key.lower(): value for key, value in network.data.items()}


def is_bridge(network: NetworkConfig) -> bool:
    """Whether the main plugin is `bridge`, or a copy such as `cnv-bridge`."""
    return "bridge" in str(main_keys(network).get("type"))


def is_gateway_bridge(network: NetworkConfig) -> bool:
    main = main_keys(network).get
    return is_bridge(network) and bool(main("isgateway") or main("isdefaultgateway"))


def range_with(ranges: RangeSet, address: int) -> AddressRange | None:
    return next((source for source in ranges if address in source.span), None)


def _unnamed(ipam: Ipam, default: Sequence[Cidr], gateway: str) -> RangeSet:
    """Return the default subnets as one set; if `ipam` names a bound or a gateway, only the subnet that contains it."""
    subnets = []
    with suppress(RequestError):  # `_range_of` reports it
        named = [parse_address(text) for text in map(ipam.text, ADDRESS_KEYS) if text]
        subnets = [subnet for subnet in default if all(address in subnet.range for address in named)]
    return tuple(replace(_range_of(ipam, gateway, str(subnet)), is_implied=True) for subnet in subnets or default[:1])


def _sets(section: Section, key: str, gateway: str) -> list[RangeSet]:
    sets = []
    for items, path in section.items(key, "lists of ranges"):
        if not isinstance(items, list) or not items:
            raise wrong(path, "a list of ranges", items)
        ranges = []
        for index, item in enumerate(items[: RANGES_MAX + 1]):
            listed = Section(item, f"{path}[{index}]")
            listed.check_keys(RANGE_KEYS)
            ranges.append(_range_of(listed, gateway))
        if len({source.subnet.family for source in ranges}) > 1:
            raise RequestError(f"{path} has ranges of both families: one set is one address")
        sets.append(tuple(ranges))
    return sets


def _range_of(section: Section, default_gateway: str, default_subnet: str = "") -> AddressRange:
    subnet = section.text("subnet") or default_subnet
    return _parse_range(section.path, default_gateway, subnet, *map(section.text, ADDRESS_KEYS))


@lru_cache(maxsize=512)
def _parse_range(path: str, default_gateway: str, cidr: str, first: str, last: str, gateway: str) -> AddressRange:
    """Results are cached, as every ADD of a network names the same range."""
    if not cidr:
        raise RequestError(f"{path}.subnet is missing")
    with about(path):
        subnet = parse_cidr(cidr)
        if subnet.size < SUBNET_SIZE_MIN:
            raise RequestError(f"the network {subnet} is too small to allocate from")
        start = _bound(subnet, "rangeStart", first) if first else subnet.issuable.start
        end = _bound(subnet, "rangeEnd", last) + 1 if last else subnet.issuable.end
        if start >= end:
            raise RequestError(f"rangeStart and rangeEnd leave no address of {subnet}")
        unnamed = subnet.start + 1 if default_gateway in (_SHARED, _FIRST) else None
        address = parse_address(gateway) if gateway else unnamed
    return AddressRange(subnet, Range(start, end), address, default_gateway in (_HOST, _SHARED))


def _bound(subnet: Cidr, name: str, value: str) -> int:
    address = parse_address(value)
    if address not in subnet.range:
        raise RequestError(f"{name} {value} is not in {subnet}")
    return address


def _without_ends(whole: AddressRange, count: int) -> AddressRange:
    """Return a range without the first and the last addresses of its subnet."""
    start, end = whole.subnet.range
    span = whole.span.intersect(Range(start + count, end - count))
    if span is None or count < 0:
        raise RequestError(f"ipam.excludeEnds leaves no address of {whole.subnet}")
    return replace(whole, span=span)
