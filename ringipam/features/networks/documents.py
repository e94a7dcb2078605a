"""What the parts share: the documents of a network, its report, and when they may be changed."""

from __future__ import annotations

from collections.abc import Sequence

from ringipam.core.learning import check_has_learned, check_has_ring
from ringipam.core.part import Part
from ringipam.errors import FencedError
from ringipam.features.networks.requests import NetworkReport
from ringipam.model.address import Cidr
from ringipam.model.networks import NETWORK, TAG, Network
from ringipam.model.plan import Plan, Pool


def pool_documents(name: str, subnet: Cidr) -> dict[str, str]:
    return Plan({name: Pool(str(subnet), hosts=(TAG,))}).documents()


def table_documents(name: str, subnet: Cidr) -> dict[str, str]:
    return Plan(tables={f"{NETWORK}/{name}": Network((str(subnet),))}).table_documents()


def report(part: Part, name: str, subnets: Sequence[Cidr]) -> NetworkReport:
    pools = [pool for subnet in subnets if (pool := part.pools.of(subnet.start))]
    return NetworkReport(name, list(map(str, subnets)), pools)


def check_may_change(part: Part) -> None:
    if part.history.fenced:
        raise FencedError(f"this host cannot change a network: {part.history.fenced}")
    check_has_ring(part)
    check_has_learned(part)
