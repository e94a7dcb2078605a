"""Migrates the data of release 0.1, in which a host had a ring of its own for each address family.

The ring of IPv4 was in the data directory, that of IPv6 in `ipv6` below it, each with a cluster id and a peer id. Today
one ring has both. The host keeps the ids of its first ring. Its peer of the second ring leaves, and the first one
inherits what that peer possessed, with the next version of each claim (docs/design/members.md, "Versions").

The other hosts still run the earlier release, or return one after the other. Nobody can be asked, so everything that
other peers own stays theirs, until they return and pass it on themselves. `Members.not_upgraded` names them.

The change is one transaction. The earlier databases are kept as `before-upgrade.db`, which no release opens.
"""

import os
from contextlib import closing, nullcontext, suppress
from dataclasses import replace
from pathlib import Path

from ringipam.core import keys
from ringipam.core.durable import Membered, PutAcceptor, Recorded, Stored
from ringipam.core.holders.book import LeaseBook
from ringipam.core.ring.intervals import difference
from ringipam.core.ring.ring import Ring
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.election import Ballot
from ringipam.core.wire.members import Standing
from ringipam.errors import StoreError
from ringipam.model.address import ALL_ADDRESSES, Cidr, parse_subnet
from ringipam.model.config import Config
from ringipam.model.lease import ROLE, SHARED_GATEWAY, Lease, is_own_gateway
from ringipam.model.locations import DATABASE
from ringipam.node.store import schema
from ringipam.node.store.connection import ERRORS, opened, pragma
from ringipam.node.store.directory import Directory, new_peer_advice
from ringipam.node.store.files import sync_directory
from ringipam.node.store.tables import TABLES, Reader
from ringipam.node.store.transaction import write_all

SCHEMA = 2
SECOND = "ipv6"
KEPT = "before-upgrade.db"

EARLIER = {
    **{name: TABLES[name] for name in ("meta", "tokens", "leases", "peers", "answered", "conflicts", "boots")},
    **{name: TABLES[name] for name in ("published", "pledges", "rounds", "suspended")},
    "points": TABLES["positions"],
    "quarantine": TABLES["quarantine"],
    "paxos": TABLES["paxos"]._replace(
        read=lambda key, *row: (key, PutAcceptor(Ballot(*row[:2]), accepted_ballot=None, accepted=None))
    ),
}
"""The tables of release 0.1. Of the election, only the promise is read."""


def check_second(config: Config) -> None:
    """Raise StoreError if the data directory has a ring of IPv6 that this configuration has not used.

    Its data can be outdated, or those of another node, and then its addresses would have two owners.
    """
    first, second = config.data_dir / DATABASE, config.data_dir / SECOND / DATABASE
    with suppress(OSError, *ERRORS):  # `migrate` reports it
        families = {cidr.family for cidr in config.ranges} if second.exists() else set()
        if 6 in families and _is_of_another_node(second):
            raise StoreError(f"{second.parent} belongs to a node for IPv6 alone: go on with a node for each family")
        if families == {4} and first.exists() and _is_earlier(first) and _is_earlier(second):
            raise StoreError(
                f"{second.parent} has IPv6 data of release 0.1, and no IPv6 range is configured. If this host"
                " has used them until now, add their range with a second --iprange. If all hosts have a node for each"
                " family, open that of IPv6 first. Otherwise move that directory away"
            )


def migrate(directory: Directory) -> None:
    """Bring the data of the earlier release up to date, if there is any. Raises StoreError, and then changes nothing.

    It can be interrupted at any moment. The next start then continues.
    """
    first, second = directory.database, directory.path / SECOND / DATABASE
    if _is_earlier(first):
        paths = (first, second) if second.exists() and not _is_of_another_node(second) else (first,)
        with closing(Directory.acquire(second.parent, existing=True)) if second in paths else nullcontext():
            history: list[Recorded] = []
            stored = _merged([_read(path, directory, history) for path in paths])
            _keep_copy(first)
            _replace(first, stored, sorted(history, key=lambda line: line.at_ms))
    if second.exists() and _is_earlier(second):
        _retire(second)


def _is_of_another_node(second: Path) -> bool:
    """Whether a node for IPv6 alone has migrated it, with that directory as its `data_dir`."""
    with opened(second) as db:
        return schema.is_ours(db)


def _is_earlier(path: Path) -> bool:
    with opened(path) as db:
        return schema.is_earlier(db)


def _read(path: Path, directory: Directory, history: list[Recorded]) -> Stored:
    """Return the state, and add the audit log to `history`. Raises StoreError if the database is damaged."""
    with opened(path) as db:
        verdict = pragma(db, "quick_check(1)")
        if not schema.is_earlier(db) or schema.version(db) != SCHEMA:
            raise StoreError(f"cannot use {path}: it is not a database of the release that wrote {directory.database}")
        reader = Reader(db)
        stored = reader.tables(EARLIER)
        history += reader.history()
    if verdict != "ok" or reader.faults:
        what = reader.faults[0] if reader.faults else verdict
        raise StoreError(f"{path} is damaged ({what}): {new_peer_advice(directory.path)}")
    return stored


# ── one state of two ──────────────────────────────────────────────────────────────────────────────


def _merged(rings: list[Stored]) -> Stored:
    """Return the state of one peer with what this host's peers of all rings had."""
    first, *others = sorted(rings, key=lambda ring: "cluster" not in ring.meta)  # a ring that was formed comes first
    me = first.meta["peer"]
    ring = Ring(ALL_ADDRESSES)
    merged = replace(first, meta={key: value for key, value in first.meta.items() if key != "universe"}, tokens={})
    if "cluster" not in first.meta:
        return merged
    _add_range(merged, first)
    ring.join(_segments(first))
    for other in others:
        if "cluster" in other.meta:
            _add_range(merged, other)
            ring.join(_segments(other))
            ring.join(_inherited(other, me))
            _merge(merged, other)
        elif not merged.members:  # this host is alone, so nobody else can have formed that ring
            _add_range(merged, other)
            ring.join([Segment(*_range_of(other).range, Claim(0, 1, me, me))])
        else:
            merged.meta[keys.NOT_ADDED.name] = other.meta["universe"]
    merged.tokens = dict(ring.tokens())
    merged.leases = _with_shared_gateways(merged.leases)
    awaited = sorted(peer for peer, member in merged.members.items() if peer != me and not member.standing.gone)
    if awaited:
        merged.meta[keys.NOT_UPGRADED.name] = " ".join(awaited)
    return merged


def _with_shared_gateways(leases: dict[str, Lease]) -> dict[str, Lease]:
    """Other hosts could use every gateway of Docker outside a block. Its role meant no more than "gateway"."""
    book = LeaseBook(leases.values())
    shared = (lease for lease in leases.values() if is_own_gateway(lease) and book.block_over(lease.at) is None)
    return leases | {lease.lease: lease.changed({ROLE: SHARED_GATEWAY}) for lease in shared}


def _range_of(ring: Stored) -> Cidr:
    return parse_subnet(ring.meta["universe"])


def _add_range(merged: Stored, ring: Stored) -> None:
    cidr = _range_of(ring)
    merged.ranges[cidr.start] = cidr.prefix_len


def _segments(ring: Stored) -> list[Segment]:
    """The ranges that somebody owns, with their claims."""
    segments = Ring.from_tokens(_range_of(ring).range, sorted(ring.tokens.items())).segments()
    return [segment for segment in segments if segment.claim.owner]


def _inherited(ring: Stored, heir: str) -> list[Segment]:
    """The next versions of all claims that this host's peer of another ring possessed, in the name of `heir`.

    A peer that was fenced possessed nothing. Suspended ranges may belong to somebody else already. Both stay with the
    peer that leaves, and a removal can take them over.
    """
    peer = ring.meta["peer"]
    if ring.meta.get("fenced") or _standing(ring, peer) is not Standing.MEMBER:
        return []
    return [
        Segment(start, end, Claim(claim.epoch, claim.version + 1, heir, heir))
        for first, last, claim in _segments(ring)
        if claim.owner == peer
        for start, end in difference([(first, last)], ring.suspended.items())
    ]


def _standing(ring: Stored, peer: str) -> Standing:
    member = ring.members.get(peer)
    return member.standing if member else Standing.MEMBER


def _merge(merged: Stored, other: Stored) -> None:
    """Add what another ring knew of leases and members. What it promised ends with the peer that promised it."""
    me, leaver = merged.meta["peer"], other.meta["peer"]
    merged.leases.update(other.leases)
    merged.quarantine.update(other.quarantine)
    merged.conflicts.update(
        (extent, conflict._replace(peers=tuple(me if peer == leaver else peer for peer in conflict.peers)))
        for extent, conflict in other.conflicts.items()
    )
    # Nobody can dial the peers of the other ring, as the hosts listen at one port only now.
    merged.members.update((peer, Membered("", member.standing)) for peer, member in other.members.items())
    departed = max(_standing(other, leaver), Standing.LEFT, key=lambda standing: standing.value)
    merged.members[leaver] = Membered("", departed)
    merged.meta["epoch"] = str(max(int(ring.meta.get("epoch", "0")) for ring in (merged, other)))


# ── files ─────────────────────────────────────────────────────────────────────────────────────────


def _replace(path: Path, stored: Stored, history: list[Recorded]) -> None:
    """Replace the content of a database by `stored`, in one transaction."""
    with opened(path, "rw") as db:
        db.execute("BEGIN IMMEDIATE")
        for (table,) in db.execute("SELECT name FROM sqlite_schema WHERE type = 'table'").fetchall():
            db.execute(f"DROP TABLE {table}")
        schema.upgrade(db, 0, schema.VERSION)
        write_all(db, stored, history)
        db.execute("COMMIT")


def _keep_copy(path: Path) -> None:
    copy = path.with_name(f".{KEPT}")
    copy.unlink(missing_ok=True)
    copy.touch(0o600, exist_ok=False)
    with opened(path) as source, opened(copy, "rw") as target:
        source.backup(target)
    _retire(copy)


def _retire(path: Path) -> None:
    """Make a database one file that no release opens, and rename it to `KEPT`."""
    with opened(path, "rw") as db:
        pragma(db, f"application_id = {schema.KEPT_ID}")
        pragma(db, "journal_mode = DELETE")
    with path.open("rb") as file:
        os.fsync(file.fileno())
    path.replace(path.with_name(KEPT))
    sync_directory(path.parent)
