"""The rules for the packets of guests, in the language of nftables. It does no I/O."""

from __future__ import annotations

from collections.abc import Collection

from ringipam.kernel.guests import GROUP
from ringipam.kernel.nftables import PROTOCOLS
from ringipam.kernel.own_table import members
from ringipam.model.address import Cidr


def content(ranges: Collection[Cidr], unrouted: Collection[Cidr]) -> str:
    """A guest sends only from its own addresses, and is no router. It keeps its address only among containers.

    `unrouted` are the parts of the ranges in which other things than containers are.
    """
    masquerading = []
    for family, ip in PROTOCOLS.items():
        inside = [whole for whole in ranges if whole.family == family]
        devices = [part for part in unrouted if part.family == family]
        from_guest = f"iifgroup {GROUP} {ip} saddr {members(inside)}"
        if inside:
            masquerading.append(f"{from_guest} {ip} daddr != {members(inside)} masquerade")
        if inside and devices:
            masquerading.append(f"{from_guest} {ip} daddr {members(devices)} masquerade")
    return f"""
        chain sources {{
            type filter hook prerouting priority -300
            iifgroup {GROUP} fib saddr . iif oif missing drop
            iifgroup {GROUP} icmpv6 type {{ nd-router-advert, nd-redirect }} drop
        }}
        chain leaving {{
            type nat hook postrouting priority 100
            {"; ".join(masquerading)}
        }}
    """
