"""The invariants of stored data. They hold for every correct peer at all times."""

from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import NamedTuple

from ringipam.core import keys
from ringipam.core.durable import Change, PutMember, PutTokens, Stored
from ringipam.core.ring.intervals import Intervals
from ringipam.core.ring.quarantine import Quarantine, Rows
from ringipam.model.address import ALL_ADDRESSES, address_text

SHOWN_MAX = 5
"""The number of names listed in one message."""
COUNTERS = keys.BOOTS.name, keys.COMMIT.name, keys.EPOCH.name


class Breach(NamedTuple):
    """A violated invariant, and the changes that restore it if that loses no data."""

    what: str
    mend: tuple[Change, ...] = ()


def breaches(stored: Stored) -> list[Breach]:
    """Return the violated invariants. All rows of `stored` must be readable."""
    found = list(_facts(stored))
    if found or not stored.meta:
        return found
    checks = (_ranges, _ring, _leases, _rests, _suspended, _members, _rounds, _numbers)
    return [breach for check in checks for breach in check(stored)]


def notes(stored: Stored) -> list[str]:
    """Return findings that are not damage: leases of addresses that other peers own."""
    if not keys.PEER.is_in(stored.meta):
        return []
    owned = _owned(stored)
    ranges = Intervals(cidr.range for cidr in stored.cidrs)
    orphans = [
        lease for lease in stored.leases.values() if (not ranges or lease.at in ranges) and lease.at not in owned
    ]
    shown = _several(f"{lease.id} {lease.address}" for lease in sorted(orphans, key=lambda lease: lease.at))
    return [f"leases of addresses that other peers own: {shown}"] if orphans else []


def _facts(stored: Stored) -> Iterator[Breach]:
    """Check that the peer has a name, and that its counters are numbers."""
    if not stored.meta:
        if stored != Stored():
            yield Breach("the peer id is missing")
        return
    if not stored.meta.get(keys.PEER.name):
        yield Breach("'peer' is missing in the table meta")
    for key in COUNTERS:
        if not stored.meta.get(key, "0").partition(" ")[0].isdecimal():  # the value of `commit` is a number and a hash
            yield Breach(f"{key!r} in the table meta is not a number: {stored.meta[key]!r:.80}")


def _ranges(stored: Stored) -> Iterator[Breach]:
    """Check that the ranges of the ring do not overlap."""
    if keys.CLUSTER.is_in(stored.meta) and not stored.ranges:
        yield Breach("the ranges of the ring are missing")
    for lower, higher in pairwise(stored.cidrs):
        if higher.start < lower.range.end:
            yield Breach(f"the ranges {lower} and {higher} overlap")


def _ring(stored: Stored) -> Iterator[Breach]:
    """Check that the ring is in normal form (safety.md S3)."""
    tokens = sorted(stored.tokens.items())
    spare = tuple(start for (_, before), (start, claim) in pairwise(tokens) if before == claim)
    if spare:
        shown = _several(map(address_text, spare))
        yield Breach(
            f"the ring is not in normal form: tokens with the previous one's claim at {shown}", (PutTokens(spare, ()),)
        )


def _leases(stored: Stored) -> Iterator[Breach]:
    holders: dict[object, list[str]] = {}
    for lease in stored.leases.values():
        holders.setdefault(lease.address, []).append(lease.id)
    for address, ids in holders.items():
        if len(ids) > 1:
            yield Breach(f"{address} is leased {len(ids)} times: {_several(ids)}")


def _rests(stored: Stored) -> Iterator[Breach]:
    """Check that rest periods do not overlap, and that no leased address is resting."""
    rests = sorted(stored.quarantine.values())
    overlapping = [later.start for rest, later in pairwise(rests) if later.start < rest.end]
    resting = Intervals(rest[:2] for rest in rests)
    leased = sorted(lease.at for lease in stored.leases.values() if lease.at in resting)
    if overlapping or leased:
        kept = Quarantine()
        for rest in sorted(rests, key=lambda rest: rest.until):  # the longer rest wins
            kept.rest(*rest)
        if not overlapping:
            for address in leased:
                kept.discard(address, address + 1)
        shown = _several(map(address_text, overlapping or leased))
        what = f"rests overlap at {shown}" if overlapping else f"leased addresses rest: {shown}"
        yield Breach(what, (_changes_to_rests(stored, kept),))


def _changes_to_rests(stored: Stored, kept: Quarantine) -> Rows:
    """Return the changes that turn the stored rests into `kept`."""
    wanted = {rest.start: rest for rest in kept}
    dropped = tuple(start for start in stored.quarantine if start not in wanted)
    return Rows(dropped, tuple(rest for start, rest in wanted.items() if stored.quarantine.get(start) != rest))


def _suspended(stored: Stored) -> Iterator[Breach]:
    """Check that only addresses owned by this peer are suspended (safety.md S1)."""
    owned = _owned(stored)
    reached = 0
    for start, end in sorted(stored.suspended.items()):
        if start < reached:
            yield Breach(f"suspended ranges overlap at {address_text(start)}")
        elif owned.count(start, end) != end - start:
            yield Breach(
                f"suspended where this peer is not the owner: {address_text(start)} to {address_text(end - 1)}"
            )
        reached = end


def _members(stored: Stored) -> Iterator[Breach]:
    """Check that every owner of addresses is a member (safety.md S4)."""
    owners = (
        {claim.owner for claim in stored.tokens.values()} - {"", stored.meta[keys.PEER.name]} - stored.members.keys()
    )
    if owners:
        mend = tuple(PutMember(owner, "") for owner in sorted(owners))
        yield Breach(f"owners in the ring that are not members: {_several(sorted(owners))}", mend)


def _rounds(stored: Stored) -> Iterator[Breach]:
    me = stored.meta[keys.PEER.name]
    for coordinator, pledge in stored.pledges.items():
        if pledge.epoch < 1 or me in pledge.targets:
            yield Breach(f"the promise to {coordinator} is invalid: {pledge}")
    for epoch, removal in stored.rounds.items():
        if epoch < 1 or me in removal.targets:
            yield Breach(f"the removal with epoch {epoch} is invalid: {removal}")


def _numbers(stored: Stored) -> Iterator[Breach]:
    """Check that no process and no published commit is newer than the last commit (safety.md S12)."""
    last = int(stored.meta.get(keys.COMMIT.name, "0").partition(" ")[0])
    for nonce, first in stored.boots.items():
        if not 0 <= first <= last + 1:
            yield Breach(f"process {nonce} began with commit {first}, but the last one is {last}")
    if stored.published and not 0 <= min(stored.published) <= max(stored.published) <= last:
        yield Breach(f"commit {max(stored.published)} is known to other peers, but the last one is {last}")


def _owned(stored: Stored) -> Intervals:
    pieces = pairwise([*sorted(stored.tokens), ALL_ADDRESSES.end])
    return Intervals((start, end) for start, end in pieces if stored.tokens[start].owner == stored.meta[keys.PEER.name])


def _several(names: Iterable[str]) -> str:
    found = list(names)
    more = f" and {len(found) - SHOWN_MAX} more" if len(found) > SHOWN_MAX else ""
    return ", ".join(found[:SHOWN_MAX]) + more
