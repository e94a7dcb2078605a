"""Names the holders that were issued an address before a change of the plan kept it for devices."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from ringipam.core.ring.intervals import Intervals, merged
from ringipam.errors import RingIpamError
from ringipam.model.lease import BLOCK, STATIC, Lease, with_address
from ringipam.model.plan import read_documents

NAMED_MAX = 20


def warning_of_holders(changes: list[dict[str, Any]], leases: Callable[[], Iterable[Lease]]) -> str:
    """Return the warning for these changes, or "". The leases are listed only if something new is kept."""
    kept = _kept(changes, "after")
    kept.discard_all(_kept(changes, "before"))
    try:
        found = sorted(_issued_within(kept, leases()), key=lambda lease: lease.at) if kept.size else []
    except RingIpamError as error:  # the plan is in effect, so the command must not fail
        return f"cannot tell who has an address that this plan keeps for devices: {error.message}"
    if not found:
        return ""
    named = ", ".join(f"{with_address(lease)} on {lease.host}" for lease in found[:NAMED_MAX])
    more = f" and {len(found) - NAMED_MAX} more (`ringipam list --cluster`)" if found[NAMED_MAX:] else ""
    return (
        f"this plan keeps addresses for devices that were issued before: {named}{more}. These leases stay."
        " If a device has such an address, stop its other holder, and then release that"
    )


def _kept(changes: list[dict[str, Any]], when: str) -> Intervals:
    contents = {change["name"]: json.dumps(change[when]) for change in changes if change[when]}
    return Intervals(merged(span for pool in read_documents(contents).pool.values() for span in pool.never_issued))


def _issued_within(kept: Intervals, leases: Iterable[Lease]) -> Iterator[Lease]:
    """Whoever has asked for just this address may be the device itself."""
    for lease in leases:
        is_chosen = lease.class_ == BLOCK or not (lease.class_ in (STATIC, "group") or lease.is_named)
        if is_chosen and kept.first(*lease.span) is not None:
            yield lease
