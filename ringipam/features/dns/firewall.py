"""Tells whether this host's firewall may drop the questions of containers, and how to let them pass."""

from ringipam.features.dns.resolvers import PORT
from ringipam.kernel.filter.read import Field, Firewall, Hook
from ringipam.kernel.filter.walk import ANYWHERE, Packet, verdict
from ringipam.model.address import parse_cidr
from ringipam.terminal.firewalls import hooks, is_of_ufw, rule_text

BRIDGES = "docker0", "br-0"
"""Docker's default bridge, and that of any other network."""


def warnings(server: str) -> list[str]:
    packets = [Packet(ANYWHERE[4], parse_cidr(f"{server}/32"), bridge, protocol="udp", port=PORT) for bridge in BRIDGES]
    for firewall, hook in hooks("input", 4):
        if "filter_IN_docker" in firewall.chains:  # Docker puts each of its bridges into this open zone of firewalld
            continue
        for packet in packets:
            outcome = verdict(firewall.rules_of, hook, packet)
            if not outcome.passes and not {server, f"{server}/32"} & {*outcome.accepted(Field.TARGET)}:
                rule = rule_text(firewall, outcome.dropping[-1])
                return [
                    f"this host's firewall may drop the questions of containers, by {rule}:"
                    f" let them pass with `{_opening_command(firewall, hook, server)}`"
                ]
    return []


def _opening_command(firewall: Firewall, hook: Hook, server: str) -> str:
    if is_of_ufw(firewall, hook):
        return f"ufw allow to {server} port 53"
    if firewall.program != "nft":
        rules = (f"-d {server} -p {protocol} --dport 53 -j ACCEPT" for protocol in ("udp", "tcp"))
        return "; ".join(f"{firewall.program} -I INPUT {rule}" for rule in rules)
    if firewall.table.endswith(" firewalld"):
        rule = f"rule family=ipv4 destination address={server} service name=dns accept"
        return f"firewall-cmd --permanent --add-rich-rule='{rule}' && firewall-cmd --reload"
    rule = f"ip daddr {server} meta l4proto {{ tcp, udp }} th dport 53 accept"
    return f"nft insert rule {firewall.table} {hook.chain} '{rule}'"
