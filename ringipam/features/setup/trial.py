"""Tells how to clear a trial: a ring of one host that `launch` has begun where the service would keep its data."""

from contextlib import suppress

from ringipam import Client
from ringipam.core import keys
from ringipam.core.durable import Stored
from ringipam.errors import RingIpamError
from ringipam.features.setup import service
from ringipam.features.setup.connections import BRIDGE_COPY
from ringipam.model.locations import DATABASE, SYSTEM_DATA, SYSTEM_SOCKET
from ringipam.model.peers import GONE
from ringipam.node.store.directory import LOCK

DISCONNECT = "ringipam dns disconnect-docker --yes"
DELETE = f"flock {SYSTEM_DATA / LOCK} rm -r {SYSTEM_DATA}"
"""It waits until the daemon has ended."""


def for_a_daemon() -> str:
    """Return a sentence for an error, or "" if the daemon that runs has other hosts in its ring."""
    with suppress(RingIpamError), Client(SYSTEM_SOCKET) as daemon:
        process = service.daemon_process()
        peers = daemon.peers()["peers"]
        if process and (SYSTEM_DATA / DATABASE).exists() and all(peer["state"] in GONE for peer in peers):
            return _advice(f"{_disconnection()}kill {process} && {DELETE}")
    return ""


def for_data(stored: Stored) -> str:
    """Like `for_a_daemon`, for a daemon that has ended. Only a daemon can take the block back from Docker."""
    me = stored.meta.get(keys.PEER.name)
    if any(peer != me and not member.standing.gone for peer, member in stored.members.items()):
        return ""
    if not BRIDGE_COPY.exists():
        return _advice(DELETE)
    ranges = " ".join(f"--iprange {cidr}" for cidr in stored.cidrs)
    return _advice(f"ringipam launch --dns {ranges} & {_disconnection()}kill $! && {DELETE}")


def _disconnection() -> str:
    return f"{DISCONNECT} || {{ systemctl restart docker; {DISCONNECT}; }} && " if BRIDGE_COPY.exists() else ""


def _advice(commands: str) -> str:
    return f". If that was a trial, remove its containers and networks, and clear it with: {commands}"
