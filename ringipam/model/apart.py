"""What is kept apart by default: Docker networks of different names, and tenants (docs/docker.md, docs/tenants.md)."""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from hashlib import sha256
from typing import Any, NamedTuple

from msgspec import Struct, convert

from ringipam.errors import RequestError
from ringipam.model.address import Cidr, parse_cidr
from ringipam.model.networks import Network, Networks
from ringipam.model.plan import Pool

OF_DOCKER, OF_TENANTS = "docker/networks", "all/tenants"
"""The documents of the settings `[docker.networks]` and `[all.tenants]`."""
SETTINGS = OF_DOCKER, OF_TENANTS
TENANT = "tenant"
UNNAMED = ""
"""The name of a new block until Docker has told the real name. It equals no other name, not even itself."""


class Setting(Struct, frozen=True, forbid_unknown_fields=True):
    apart: bool


class TenantPools(Struct, frozen=True):
    pools: tuple[str, ...]


def subnets_of_tenants(tenants: Mapping[str, TenantPools], pools: Mapping[str, Pool]) -> Networks:
    """Return the subnets of each tenant, or none unless there are several tenants.

    A pool that is withheld from its tenant counts too, as its containers still run.
    """
    named = (name for tenant in tenants.values() for name in tenant.pools if name in pools)
    return _with_subnets(tenants, {name: pools[name].cidr for name in named})


def tenants_in_plan(plan: Mapping[str, Any]) -> Networks:
    """Like `subnets_of_tenants`, for a plan as the API shows it."""
    kind, _, name = OF_TENANTS.partition("/")
    if plan.get(kind, {}).get(name) == {"apart": False}:
        return Networks()
    tenants = convert(plan.get(TENANT, {}), dict[str, TenantPools])
    return _with_subnets(tenants, {name: pool["cidr"] for name, pool in plan.get("pool", {}).items()})


def _with_subnets(tenants: Mapping[str, TenantPools], pools: Mapping[str, str]) -> Networks:
    if len(tenants) < 2:
        return Networks()
    subnets = {name: [pools[pool] for pool in tenant.pools if pool in pools] for name, tenant in tenants.items()}
    return Networks({name: Network(tuple(cidrs)) for name, cidrs in subnets.items()})


def told_name(name: str) -> str:
    """Return the name of a Docker network as one short word. Docker allows any characters."""
    if re.fullmatch(r"[A-Za-z0-9_.-]{1,100}", name):
        return name
    return f"#{sha256(name.encode()).hexdigest()[:32]}"


def docker_words(names: Mapping[Cidr, str]) -> tuple[str, ...]:
    return tuple(sorted(f"{subnet}={name}" for subnet, name in names.items()))


def docker_names(words: Iterable[str]) -> dict[Cidr, str]:
    """The reverse of `docker_words`. What no correct member writes is left out."""
    found = {}
    for word in words:
        subnet, _, name = word.partition("=")
        with suppress(RequestError):
            found[parse_cidr(subnet)] = name
    return found


def name_at(names: Mapping[Cidr, str], address: int) -> str | None:
    """Return the name of the Docker network that has an address, or None."""
    return next((name for subnet, name in names.items() if address in subnet.range), None)


class Apart(NamedTuple):
    tenants: Networks = Networks()
    docker: Mapping[str, Mapping[Cidr, str]] = {}
    """Peer → the names of its Docker networks. Empty while the plan opens them."""

    @property
    def needs_filter(self) -> bool:
        return bool(self.tenants or self.docker)
