"""Reads the sets of ranges in a configuration, from which addresses are issued, with the same checks as host-local."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from difflib import get_close_matches
from functools import lru_cache
from itertools import combinations
from typing import TypeVar

from ringipam.address import SUBNET_SIZE_MIN, Cidr, Range, parse_address, parse_cidr, to_address
from ringipam.errors import RequestError
from ringipam.integrations.cni.call import Network, brief
from ringipam.integrations.cni.errors import BAD_CONFIG, CniError
from ringipam.plan import SETTLE_S, check_settle

SETS_MAX = 32
RANGES_MAX = 64
"""Limited, as every pair of ranges is checked for an overlap."""
ONE_OF_A_FAMILY = ("0.1.0", "0.2.0")
"""Versions whose results have room for only one address of each family."""
RANGE_KEYS = ("subnet", "rangeStart", "rangeEnd", "gateway", "ipRange")
"""The keys of a range. nerdctl adds `ipRange`, which says the same as the two bounds."""
BY_ROUTES = ("uniqueBy", "settle", "excludeEnds")
"""For networks that hosts share by routes alone (docs/edge.md)."""
IPAM_KEYS = (
    *(*RANGE_KEYS, *BY_ROUTES, "type", "name", "pool", "ranges", "routes"),
    *("resolvConf", "resolveConf", "dataDir", "Name"),
)
"""The keys of `ipam`. `name`, `Name`, `dataDir` and `resolveConf` are ignored, which other programs write."""

_HOST, _FIRST, _NONE = "host", "first", "none"
"""What a range has if no gateway is named: an address that this host leases, the subnet's first address, or none."""

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Pool:
    """A range: the part of a subnet from which addresses are issued, and the gateway."""

    subnet: Cidr
    span: Range
    """Without the subnet's first address and the broadcast address of IPv4, unless the configuration names them."""
    gateway: int | None
    host_gateway: bool = False
    """Whether this host leases an address of its own as the gateway."""


Pools = tuple[Pool, ...]
"""A set. It gives one address, from the first of its ranges that has a free one."""


def wrong(name: str, kind: str, value: object) -> CniError:
    return CniError(BAD_CONFIG, f"{name} is {kind}, not {brief(value)}")


def member(data: object, name: str, kind: type[T], what: str, where: str = "") -> T | None:
    """Return the member `name` of the object `data`, or None if it is missing or null. Raises CniError 7."""
    if not isinstance(data, dict):
        raise wrong(where.rstrip("."), "an object", data)
    value = data.get(name)
    if value is None:
        return None
    if not isinstance(value, kind) or (kind is int and isinstance(value, bool)):
        raise wrong(f"{where}{name}", what, value)
    return value


def text(data: object, name: str, where: str) -> str | None:
    """Return a member that is a string, or None if it is missing or empty. Raises CniError 7."""
    return member(data, name, str, "a string", where) or None


def check_keys(data: Mapping[str, object], known: Sequence[str], where: str) -> None:
    """Raise CniError 7 if `data` has an unknown key, which is probably misspelt."""
    unknown = next((key for key in data if key not in known), None)
    if unknown is None:
        return
    by_lower = {key.lower(): key for key in known}
    close = get_close_matches(unknown.lower(), by_lower, 1)
    advice = f"did you mean {by_lower[close[0]]}?" if close else f"known are {', '.join(known)}"
    raise CniError(BAD_CONFIG, f"{where} has the unknown key {brief(unknown)}: {advice}")


def takes_gateway(network: Network) -> bool:
    """Return whether the main plugin gives this host the address of the gateway."""
    data = network.data
    is_bridge = data.get("type") == "bridge" and bool(data.get("isGateway") or data.get("isDefaultGateway"))
    return is_bridge or data.get("type") == "ptp"


def read_settle_ms(ipam: Mapping[str, object]) -> int:
    """Return how long to wait for the routes of other hosts, or 0 if the ring decides. Raises CniError 7."""
    settle = ipam.get("settle", SETTLE_S)
    if (unique_by := text(ipam, "uniqueBy", "ipam.") or "ring") not in ("ring", "routes"):
        raise wrong("ipam.uniqueBy", "ring or routes", unique_by)
    if not isinstance(settle, int | float) or isinstance(settle, bool):
        raise wrong("ipam.settle", "a number of seconds", settle)
    try:
        check_settle(settle)
    except RequestError as error:
        raise CniError(BAD_CONFIG, f"ipam: {error.message}") from None
    return max(1, round(settle * 1000)) if unique_by == "routes" else 0


def read_sets(network: Network, ipam: Mapping[str, object], default: Sequence[Cidr]) -> tuple[Pools, ...]:
    """Return the sets of ranges in order: those of runtimeConfig, the single range, and those of `ranges`.

    If there are none, the default subnets are the only set. Raises CniError 7.
    """
    runtime = member(network.data, "runtimeConfig", dict, "an object") or {}
    by_routes = bool(read_settle_ms(ipam))
    # Without a ring, no host knows which gateways the others have. All can have the same, as no bridge connects them.
    gateway = _HOST if takes_gateway(network) and not by_routes else _FIRST
    named = _sets(runtime, "ipRanges", "runtimeConfig.", gateway)
    if text(ipam, "subnet", "ipam."):
        named.append((_pool_of(ipam, "ipam", gateway),))
    named += _sets(ipam, "ranges", "ipam.", gateway)
    if by_routes and (not named or any(len(pools) > 1 for pools in named)):
        raise CniError(BAD_CONFIG, "with uniqueBy routes, ipam names one subnet for each address")
    if ends := member(ipam, "excludeEnds", int, "a number", "ipam."):
        named = [tuple(_without_ends(pool, ends) for pool in pools) for pools in named]
    if not named:
        unnamed = _unnamed(ipam, default, _HOST if gateway == _HOST else _NONE)
        has_bridge = gateway == _HOST and network.data.get("type") == "bridge"
        named = [unnamed[:1] if has_bridge else unnamed]  # a bridge can have only one IPv4 address
    if len(named) > SETS_MAX or sum(map(len, named)) > RANGES_MAX:
        raise CniError(BAD_CONFIG, f"more than {SETS_MAX} sets or {RANGES_MAX} ranges")
    _check_overlaps(named)
    if network.version in ONE_OF_A_FAMILY:
        families = [pools[0].subnet.family for pools in named]
        if len(set(families)) != len(families):
            raise CniError(
                BAD_CONFIG, f"cniVersion {network.version} allows one address of each family, and these sets give more"
            )
    return tuple(named)


def _unnamed(ipam: Mapping[str, object], default: Sequence[Cidr], gateway: str) -> Pools:
    """Return the default subnets as one set; if `ipam` names a bound or a gateway, only the subnet that contains it."""
    told = [text(ipam, name, "ipam.") for name in ("rangeStart", "rangeEnd", "gateway")]
    subnets = [one for one in default if all(value is None or _lies_in(one, value) for value in told)]
    return tuple(_pool_of({**ipam, "subnet": str(one)}, "ipam", gateway) for one in subnets or default[:1])


def _lies_in(subnet: Cidr, value: str) -> bool:
    try:
        return parse_address(value) in subnet.range
    except RequestError:  # `_pool` reports it
        return False


def _sets(data: Mapping[str, object], name: str, where: str, gateway: str) -> list[Pools]:
    found: list[Pools] = []
    for index, ranges in enumerate(member(data, name, list, "a list of lists of ranges", where) or []):
        place = f"{where}{name}[{index}]"
        if not isinstance(ranges, list) or not ranges:
            raise wrong(place, "a list of ranges", ranges)
        pools = tuple(_pool_of(item, f"{place}[{at}]", gateway) for at, item in enumerate(ranges[: RANGES_MAX + 1]))
        if len({pool.subnet.family for pool in pools}) > 1:
            raise CniError(BAD_CONFIG, f"{place} has ranges of both families: one set is one address")
        found.append(pools)
    return found


def _pool_of(data: object, where: str, default_gateway: str) -> Pool:
    subnet, first, last, gateway = (
        text(data, name, f"{where}.") for name in ("subnet", "rangeStart", "rangeEnd", "gateway")
    )
    if where != "ipam" and isinstance(data, dict):
        check_keys(data, RANGE_KEYS, where)
    if subnet is None:
        raise CniError(BAD_CONFIG, f"{where}.subnet is missing")
    try:
        return _pool(subnet, first, last, gateway, default_gateway)
    except RequestError as error:
        raise CniError(BAD_CONFIG, f"{where}: {error.message}") from None


@lru_cache(maxsize=512)
def _pool(subnet_text: str, first: str | None, last: str | None, gateway: str | None, default_gateway: str) -> Pool:
    """Return the range of a subnet. Raises RequestError.

    Results are cached, as every ADD of a network names the same range.
    """
    subnet = parse_cidr(subnet_text)
    if subnet.size < SUBNET_SIZE_MIN:
        raise RequestError(f"the network {subnet} is too small to allocate from")
    start = subnet.issuable.start if first is None else _bound(subnet, "rangeStart", first)
    end = subnet.issuable.end if last is None else _bound(subnet, "rangeEnd", last) + 1
    if start >= end:
        raise RequestError(f"rangeStart and rangeEnd leave no address of {subnet}")
    if gateway is not None:
        return Pool(subnet, Range(start, end), parse_address(gateway))
    first_address = subnet.start + 1 if default_gateway == _FIRST else None
    return Pool(subnet, Range(start, end), first_address, host_gateway=default_gateway == _HOST)


def _bound(subnet: Cidr, name: str, value: str) -> int:
    address = parse_address(value)
    if address not in subnet.range:
        raise RequestError(f"{name} {value} is not in {subnet}")
    return address


def _without_ends(pool: Pool, count: int) -> Pool:
    """Return a range without the first and the last addresses of its subnet."""
    start, end = pool.subnet.range
    span = pool.span.intersect(Range(start + count, end - count)) if 0 <= 2 * count < end - start else None
    if span is None:
        raise CniError(BAD_CONFIG, f"ipam.excludeEnds leaves no address of {pool.subnet}")
    return replace(pool, span=span)


def _check_overlaps(sets: Sequence[Pools]) -> None:
    for one, other in combinations([pool for pools in sets for pool in pools], 2):
        both = one.span.intersect(other.span)
        if both is not None:
            first, last = to_address(both.start), to_address(both.end - 1)
            raise CniError(BAD_CONFIG, f"two ranges overlap: {first} to {last} is in both")
