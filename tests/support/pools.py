"""Looks at the pool that an address came from."""

from ringipam.model.lease import Lease
from ringipam.model.plan import Pool


def inside(lease: Lease, cidr: str) -> bool:
    return lease.at in Pool(cidr).subnet.range
