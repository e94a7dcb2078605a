"""Reads the networks that a file creates, and the pools in which its containers start."""

from collections.abc import Collection, Sequence

from ringipam.errors import RequestError
from ringipam.features.networks.choosing import wanted_by
from ringipam.features.networks.requests import CreateNetwork, check_network_name
from ringipam.model.address import Cidr, parse_subnet
from ringipam.model.plan import Plan
from ringipam.model.text import probably_meant, typed
from sim.play.tables import Table, parse_count, parse_text

WEIGHT_MAX = 1_000_000
NO_POOL = ""
"""Stands for the addresses outside of pools."""


def read_networks(top: Table, ranges: Sequence[Cidr]) -> tuple[CreateNetwork, ...]:
    """Read a list of names, or a table with the arguments of `create_network` for each name."""
    if isinstance(top.values.get("networks", []), dict):
        table = top.table("networks")
        networks = [_network(table, name, ranges) for name in table.values]
    else:
        networks = top.get("networks", _named_networks, [])
    names = [network.name for network in networks]
    if twice := [name for name in names if names.count(name) > 1]:
        raise top.error(["networks"], f"networks: {twice[0]} is named twice")
    return tuple(networks)


def _named_networks(names: object) -> list[CreateNetwork]:
    listed = [names] if isinstance(names, str) else names
    if not isinstance(listed, list) or not all(isinstance(name, str) for name in listed):
        raise RequestError('write a list of names, ["web", "db"], or a table: { web = { size = 22 } }')
    return [CreateNetwork(check_network_name(typed(name))) for name in listed]


def _network(networks: Table, key: str, ranges: Sequence[Cidr]) -> CreateNetwork:
    with networks.at(key):
        name = check_network_name(typed(key))
        if not isinstance(networks.values[key], dict):
            raise RequestError("write a table, such as { size = 22 } for a /22, or {} for the default size")
    table = networks.table(key)
    table.allow(("size", "subnet", "ipv6"))
    network = CreateNetwork(
        name,
        size=table.get("size", lambda value: parse_count(value, least=0, most=128), None),
        subnet=table.get("subnet", lambda value: parse_subnet(parse_text(value)), None),
        ipv6=table.get("ipv6", _flag, False),
    )
    with networks.at(key):
        wanted_by(network, ranges)
    return network


def _flag(value: object) -> bool:
    if not isinstance(value, bool):
        raise RequestError(f"write true or false, not {value!r:.40}")
    return value


def pool_names(plan: Plan | None, networks: Sequence[CreateNetwork], ranges: Sequence[Cidr]) -> set[str]:
    """The pools that exist when the run begins."""
    names = {pool for network in networks for pool in wanted_by(network, ranges)}
    return names if plan is None else names | {*plan.pool}


def is_by_host(value: object) -> bool:
    """Whether the value of `pool` is for named hosts, as `{ rack1 = "web" }` is. `{ web = 3 }` is for all hosts."""
    if not isinstance(value, dict):
        return False
    first = next(iter(value.values()), None)
    return not isinstance(first, int | float)


def check_quotes(known: Collection[str], value: object) -> None:
    """TOML reads `{ web.v6 = 1 }` as a table in a table. Raises RequestError."""
    if not isinstance(value, dict):
        return
    for key, inner in value.items():
        if isinstance(inner, dict):
            for suffix in inner:
                if suffix not in known and f"{key}.{suffix}" in known:
                    raise RequestError(f'write a name that has a dot in quotes: "{key}.{suffix}"')
            check_quotes(known, inner)


def parse_pools(known: Collection[str], value: object) -> dict[str, float]:
    """Return each pool's part of the starts, from the name of one pool or from weights. Raises RequestError."""
    weights = {value: 1} if isinstance(value, str) else value
    if not isinstance(weights, dict) or not weights:
        raise RequestError('write the name of a pool, "web", or a weight for each pool: { web = 3, db = 1 }')
    parts: dict[str, float] = {}
    for text, weight in weights.items():
        name = _known_pool(known, typed(text))
        if type(weight) not in (int, float) or not 0 <= weight <= WEIGHT_MAX:
            raise RequestError(f"the weight of {name!r} is a number from 0 to {WEIGHT_MAX}, not {weight!r:.40}")
        parts[name] = parts.get(name, 0) + weight
    total = sum(parts.values())
    if not total:
        raise RequestError("give at least one pool a weight above 0")
    return {name: weight / total for name, weight in parts.items() if weight / total}


def _known_pool(known: Collection[str], name: str) -> str:
    if name in known or name == NO_POOL:
        return name
    if not known:
        raise RequestError(
            f'name an address plan that has the pool {name!r:.80}, plan = "plan.toml", or add `networks`'
        )
    raise RequestError(f"there is no pool or network {name!r:.80}: {probably_meant(name, known)}")
