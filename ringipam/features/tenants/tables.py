"""The tables `[tenant.NAME]` of the address plan, and which pools they give to each tenant.

A pool must never serve two tenants. `apply` refuses that, but two operators can change the plan at the same time, and
an earlier release changes pools without looking at tenants. So each host checks again, and withholds a doubtful pool.
"""

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct

from ringipam.errors import RequestError
from ringipam.model.address import Cidr
from ringipam.model.apart import TENANT
from ringipam.model.plan import POOLS_MAX, Plan, Pool, Table, overlaps
from ringipam.model.text import probably_meant, typed

TENANTS_MAX = POOLS_MAX
TENANT_POOLS_MAX = 16


class Tenant(Struct, frozen=True, forbid_unknown_fields=True):
    """A customer whose tokens reach only certain pools."""

    pools: tuple[str, ...]
    """Requests that name no pool and no subnet use the managed pools of the first pool's family, in this order."""


def _check_tenant(entry: Tenant, plan: Plan) -> Tenant:
    names = tuple(dict.fromkeys(map(typed, entry.pools)))
    if not 1 <= len(names) <= TENANT_POOLS_MAX:
        raise RequestError(f"pools names 1 to {TENANT_POOLS_MAX} pools, not {len(names)}")
    for name in names:
        if name not in plan.pool:
            advice = probably_meant(name, plan.pool) if plan.pool else "the plan has none"
            raise RequestError(f"there is no pool {name[:80]!r}: {advice}")
    return Tenant(names)


OF_TENANTS = {TENANT: Table(Tenant, TENANTS_MAX, _check_tenant)}


def tenants_of(plan: Plan) -> dict[str, Tenant]:
    return {name.partition("/")[2]: entry for name, entry in plan.tables.items() if isinstance(entry, Tenant)}


def withheld(
    tenants: Mapping[str, Tenant], pools: Mapping[str, Pool], ranges: Sequence[Cidr]
) -> Iterator[tuple[str, str, str]]:
    """Yield each tenant that cannot have one of its pools, with the pool and the reason."""
    if not tenants:
        return
    users: dict[str, set[str]] = {}
    for tenant, entry in tenants.items():
        for name in entry.pools:
            users.setdefault(name, set()).add(tenant)
    overlapping = {}
    for first, second in overlaps(pools):
        overlapping[first] = second
        overlapping[second] = first
    for tenant, entry in tenants.items():
        for name in entry.pools:
            if name not in pools:
                yield tenant, name, "is not in the plan"
            elif others := users[name] - {tenant}:
                yield tenant, name, f"belongs to the tenant {min(others)} too"
            elif name in overlapping:
                yield tenant, name, f"overlaps the pool {overlapping[name]}"
            elif pools[name].unique_by != "ring":
                yield tenant, name, "is unique by routes, so hosts outside the cluster use it too"
            elif pools[name].subnet in ranges:
                yield tenant, name, "is a whole range, so it also serves requests that name no pool"


def pools_of_tenants(
    tenants: Mapping[str, Tenant], pools: Mapping[str, Pool], ranges: Sequence[Cidr]
) -> dict[str, dict[str, Pool]]:
    """Return the pools in effect of each tenant, by name and in the tenant's order."""
    doubtful = {name for _, name, _ in withheld(tenants, pools, ranges)}
    return {
        tenant: {name: pools[name] for name in entry.pools if name not in doubtful} for tenant, entry in tenants.items()
    }
