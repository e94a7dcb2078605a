"""Asks a daemon which MTU its containers need."""

from ringipam.client.blocking import Client


def tunnel_mtu(daemon: Client) -> int | None:
    """Return the MTU of the tunnels, or None if the ring has none."""
    found = daemon.tunnels()
    return found["mtu"] if found["state"] == "on" and daemon.status()["routes"] != "off" else None
