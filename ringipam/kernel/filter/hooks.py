"""The daemon's own chains, in the order in which a packet meets them. No other file gives a chain a hook or a priority.

At each hook, the kernel runs the chains of all tables from the lowest priority up. Equal priorities have no fixed
order. `drop` is final, but `accept` only ends its own chain. The first `nat` chain that translates a packet wins.
"""

from collections.abc import Iterable
from enum import Enum, unique

from ringipam.kernel.filter.text import block

HOOKS = {"filter": "FORWARD", "nat": "POSTROUTING", "raw": "PREROUTING", "mangle": "FORWARD"}
"""A table of iptables → the chain from which ours are called. Ours are in `raw` only if others are there, as since
Docker 28, and in `mangle` only for a tunnel."""


@unique
class Chain(Enum):
    """A chain of nftables: its name in its table, its type, its hook and its priority."""

    GUEST_SOURCES = "sources", "filter", "prerouting", -300
    PORTS_ARRIVING = "arriving", "nat", "prerouting", -101  # other programs translate their ports at -100
    PORTS_BEFORE_ROUTING = "before_routing", "filter", "prerouting", -99
    SOURCES = "sources", "filter", "prerouting", -95  # after the translation of published ports
    ZONES = "zones", "filter", "prerouting", -90

    GUESTS_TO_THIS_HOST = "to_this_host", "filter", "input", -10
    PORTS_TO_LOOPBACK = "to_loopback", "filter", "input", 150

    TUNNEL_CLAMPING = "clamping", "filter", "forward", -150
    FROM_GUESTS = "from_guests", "filter", "forward", -10
    TO_GUESTS = "to_guests", "filter", "forward", -10
    NO_ROUTER = "no_router", "filter", "forward", -10
    SEAL_FORWARDED = "seal_forwarded", "filter", "forward", 0

    PORTS_FROM_LOOPBACK = "from_loopback", "filter", "output", -150
    PORTS_FROM_THIS_HOST = "from_this_host", "nat", "output", -101
    SEAL = "seal", "filter", "output", 0  # only this hook tells a host's own packets from forged ones

    PORTS_ENDED = "ended", "filter", "postrouting", 0
    # The next three come before the tables of other programs, which keep the source among containers at 100.
    PORT_SOURCES = "sources", "nat", "postrouting", 97
    SERVICES = "services", "nat", "postrouting", 98
    TUNNEL_ENTERING = "entering", "nat", "postrouting", 99
    GUESTS_LEAVING = "leaving", "nat", "postrouting", 100

    def text(self, rules: Iterable[str]) -> str:
        """Return the chain with these rules, as a part of a table."""
        name, kind, hook, priority = self.value
        return block(f"chain {name}", [f"type {kind} hook {hook} priority {priority}", *rules])
