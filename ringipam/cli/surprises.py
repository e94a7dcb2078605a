"""Finds the changes of a plan that an operator may not have meant. `apply` warns of them, and --yes still counts."""

__lazy_modules__ = ["ringipam.results"]

from bisect import bisect_right
from collections.abc import Callable, Iterator
from typing import Any

from ringipam.model.address import Range, parse_cidr
from ringipam.model.counts import count_text
from ringipam.model.lease import Lease
from ringipam.results import ChangeDict

Tables = dict[str, dict[str, Any]]
"""A plan as `export` shows it: the entries by kind and name."""


def surprises(before: Tables, changes: list[ChangeDict], leases: Callable[[], list[Lease]]) -> Iterator[str]:
    after = _changed(before, changes)
    if any(before.values()) and not any(after.values()):
        removed = ", ".join(count_text(len(named), f"[{kind}] table") for kind, named in before.items() if named)
        yield f"the new plan is empty, so it removes the whole plan ({removed}): `apply --merge` removes nothing"
    yield from _moved_pools(before, after, leases)


def _changed(before: Tables, changes: list[ChangeDict]) -> Tables:
    after = {kind: dict(named) for kind, named in before.items()}
    for change in changes:
        kind, _, name = change["name"].partition("/")
        if change["after"] is None:
            after.get(kind, {}).pop(name, None)
        else:
            after.setdefault(kind, {})[name] = change["after"]
    return after


def _moved_pools(before: Tables, after: Tables, leases: Callable[[], list[Lease]]) -> Iterator[str]:
    """The pools whose leases get another tenant. Addresses are compared, as a pool can get a new name or CIDR too."""
    earlier = list(_pools(before))
    earlier.sort(key=lambda pool: pool[1].end)
    ends = [span.end for _, span, _ in earlier]
    for name, span, tenant in _pools(after):
        counts: dict[str, int] = {}
        # Two subnets have addresses in common only if one lies in the other.
        near = earlier[bisect_right(ends, span.start) : bisect_right(ends, span.end) + 1]
        for _, former_span, former in near:
            if former != tenant and (both := span.intersect(former_span)):
                found = sum(lease.at in both and not _is_of(lease, tenant) for lease in leases())
                counts[former] = counts.get(former, 0) + found
        yield from (_moved_text(name, count, former, tenant) for former, count in counts.items() if count)


def _pools(plan: Tables) -> Iterator[tuple[str, Range, str]]:
    """Yield the name, the addresses and the tenant of each pool. The tenant is "" if there is none."""
    tenants = {pool: tenant for tenant, entry in plan.get("tenant", {}).items() for pool in entry["pools"]}
    for name, pool in plan.get("pool", {}).items():
        yield name, parse_cidr(pool["cidr"]).range, tenants.get(name, "")


def _is_of(lease: Lease, tenant: str) -> bool:
    return bool(tenant) and lease.id.removeprefix("user:").startswith(f"{tenant}/")


def _moved_text(pool: str, count: int, former: str, tenant: str) -> str:
    source, target = (f"the tenant {name}" if name else "no tenant" for name in (former, tenant))
    effects = []
    if former:
        effects.append(f"{former} can no longer see or release")
    if tenant:
        effects.append(f"{tenant} can see")
    leases = count_text(count, "lease")
    return f"the pool {pool} moves from {source} to {target} with {leases}, which {', and which '.join(effects)}"
