"""Names the claimed addresses that a removal frees. Unlike containers, a printer is not off with their host."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Collection
from contextlib import suppress

from ringipam.api.leases import Leases
from ringipam.client.blocking import Client
from ringipam.errors import RingIpamError
from ringipam.model.lease import EXPOSED, STATIC, Lease, is_nameless

NAMED_MAX = 20


def warn_of_claims(daemon: Client, peers: Collection[str]) -> list[Lease]:
    """Return what copies know of the claims on these peers. Print those that end with them."""
    hosts = {peer.rpartition(".")[0] for peer in peers}
    claimed = [lease for lease in _claims(daemon, cluster=True) or () if lease.host in hosts]
    # Asked for an id, a host lists its own claims, and those of devices, which all hosts store.
    holders = {lease.id for lease in claimed}
    kept = {lease.lease for holder in holders for lease in _claims(daemon, holder, cluster=False) or ()}
    if ending := [lease for lease in claimed if lease.lease not in kept]:
        named = ", ".join(f"{lease.id} ({lease.address})" for lease in ending[:NAMED_MAX])
        more = f" and {len(ending) - NAMED_MAX} more (`ringipam list --cluster`)" if ending[NAMED_MAX:] else ""
        print(
            f"these claims end, unless their host has restored them as a new peer: {named}{more}. If a device goes on"
            " to use one, let the address plan exclude it before the removal, and claim it again afterwards",
            file=sys.stderr,
        )
    return claimed


def advise_claims(daemon: Client, claimed: list[Lease]) -> None:
    """Print a command for each one that has ended, as the removal has deleted the copies."""
    listed = _claims(daemon, cluster=True) if claimed else []
    stay = {lease.lease for lease in listed or ()}
    if ended := [lease for lease in claimed if lease.lease not in stay]:
        state = "may have ended (`ringipam list --cluster` has failed)" if listed is None else "have ended"
        print(f"claims {state}. Repeat those of devices that go on, on a host of their pool:", file=sys.stderr)
    for lease in ended:
        holder = "_" if is_nameless(lease) else shlex.quote(lease.id)
        print(f"  ringipam claim {holder} {lease.interface}", file=sys.stderr)


def _claims(daemon: Client, holder: str | None = None, *, cluster: bool) -> list[Lease] | None:
    with suppress(RingIpamError):  # advice must not prevent a removal
        listed = daemon.perform(Leases, id=holder, cluster=cluster, class_=STATIC).leases
        return [lease for lease in listed if lease.class_ == STATIC and not lease.via and lease.id != EXPOSED]
    return None
