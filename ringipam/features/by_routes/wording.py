"""The warnings and errors about addresses that are unique by routes (docs/operations/warnings.md)."""

from collections.abc import Collection

from ringipam.kernel.routes import METRIC
from ringipam.model.address import address_text
from ringipam.model.lease import Lease


def has_not_answered(claim: Lease, hosts: Collection[str]) -> str:
    return (
        f"{claim.address} was in use on {', '.join(hosts)} too, and no answer comes from there: bring that host back,"
        " or remove it if it is off for good"
    )


def without_lease(addresses: Collection[int], *, is_alone: bool) -> str:
    """`is_alone` says that no other daemon runs on this host."""
    first = address_text(min(addresses))
    more = f" and {len(addresses) - 1} more" if len(addresses) > 1 else ""
    if not is_alone:
        return f"this daemon has no lease of {first}{more}, but another one runs on this host, and may have it"
    return (
        f"this host has lost the lease of {first}{more}, so nobody else gets it until this host restarts. If no"
        f" container uses it, free it: `ip route del {first} metric {METRIC}`"
    )
