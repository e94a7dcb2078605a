"""Names the claimed addresses that a removal frees. Unlike containers, a printer is not off with their host."""

from __future__ import annotations

import shlex
from collections.abc import Collection
from contextlib import suppress

from msgspec import ValidationError, convert

from ringipam.api.leases import Leases
from ringipam.client.blocking import Client
from ringipam.errors import RingIpamError
from ringipam.model.lease import STATIC, Lease, is_nameless
from ringipam.model.plan import Plan

NAMED_MAX = 20


def claimed_on(daemon: Client, peers: Collection[str]) -> list[Lease]:
    """Return what copies know of the claims on these peers, apart from addresses that the plan keeps."""
    hosts = {peer.rpartition(".")[0] for peer in peers}
    with suppress(RingIpamError, ValidationError):  # advice must not prevent a removal
        listed = daemon.perform(Leases, cluster=True, class_=STATIC).leases
        if claimed := [lease for lease in listed if lease.host in hosts and not lease.via]:
            # Only a host that has come back as a new peer knows which of its leases it has restored.
            returned = {peer["name"] for peer in daemon.peers()["peers"] if peer["state"] == "alive"}
            here = {lease.at for lease in daemon.perform(Leases, class_=STATIC).leases}
            kept = [span for pool in convert(daemon.plan()["plan"], Plan).pool.values() for span in pool.never_issued]
            ending = (lease for lease in claimed if lease.host not in returned and lease.at not in here)
            return [lease for lease in ending if all(lease.at not in span for span in kept)]
    return []


def warning_before(claimed: list[Lease]) -> str:
    named = ", ".join(f"{lease.id} ({lease.address})" for lease in claimed[:NAMED_MAX])
    more = f" and {len(claimed) - NAMED_MAX} more" if claimed[NAMED_MAX:] else ""
    return f"these claims end: {named}{more}. If a device goes on to use one, first exclude it in the address plan"


def advice_after(claimed: list[Lease]) -> str:
    """It names all of them, as the removal has deleted the copies."""
    commands = (
        shlex.join(["ringipam", "claim", "_" if is_nameless(one) else one.id, one.interface]) for one in claimed
    )
    return "\n  ".join(
        ["claims have ended. Repeat those of devices that go on, before others get them in 30 s:", *commands]
    )
