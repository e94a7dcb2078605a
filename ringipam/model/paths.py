"""What several features know about the paths between the containers of different hosts."""

from typing import Literal

RouteMode = Literal["direct", "export", "off"]
ROUTES: tuple[RouteMode, ...] = ("direct", "export", "off")
FOREIGN_ADDRESSES = "Probably a cloud or a switch drops foreign addresses: run `ringipam tunnels on`"
"""What `setup` and `routes` say if the hosts reach each other, and the packets of containers vanish."""
BLOCKED = "a firewall rule of this host drops the packets"
"""How the daemon's warning begins. A test without containers meets no such rule, so it repeats the warning."""
NO_PART = "it runs with --routes off, and takes no part"
"""Why there is no tunnel to a host that needs none."""
ADVERTISE = "if a cloud or NAT maps a public address to a host, give that host --advertise with that address"
"""What to do if two hosts know each other only at addresses that they cannot reach."""
OVERHEAD, MTU_MAX = 80, 1_420
MTU_MIN_IPV4, MTU_MIN_IPV6 = 576, 1_280
"""The kernel switches IPv6 off on an interface with a lower MTU than IPv6 needs."""


def mtu_inside(outer: int, *, has_ipv6: bool) -> int:
    """Return the MTU of a tunnel over a path with the MTU `outer`."""
    lowest = MTU_MIN_IPV6 if has_ipv6 else MTU_MIN_IPV4
    return min(max(outer - OVERHEAD, lowest), MTU_MAX)


def against_tunnels(routes: str | None, *, insecure: bool) -> str:
    """Return the option with which a host cannot have tunnels, and why, or ""."""
    if insecure:
        return "--insecure, as anybody could give the hosts a key"
    return "--routes export, as a routing daemon carries the packets unencrypted" if routes == "export" else ""
