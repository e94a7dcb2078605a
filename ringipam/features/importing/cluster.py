"""The cluster as an import or a hand-back sees it, and the parts of its address plan that matter to them."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from ringipam.model.address import Cidr, parse_interface
from ringipam.model.lease import Lease
from ringipam.model.plan import Pool


class Cluster(NamedTuple):
    """The cluster before the import."""

    host: str
    hosts: set[str]
    """The names of all members."""
    ranges: Sequence[Cidr]
    default_subnets: tuple[Cidr, ...]
    plan: dict[str, Any]
    version: str
    leases: Sequence[Lease]
    machines: Mapping[str, str]
    """Name → MAC address."""
    obstacles: Mapping[str, Any]
    is_whole: bool
    """Whether all hosts have answered."""
    doubts: Mapping[str, str]
    """The number of a lease → why it may not last, as a host does not answer, and what to do."""
    to_confirm: set[str]
    """The numbers of the leases that a silent host may be releasing, and whose owner can prevent that."""


def pools_of(plan: Mapping[str, Any]) -> dict[str, Pool]:
    """Return the pools with the settings that matter here. A newer daemon may know more of them."""
    return {
        name: Pool(
            pool["cidr"],
            exclude=tuple(pool.get("exclude", ())),
            gateway=pool.get("gateway", ""),
            managed=pool.get("managed", True),
            unique_by=pool.get("unique_by", "ring"),
            exclude_ends=pool.get("exclude_ends", 0),
        )
        for name, pool in plan.get("pool", {}).items()
    }


def addresses_of(group: Mapping[str, Any]) -> list[int]:
    return [parse_interface(text.partition("@")[0])[0] for text in group["addresses"]]
