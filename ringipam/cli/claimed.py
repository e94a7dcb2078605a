"""Names the claimed addresses that a removal frees. Unlike containers, a printer is not off with their host."""

from __future__ import annotations

import json
import shlex
import sys
from collections.abc import Collection
from contextlib import suppress

from ringipam.api.leases import Leases
from ringipam.client.blocking import Client
from ringipam.errors import RingIpamError
from ringipam.model.lease import EXPOSED, STATIC, WAS_KEPT, Lease, is_nameless

NAMED_MAX = 20


def warn_of_claims(daemon: Client, peers: Collection[str]) -> list[Lease]:
    """Return what copies know of the claims on these peers. Print those that end with them."""
    hosts = {peer.rpartition(".")[0] for peer in peers}
    claimed = [lease for lease in _claims(daemon) or () if lease.host in hosts]
    # Asked for an id, a host lists its own claims, and those of devices, which all hosts store.
    holders = {lease.id for lease in claimed}
    kept = {lease.lease for holder in holders for lease in _listed(daemon, id=holder) or ()}
    if ending := [lease for lease in claimed if lease.lease not in kept]:
        named = ", ".join(f"{lease.id} ({lease.address})" for lease in ending[:NAMED_MAX])
        more = f" and {len(ending) - NAMED_MAX} more (`ringipam list --cluster`)" if ending[NAMED_MAX:] else ""
        print(
            f"these claims end, unless their host has restored them as a new peer: {named}{more}. If a holder goes on"
            " to use one, let the address plan exclude it before the removal, and claim it again afterwards",
            file=sys.stderr,
        )
    return claimed


def advise_claims(daemon: Client, claimed: list[Lease]) -> None:
    """Print a command for each one that has ended, as the removal has deleted the copies."""
    listed = _claims(daemon) if claimed else []
    stay = {lease.lease for lease in listed or ()}
    if ended := [lease for lease in claimed if lease.lease not in stay]:
        state = "may have ended (`ringipam list --cluster` has failed)" if listed is None else "have ended"
        print(
            f"claims {state}. Repeat those of holders that go on, on a host of their pool. If an address is in use,"
            " give one of its two holders another:",
            file=sys.stderr,
        )
    for lease in ended:
        holder = "_" if is_nameless(lease) else shlex.quote(lease.id)
        print(f"  ringipam claim {holder} {lease.interface}", file=sys.stderr)


def _claims(daemon: Client) -> list[Lease] | None:
    """The claims of all hosts, and the users, machines and devices of a former ring that only one host may keep."""
    claims = _listed(daemon, cluster=True, class_=STATIC)
    if claims is None or (brought := _listed(daemon, cluster=True, labels=json.dumps({WAS_KEPT: "1"}))) is None:
        return None
    by_hand = (lease for lease in claims if lease.class_ == STATIC and not lease.via and lease.id != EXPOSED)
    kept = (lease for lease in brought if lease.was_kept)  # old daemons ignore filters
    return list({lease.lease: lease for lease in (*by_hand, *kept)}.values())


def _listed(daemon: Client, **where: object) -> list[Lease] | None:
    with suppress(RingIpamError):  # advice must not prevent a removal
        return list(daemon.perform(Leases, **where).leases)
    return None
