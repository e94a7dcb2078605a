"""Names the claims and blocks that a removal frees. Unlike containers, a printer is not off with their host."""

from __future__ import annotations

import json
import shlex
import sys
from collections.abc import Collection, Iterator
from contextlib import suppress

from ringipam.api.leases import Leases
from ringipam.client.blocking import Client
from ringipam.errors import RingIpamError
from ringipam.model.address import Network
from ringipam.model.lease import BLOCK, EXPOSED, KEPT_BY, STATIC, Lease, is_made_by_hand, is_nameless, with_address

NAMED_MAX = 20


def warn_of_claims(daemon: Client, peers: Collection[str]) -> list[Lease]:
    """Return what copies know of the claims on these peers. Print those that end with them."""
    hosts = {peer.rpartition(".")[0] for peer in peers}
    claimed = [lease for lease in _claims(daemon, hosts) or () if (lease.kept_by or lease.host) in hosts]
    # Asked for an id, a host lists its own claims, and those of devices, which all hosts store.
    holders = {lease.id for lease in claimed}
    kept = {lease.lease for holder in holders for lease in _listed(daemon, id=holder) or ()}
    if ending := [lease for lease in claimed if lease.lease not in kept]:
        named = ", ".join(map(with_address, ending[:NAMED_MAX]))
        more = f" and {len(ending) - NAMED_MAX} more (`ringipam list --cluster`)" if len(ending) > NAMED_MAX else ""
        print(
            f"these claims end, unless their host gets them back as a new peer: {named}{more}. If a holder goes on"
            " using its address, exclude the address in the address plan before the removal. Claim it again afterwards"
            + (". Exclude nothing in a block" if any(lease.class_ == BLOCK for lease in ending) else ""),
            file=sys.stderr,
        )
    return claimed


def advise_claims(daemon: Client, claimed: list[Lease]) -> None:
    """Print a command for each one that has ended, as the removal has deleted the copies."""
    listed = _claims(daemon, {lease.kept_by for lease in claimed if lease.kept_by}) if claimed else []
    stay = {(lease.id, lease.host, lease.span) for lease in listed or ()}
    if ended := [lease for lease in claimed if (lease.id, lease.host, lease.span) not in stay]:
        state = "may have ended (`ringipam list --cluster` has failed)" if listed is None else "have ended"
        print(
            f"claims {state}. If a holder keeps running, repeat its claim on a host of its pool where nothing else has"
            " its id. Ask for blocks at once, on this host if it may use their pool. If an address is in use already,"
            " give one of its two holders another address:",
            file=sys.stderr,
        )
    for command in _commands(ended):
        print(f"  {command}", file=sys.stderr)


def _commands(ended: list[Lease]) -> Iterator[str]:
    """Yield shell commands. Blocks wait in the background, and the claims inside a block follow it."""
    blocks: dict[Network, list[str]] = {}
    for block in ended:
        if block.class_ == BLOCK:
            wanted = f"--block {block.prefix_len} --subnet {block.subnet}"
            blocks[block.subnet] = [f"ringipam allocate {_holder(block)} {wanted} --timeout 3600"]
    claims = [lease for lease in ended if lease.class_ != BLOCK]
    outside: list[str] = []
    # A claim by routes takes seconds, and its address has no rest that could end meanwhile.
    for lease in sorted(claims, key=lambda lease: bool(lease.ticket)):
        claim = f"ringipam claim {_holder(lease)} {lease.interface}"
        if around := next((subnet for subnet in blocks if lease.address in subnet), None):
            blocks[around].append(claim)
        else:
            outside.append(claim)
    for commands in blocks.values():
        yield " &&\n    ".join(commands) + " &"
    yield from outside
    if blocks:
        yield "wait"


def _holder(lease: Lease) -> str:
    return "_" if is_nameless(lease) else shlex.quote(lease.id)


def _claims(daemon: Client, hosts: Collection[str]) -> list[Lease] | None:
    """The claims and blocks of all hosts, and what `hosts` have kept from a former ring."""
    found: dict[str, Lease] = {}
    kept = [{"labels": json.dumps({KEPT_BY: host})} for host in hosts]
    for where in {"class_": STATIC}, {"class_": BLOCK}, *kept:
        if (listed := _listed(daemon, cluster=True, **where)) is None:
            return None
        for lease in listed:
            if lease.kept_by or (is_made_by_hand(lease) and lease.id != EXPOSED):
                found[lease.lease] = lease
    return list(found.values())


def _listed(daemon: Client, **where: object) -> list[Lease] | None:
    with suppress(RingIpamError):  # advice must not prevent a removal
        return list(daemon.perform(Leases, **where).leases)
    return None
