"""Asks a daemon which MTU its containers need."""

from __future__ import annotations

from contextlib import suppress

from ringipam.client.blocking import Client
from ringipam.errors import RingIpamError


def tunnel_mtu(daemon: Client) -> int | None:
    """Return the MTU of the tunnels, or None if the ring has none."""
    with suppress(RingIpamError):  # a daemon of release 0.4
        found = daemon.tunnels()
        return found["mtu"] if found["state"] == "on" and daemon.status()["routes"] != "off" else None
    return None
