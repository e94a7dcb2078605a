"""Reads the MAC addresses by which a machine differs from its clones."""

import os
from collections.abc import Sequence

from ringipam.kernel.links import Link, links
from ringipam.kernel.netlink import Netlink

FIRST_PID_NAMESPACE = "pid:[4026531836]"
"""The kernel gives this number to the processes outside all containers."""


def hardware() -> tuple[str, ...]:
    """Return the MAC addresses of this machine, or () if they cannot be read."""
    try:
        with Netlink() as netlink:
            found = links(netlink)
        is_container = os.readlink("/proc/self/ns/pid") != FIRST_PID_NAMESPACE
    except OSError:
        return ()
    return lasting_macs(found, is_container=is_container)


def lasting_macs(found: Sequence[Link], *, is_container: bool) -> tuple[str, ...]:
    """Return the addresses that the cards were made with. A bridge or a bond can have the same address on a clone.

    In a network namespace without a card, veths count instead. But a container may get a new veth at each start.
    """
    cards = [link for link in found if link.is_ethernet and not link.kind]
    if cards or is_container:
        macs = {card.permanent_mac for card in cards if card.permanent_mac}
    else:
        macs = {mac for link in found if link.kind == "veth" and not link.bridge for mac in link.macs}
    return tuple(sorted(macs))
