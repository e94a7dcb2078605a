"""What several features know about the paths between the containers of different hosts."""

FOREIGN_ADDRESSES = "Probably a cloud or a switch drops foreign addresses: run `ringipam tunnels on`"
"""What `setup` and `routes` say if the hosts reach each other, and the packets of containers vanish."""
NO_PART = "it runs with --routes off, and takes no part"
"""Why there is no tunnel to a host that needs none."""
OVERHEAD, MTU_MIN, MTU_MAX = 80, 1_280, 1_420


def mtu_inside(outer: int) -> int:
    """Return the MTU of a tunnel over a path with the MTU `outer`."""
    return min(max(outer - OVERHEAD, MTU_MIN), MTU_MAX)
