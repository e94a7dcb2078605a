"""Finds the firewalls that drop what containers send to the outside, and that the daemon does not open.

A daemon that keeps routes overrides the policy of a forward chain. It overrides no rule, and cannot change an owned
table or the other variant of iptables.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from ringipam.kernel.filter import firewalld
from ringipam.kernel.filter.iptables import INSTALLED, PROGRAMS
from ringipam.kernel.filter.nftables import FIREWALLD
from ringipam.kernel.filter.walk import ANYWHERE, Packet, dropping_all
from ringipam.kernel.links import link_name
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import way_to
from ringipam.model.address import Cidr, parse_cidr
from ringipam.terminal.firewalls import hooks, rule_text

STUCK = "containers do not reach the outside"
ADVICE = "add a rule there that accepts the containers' subnet and its answers (docs/routes.md#a-policy-of-drop)"
OUTSIDE = {4: parse_cidr("32.0.0.0/3"), 6: parse_cidr("2400::/6")}
"""Parts of the internet without reserved addresses, which some firewalls drop."""


def dropped(subnets: Sequence[Cidr], *, has_routes: bool) -> Iterator[str]:
    """Yield a warning for each such firewall. Without the right to read firewalls, there is none."""
    for source in subnets or [ANYWHERE[4]]:
        outside = OUTSIDE[source.family]
        packets = [Packet(source, outside, device.replace("+", "0"), _exit_to(outside)) for device in INSTALLED]
        for firewall, hook in hooks("forward", source.family):
            is_kept = has_routes and firewall.program in ("nft", *PROGRAMS.values()) and not firewall.is_owned
            rules = dropping_all(firewall.rules_of, hook, packets)
            if not rules or (is_kept and any(rule.text == hook.drop_policy for rule in rules)):
                continue
            if firewall.table == str(FIREWALLD) and subnets:
                yield f"{STUCK}, as firewalld rejects their packets: {firewalld.advice(subnets, firewall.chains)}"
            else:
                yield f"{STUCK}, as {rule_text(firewall, rules[0])} drops their packets: {ADVICE}"


def _exit_to(outside: Cidr) -> str:
    with suppress(OSError), Netlink() as netlink:
        if way := way_to(netlink, outside.start):
            return link_name(netlink, way.device)
    return ""
