"""Shapes answers for programs of release 0.1, which had a ring for each family.

Its option `iprange6` is now one more `iprange`. A host that is launched with it answers as it did then: about the IPv4
range, and with the same about the other one under `ipv6`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from ipaddress import ip_interface

from ringipam.api.cluster import Leave, Rejoin, RemovePeers
from ringipam.api.config import Config
from ringipam.api.request import Answer, Json, Verb, as_json
from ringipam.api.views import ShowRing, ShowStatus, View
from ringipam.errors import OutOfRangeError, RingIpamError
from ringipam.model.address import number_of, parse_subnet
from ringipam.model.config import Config as BaseConfig
from ringipam.model.public import Lease

IPV6 = "ipv6"
"""The field of an answer with the part about the IPv6 range."""
WITH_OLD_FIELDS = (View, Leave, RemovePeers, Rejoin)


async def with_old_fields(
    verb: Verb, answer: Answer, config: BaseConfig, leases: Callable[[], Awaitable[list[Lease]]]
) -> Json:
    """Add what an answer had: `universe`, and if this host was launched with `iprange6` the part about that.

    So the answers to the requests in `WITH_OLD_FIELDS` are in their JSON form from here on.
    """
    shown: Json = as_json(answer)
    if not (isinstance(config, Config) and config.iprange6):
        return {**shown, "universe": _universe(shown)} if isinstance(verb, ShowStatus | ShowRing) else shown
    if not isinstance(verb, View):
        return {**shown, IPV6: {name: _nothing(value) for name, value in shown.items()}}
    first = _part(shown, 4, str(config.universe))
    second = _part(shown, 6, config.iprange6)
    if isinstance(verb, ShowStatus):
        within = parse_subnet(config.iprange6).range
        count = 0
        with suppress(RingIpamError):  # `status` answers even if the leases cannot be read
            count = sum(number_of(lease.address) in within for lease in await leases())
        first["leases"] -= count
        second |= {"leases": count, "subnet": config.subnet6 or config.iprange6}
    return {**first, IPV6: second}


def of_family(answer: Json, family: int | None = None) -> Json:
    """Return the part of an answer about one family, 4 or 6. Raises OutOfRangeError if the cluster has no such range.

    By default it is the answer itself.
    """
    if family is None:
        return answer
    if IPV6 in answer:
        return dict(answer[IPV6]) if family == 6 else {name: value for name, value in answer.items() if name != IPV6}
    universe = _universe(answer, family)
    if "ranges" in answer and not universe:
        raise OutOfRangeError(f"the cluster has no IPv{family} range")
    return _part(answer, family, universe)


def _universe(answer: Json, family: int | None = None) -> str:
    """The first range of a family; "" if there is none, or the answer does not say."""
    names = (shown if isinstance(shown, str) else shown["range"] for shown in answer.get("ranges", ()))
    return next((name for name in names if family in (None, _family(name))), "")


def _part(answer: Json, family: int, universe: str) -> Json:
    match answer:
        case {"tokens": tokens}:
            return {**answer, "universe": universe, "tokens": _within(tokens, family)}
        case {"conflicts": conflicts}:
            return {"conflicts": _within(conflicts, family)}
        case {"ranges": ranges, "subnet": subnet}:
            default = " ".join(cidr for cidr in subnet.split() if _family(cidr) == family) or universe
            return {**answer, "universe": universe, "subnet": default, **_figures(ranges, family)}
        case _:
            return {"peers": [{**peer, **_figures(peer["ranges"], family)} for peer in answer["peers"]]}


def _within(parts: list[Json], family: int) -> list[Json]:
    return [part for part in parts if _family(part["first"]) == family]


def _figures(ranges: list[Json], family: int) -> dict[str, int]:
    chosen = [shown for shown in ranges if _family(shown["range"]) == family]
    return {name: sum(shown[name] for shown in chosen) for name in ("owned", "free")}


def _nothing(value: object) -> object:
    """What is left to say about the second range, if `value` was said about the first one and is true of both."""
    return value if value is None or isinstance(value, str) else type(value)()


def _family(text: str) -> int:
    """The family of an address or CIDR."""
    return ip_interface(text).version


def add_old_fields(schemas: Mapping[str, Json]) -> None:
    """Add the fields of earlier releases to the schemas of answers."""
    for name in ("Status", "Ring", "Peers", "Conflicts", "Removal", "Heirs", "Rejoin"):
        second = {"$ref": f"#/components/schemas/{name}", "description": "Old: on a host with `iprange6`, about that."}
        schemas[name]["properties"][IPV6] = second
    for name in ("Status", "Ring"):
        schemas[name]["properties"]["universe"] = {"type": "string", "description": "Old: the first of `ranges`."}
