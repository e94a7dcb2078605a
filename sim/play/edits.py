"""Enlarges the range and the pools of a deployment, and says which lines of the user's files do the same.

A pool grows where it is, if it can. If another pool is in the way, it moves within the ranges. If they have no room,
it gets a range of its own. A range grows where it is too, but a private range stays private: 192.168.0.0/16 moves to
10.32.0.0/15. The old range then remains only if it has pools.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from json import dumps

from msgspec import structs

from ringipam.core.ring.rounding import divide_rounding_up, round_up
from ringipam.errors import RequestError
from ringipam.features.networks.requests import CreateNetwork
from ringipam.model.address import Cidr, address_text, enclosing, parse_address, parse_cidr, parse_range
from ringipam.model.networks import Network
from ringipam.model.plan import Plan
from sim.play.deployment import Deployment
from sim.play.outcome import Edit

PRIVATE = tuple(map(parse_cidr, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fd00::/8")))
USUAL = parse_cidr("10.32.0.0/11")
"""A range moves here if it can. Other private blocks are more often taken, such as 172.17.0.0/16 by Docker."""
POOL_PREFIX_LEN_MIN = 10
"""A larger pool would seldom find a range of its own."""
PREFIX_LEN_MIN = 8


def edits_text(edits: Iterable[Edit]) -> str:
    """Such as `founders = 5; pool.web.cidr = "10.32.0.0/22" in the plan`."""
    places = {"deployment": "", "plan": " in the plan"}
    return "; ".join(f"{edit.key} = {_toml(edit.value)}{places[edit.file]}" for edit in edits)


class Editor:
    """Makes one changed deployment. `subnets` has all pools of the first play, also those of its networks."""

    def __init__(self, deployment: Deployment, subnets: Mapping[str, Cidr]) -> None:
        self.deployment = deployment
        self._original = deployment
        self._subnets = dict(subnets)
        self._default_range = deployment.default_ranges[0]
        self._edits: list[Edit] = []

    @property
    def edits(self) -> list[Edit]:
        edits = list(self._edits)
        if self.deployment.ranges != self._original.ranges:
            ranges = list(map(str, self.deployment.ranges))
            edits.insert(0, Edit("deployment", "iprange", ranges if len(ranges) > 1 else ranges[0]))
        if self.deployment.networks != self._original.networks:
            # The whole value, as TOML cannot add a key to a list or to a table in braces.
            networks = {network.name: _table(network) for network in self.deployment.networks}
            edits.append(Edit("deployment", "networks", networks))
        return edits

    def subnet(self, pool: str) -> Cidr:
        """What grows for this pool. For starts without a pool, that is the first of their ranges."""
        return self._subnets[pool] if pool else self._default_range

    def most_doublings(self, pool: str) -> int:
        subnet = self.subnet(pool)
        if pool:
            return max(0, subnet.prefix_len - POOL_PREFIX_LEN_MIN)
        return sum(self._larger_range(count) is not None for count in range(1, subnet.prefix_len + 1))

    def found_together(self) -> None:
        hosts = len(self.deployment.hosts)
        if self.deployment.founders < hosts:
            self.deployment = replace(self.deployment, founders=hosts)
            self._edits.append(Edit("deployment", "founders", hosts))

    def enlarge_range(self, doublings: int) -> None:
        """Raises RequestError if there is no room."""
        old = self._default_range
        new = self._larger_range(doublings)
        if new is None:
            raise _no_room(old.prefix_len - doublings)
        if not _overlaps(old, self._subnets.values()):
            others = tuple(whole for whole in self.deployment.ranges if whole != old)
            self.deployment = replace(self.deployment, ranges=others)
        self._add_range(new)
        self._default_range = new

    def enlarge_pool(self, pool: str, doublings: int, *, in_own_range: bool) -> None:
        """Raises RequestError if there is no room. All founders own equal parts of a pool that has its own range."""
        old = self._subnets[pool]
        grown = _doubled(old, doublings)
        if not doublings and (not in_own_range or old in self.deployment.ranges):
            return
        if not in_own_range and self._needs_only_a_size(pool, grown):
            self._set_network(pool, grown.prefix_len, None)
            self._subnets[pool] = grown
            return
        new = self._place(pool, grown, in_own_range=in_own_range)
        if not any(whole.range.covers(new.range) for whole in self.deployment.ranges):
            self._add_range(new)
        self._subnets[pool] = new
        if self.deployment.plan is not None and pool in self.deployment.plan.pool:
            self._set_pool(self.deployment.plan, pool, old, new)
        else:
            self._set_network(pool, None, new)

    # ── places ───────────────────────────────────────────────────────────────────────────────────

    def _larger_range(self, doublings: int) -> Cidr | None:
        grown = _doubled(self._default_range, doublings)
        if not doublings or _is_usable(grown, self._default_range):
            return grown
        return next(_free_blocks((USUAL, *PRIVATE), grown, self.deployment.ranges), None)

    def _needs_only_a_size(self, pool: str, grown: Cidr) -> bool:
        """Whether the hosts choose the subnet of this pool, and are sure to find room for it."""
        if not any(network.name == pool and network.subnet is None for network in self.deployment.networks):
            return False
        taken = sum(divide_rounding_up(subnet.size, grown.size) for subnet in self._subnets.values())
        ranges = (whole for whole in self.deployment.ranges if whole.family == grown.family)
        return any(whole.size // grown.size >= 2 * taken for whole in ranges)

    def _place(self, pool: str, grown: Cidr, *, in_own_range: bool) -> Cidr:
        ranges = [whole for whole in self.deployment.ranges if whole.family == grown.family]
        others = [subnet for name, subnet in self._subnets.items() if name != pool]
        needs_default_range = any("" in load.pools for load in self.deployment.loads.values())
        reserved = [self._default_range] if needs_default_range else []
        # The pool takes over the range that it has outgrown, unless starts without a pool need that range.
        is_whole = not any(whole.range.covers(grown.range) and whole != grown for whole in ranges)
        if is_whole and _is_usable(grown, self._subnets[pool]) and not _overlaps(grown, [*others, *reserved]):
            return grown
        if not in_own_range:
            for whole in (whole for whole in ranges if whole.size > grown.size):
                for block in grown, *_blocks(whole, grown.prefix_len, others):
                    if whole.range.covers(block.range) and not _overlaps(block, others):
                        return block
        free = list(_free_blocks(PRIVATE, grown, ranges))
        if not free:
            raise _no_room(grown.prefix_len)
        return min(free, key=lambda block: abs(block.start - ranges[-1].range.end))

    # ── changes ──────────────────────────────────────────────────────────────────────────────────

    def _add_range(self, new: Cidr) -> None:
        kept = [whole for whole in self.deployment.ranges if not new.range.covers(whole.range)]
        ranges = sorted([*kept, new], key=lambda whole: whole.start)
        self.deployment = replace(self.deployment, ranges=tuple(ranges))

    def _set_network(self, pool: str, size: int | None, subnet: Cidr | None) -> None:
        networks = list(self.deployment.networks)
        at = next((at for at, network in enumerate(networks) if network.name == pool), None)
        if at is None:
            raise RequestError(f"a file cannot set the size of {pool}")
        networks[at] = structs.replace(networks[at], size=size, subnet=subnet)
        self.deployment = replace(self.deployment, networks=tuple(networks))

    def _set_pool(self, plan: Plan, name: str, old: Cidr, new: Cidr) -> None:
        pool = structs.replace(plan.pool[name], cidr=str(new))
        key = f"pool.{_key(name)}"
        self._edits.append(Edit("plan", f"{key}.cidr", pool.cidr))
        distance = 0 if new.range.covers(old.range) else new.start - old.start
        if distance and pool.gateway:
            pool = structs.replace(pool, gateway=_moved(pool.gateway, distance))
            self._edits.append(Edit("plan", f"{key}.gateway", pool.gateway))
        if distance and pool.exclude:
            pool = structs.replace(pool, exclude=tuple(_moved(text, distance) for text in pool.exclude))
            self._edits.append(Edit("plan", f"{key}.exclude", list(pool.exclude)))
        tables = dict(plan.tables)
        for document, table in plan.tables.items():
            if isinstance(table, Network) and old in map(parse_cidr, table.subnets):
                subnets = [str(new) if parse_cidr(text) == old else text for text in table.subnets]
                tables[document] = Network(tuple(subnets))
                self._edits.append(Edit("plan", f"network.{_key(document.partition('/')[2])}.subnets", subnets))
        self.deployment = replace(self.deployment, plan=Plan(plan.pool | {name: pool}, plan.group, tables))


def _doubled(subnet: Cidr, doublings: int) -> Cidr:
    return enclosing(subnet.start, subnet.prefix_len - doublings)


def _is_usable(grown: Cidr, old: Cidr) -> bool:
    if grown.prefix_len < PREFIX_LEN_MIN:
        return False
    try:
        parse_range(str(grown))
    except RequestError:
        return False
    return all(whole.range.covers(grown.range) for whole in PRIVATE if whole.range.covers(old.range))


def _blocks(whole: Cidr, prefix_len: int, obstacles: Collection[Cidr]) -> Iterator[Cidr]:
    """The first block of `whole`, and the next block behind each obstacle."""
    if whole.prefix_len <= prefix_len <= whole.bits:
        size = Cidr(whole.start, prefix_len).size
        starts = {whole.start, *(round_up(obstacle.range.end, size) for obstacle in obstacles)}
        yield from (Cidr(start, prefix_len) for start in sorted(starts) if start in whole.range)


def _free_blocks(wholes: Iterable[Cidr], like: Cidr, taken: Collection[Cidr]) -> Iterator[Cidr]:
    """Blocks of the family and the size of `like`."""
    blocks = (block for whole in wholes for block in _blocks(whole, like.prefix_len, taken))
    return (block for block in blocks if block.family == like.family and not _overlaps(block, taken))


def _no_room(prefix_len: int) -> RequestError:
    return RequestError(f"no private range has room for a /{prefix_len}")


def _overlaps(block: Cidr, others: Iterable[Cidr]) -> bool:
    return any(block.range.intersect(other.range) for other in others)


def _moved(text: str, distance: int) -> str:
    """Move an address or a CIDR."""
    address, slash, prefix_len = text.partition("/")
    return f"{address_text(parse_address(address) + distance)}{slash}{prefix_len}"


def _table(network: CreateNetwork) -> dict[str, int | str]:
    table: dict[str, int | str] = {}
    if network.size is not None:
        table["size"] = network.size
    if network.subnet is not None:
        table["subnet"] = str(network.subnet)
    if network.ipv6:
        table["ipv6"] = True
    return table


def _key(name: str) -> str:
    """Quote a name that TOML would take for a path."""
    return name if name.replace("-", "").replace("_", "").isalnum() and name.isascii() else f'"{name}"'


def _toml(value: object) -> str:
    if not isinstance(value, dict):
        return dumps(value)
    pairs = ", ".join(f"{_key(key)} = {_toml(inner)}" for key, inner in value.items())
    return f"{{ {pairs} }}" if pairs else "{}"
