"""Names the holders that were issued an address before a change of the plan kept it for devices."""

__lazy_modules__ = ["ringipam", "ringipam.results"]

import json
from collections.abc import Iterable, Iterator
from typing import Literal

from ringipam import Client
from ringipam.api.leases import Leases
from ringipam.core.holders.exclusions import exclusions
from ringipam.core.ring.intervals import Intervals, merged
from ringipam.errors import RingIpamError
from ringipam.model.lease import BLOCK, GROUP, STATIC, Lease, is_own_gateway, with_address
from ringipam.model.plan import read_documents
from ringipam.results import ChangeDict

NAMED_MAX = 20
SPARES_GO = ". A spare address goes by itself, once it is unused for release_after_s"


def warnings_of_holders(changes: list[ChangeDict], daemon: Client) -> Iterator[str]:
    """The leases of the cluster are listed only if these changes exclude something new."""
    kept = _kept(changes, "after")
    kept.discard_all(_kept(changes, "before"))
    if not kept.size:
        return
    try:
        listed = daemon.perform(Leases, cluster=True)
    except RingIpamError as error:  # the plan is in effect, so the command must not fail
        yield f"cannot tell who has an address that this plan excludes: {error.message}"
        return
    if found := sorted(issued_within(kept, listed.leases), key=lambda lease: lease.at):
        named = ", ".join(f"{with_address(lease)} on {lease.host}" for lease in found[:NAMED_MAX])
        more = f" and {len(found) - NAMED_MAX} more (`ringipam list --cluster`)" if len(found) > NAMED_MAX else ""
        yield (
            f"these holders keep addresses that this plan excludes: {named}{more}. If another device uses one, stop"
            " the holder, then release its lease" + (SPARES_GO if any(lease.state for lease in found) else "")
        )
    if unsure := sorted({*listed.unreachable, *listed.incomplete, *(copy.host for copy in listed.copied)}):
        yield (
            f"{', '.join(unsure)} may have issued addresses that this plan excludes: see `ringipam list --cluster`"
            " when all hosts are back"
        )


def _kept(changes: list[ChangeDict], when: Literal["before", "after"]) -> Intervals:
    contents = {change["name"]: json.dumps(change[when]) for change in changes if change[when]}
    return Intervals(merged(exclusions(read_documents(contents).pool.values(), of_host=())))


def issued_within(kept: Intervals, leases: Iterable[Lease]) -> Iterator[Lease]:
    """Return the leases at excluded addresses. Claims are left out, as they are usually those of the devices."""
    for lease in leases:
        is_named = lease.class_ in (STATIC, GROUP) or lease.is_named
        if (lease.class_ == BLOCK or is_own_gateway(lease) or not is_named) and kept.first(*lease.span) is not None:
            yield lease
