"""Keeps the two addresses of one container from hiding each other.

A tenant may have only an IPv4 pool. Its pod then has one address of the tenant and one of no tenant, so one of them is
nearer to an asker. Records name no holder, so the pair is recognised by its host and its zones.
"""

from collections.abc import Sequence

from ringipam.features.dns.candidates import Candidate
from ringipam.model.address import family_of
from ringipam.model.zones import Zone


def other_halves(found: Sequence[Candidate], visible: Sequence[Candidate]) -> list[Candidate]:
    """Return the hidden records that complete those found, if these have only one family."""
    if len(found) == len(visible):
        return []
    families = set(map(_family, found)) - {None}
    if len(families) != 1:
        return []
    # A zone with records of the family that was found has containers of its own.
    rivals = {record.zone for record in visible if _family(record) in families}
    hosts = {(_host(record), record.zone) for record in found if record.value}
    hidden = (record for record in visible if record.value and record.zone not in rivals)
    return [
        record
        for record in hidden
        if any(host == _host(record) and _may_be_one(zone, record.zone) for host, zone in hosts)
    ]


def _may_be_one(first: Zone, second: Zone) -> bool:
    return first == second._replace(tenant="") or second == first._replace(tenant="")


def _family(record: Candidate) -> int | None:
    return family_of(record.value[1].address) if record.value else None


def _host(record: Candidate) -> str | None:
    return record.value[0] if record.value else None
