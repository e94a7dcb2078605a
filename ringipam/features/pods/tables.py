"""The tables `[keep.NAME]` and `[namespaces.NAME]` of the address plan."""

import re
from collections.abc import Iterable, Mapping
from fnmatch import fnmatchcase

from msgspec import Struct, field
from msgspec.structs import replace

from ringipam.errors import RequestError
from ringipam.model.plan import KEEP, NAMESPACES, POOL_PREFIX, Plan, Shortening, Table, read_documents
from ringipam.model.text import probably_meant, typed
from ringipam.model.times import duration_s

ENTRIES_MAX = 100
POOLS_MAX = 16
"""An ADD tries one pool after the other, and has a minute."""
KEEP_S_MAX = 365 * 86_400
WORD = "[A-Za-z0-9_.*?-]+"


class Keep(Struct, frozen=True, forbid_unknown_fields=True):
    """Pods that get the same address each time."""

    pods: tuple[str, ...]
    """Patterns for `NAMESPACE/NAME`, or for the name of a container without a namespace."""
    duration: str = field(name="for")
    """How long an unused address is kept, such as `24h`."""

    @property
    def seconds(self) -> int:
        """0 if `duration` is invalid."""
        return duration_s(self.duration)


class Namespaces(Struct, frozen=True, forbid_unknown_fields=True):
    """Kubernetes namespaces whose pods get their addresses from certain pools."""

    match: tuple[str, ...]
    pools: tuple[str, ...]
    """A pod gets one address of each family, from the first pool that has room."""


def best_match[T](name: str, candidates: Iterable[tuple[tuple[str, ...], T]]) -> T | None:
    """Return what comes with the longest pattern that matches a name. Of equally long patterns, the first one wins.

    A `*` does not count for the length, and matches no `/`.

    >>> best_match("web-1", [(("*",), "all"), (("db", "web-*"), "web")])
    'web'
    """
    matches = [
        ((len(pattern.replace("*", "")), pattern == name), entry)
        for patterns, entry in candidates
        for pattern in patterns
        if pattern.count("/") == name.count("/") and fnmatchcase(name, pattern)
    ]
    return max(matches, key=lambda match: match[0])[1] if matches else None


def _patterns(key: str, texts: tuple[str, ...], form: str, example: str) -> tuple[str, ...]:
    patterns = tuple(map(typed, texts))
    if not patterns:
        raise RequestError(f"{key} is empty: name at least one pattern, such as {example}")
    for pattern in patterns:
        if not re.fullmatch(form, pattern):
            raise RequestError(f"{key} has patterns with * and ?, such as {example}, not {pattern[:80]!r}")
        if pattern != pattern.lower() and (key == "match" or "/" in pattern):
            raise RequestError(f"names in Kubernetes have no capital letters: write {pattern.lower()[:80]!r}")
    return patterns


def _check_keep(entry: Keep, plan: Plan) -> Keep:
    entry = Keep(_patterns("pods", entry.pods, f"({WORD}/)?{WORD}", '"db/pg-*"'), typed(entry.duration))
    if not 0 < entry.seconds <= KEEP_S_MAX:
        raise RequestError(f'for is a time from "1s" to "365d", such as "30m" or "24h", not {entry.duration[:80]!r}')
    return entry


def _check_namespaces(entry: Namespaces, plan: Plan) -> Namespaces:
    entry = Namespaces(_patterns("match", entry.match, WORD, '"web-*"'), tuple(map(typed, entry.pools)))
    for name in entry.pools:
        if (pool := plan.pool.get(name)) is None:
            advice = probably_meant(name, plan.pool) if plan.pool else "the plan has none"
            raise RequestError(f"there is no pool {name[:80]!r}: {advice}")
        if not pool.managed or pool.unique_by != "ring":
            raise RequestError(f"the pool {name} is not managed, or unique by routes: choose another one")
        if entry.pools.count(name) > 1:
            raise RequestError(f"pools names {name} twice")
    if not 0 < len(entry.pools) <= POOLS_MAX:
        raise RequestError(f"pools names 1 to {POOLS_MAX} pools, not {len(entry.pools)}")
    return entry


def first_pools(names: Iterable[str], plan: Plan) -> dict[str, str]:
    """Return for each of these pools the first one of its family. Pools that the plan lacks are left out."""
    first: dict[int, str] = {}
    return {name: first.setdefault(plan.pool[name].subnet.family, name) for name in names if name in plan.pool}


def _without_further_pools(entry: Namespaces, plan: Plan) -> Namespaces:
    """The short form that is stored has only the first pool of each family."""
    return replace(entry, pools=tuple(dict.fromkeys(first_pools(entry.pools, plan).values())))


def _with_further_pools(short: Namespaces, whole: Namespaces, contents: Mapping[str, str]) -> Namespaces:
    """Further pools count while they exist and their first pool is named. Stored plans can lack both.

    The order of the families is part of a kept address, so it is always the order of the short form.
    """
    documents = (POOL_PREFIX + name for name in whole.pools)
    plan = read_documents({name: contents[name] for name in documents if name in contents})
    firsts = first_pools(whole.pools, plan)
    is_current = short.pools == tuple(dict.fromkeys(firsts.values()))
    further = (name for name, first in firsts.items() if first in short.pools)
    leading = () if is_current else short.pools
    return replace(short, pools=tuple(dict.fromkeys((*leading, *further))))


OF_PODS = {
    KEEP: Table(Keep, ENTRIES_MAX, _check_keep),
    NAMESPACES: Table(
        Namespaces, ENTRIES_MAX, _check_namespaces, Shortening(_without_further_pools, _with_further_pools)
    ),
}
