"""Tells whether this host's firewall may drop the questions of containers, and how to let them pass."""

import re
import subprocess
from contextlib import suppress

from ringipam.features.dns.resolvers import PORT
from ringipam.kernel.bans import without_bans
from ringipam.terminal.programs import find_program

WAIT_S = 10
OF_IPTABLES = r"^-P INPUT DROP|^-A INPUT .*-j (DROP|REJECT)|^-A \S+ -j (DROP|REJECT)"
"""In the chains that INPUT calls, only rules without a condition count. Others ban single senders."""
TABLE = re.compile(r"^table (ip|inet) (\S+) \{(.*?)^\}", re.MULTILINE | re.DOTALL)
CHAIN = re.compile(r"^\tchain (\S+) \{(.*?)^\t\}", re.MULTILINE | re.DOTALL)
CALL = re.compile(r"(?: -j| -g|\bjump|\bgoto) ([^\s,]+)")
NARROWING = r"saddr|iif| -s | -i "


def opening_rule(server: str) -> str:
    """Return the command that opens the firewall for the server, or "" if nothing seems to drop its packets."""
    for program in "iptables", "iptables-legacy":
        chains: dict[str, str] = {}
        for rule, chain in re.findall(r"^(-[PA] (\S+).*\n)", _rules(program, "--list-rules"), re.MULTILINE):
            chains[chain] = chains.get(chain, "") + rule
        rules = _reached(chains, "INPUT")
        if re.search(OF_IPTABLES, rules, re.MULTILINE) and not _is_open(rules, server):
            if "-A INPUT -j ufw-" in rules:
                return f"ufw allow to {server} port 53"
            return "; ".join(
                f"{program} -I INPUT -d {server} -p {protocol} --dport 53 -j ACCEPT" for protocol in ("udp", "tcp")
            )
    for family, table, rules in TABLE.findall(_rules("nft", "--terse", "list", "ruleset")):
        # firewalld accepts all that comes from the zone of Docker's bridges.
        if table.startswith("ringipam") or "chain filter_IN_docker" in rules:
            continue
        chains = dict(CHAIN.findall(rules))
        for chain in (chain for chain, own_rules in chains.items() if "hook input" in own_rules):
            reached = _reached(chains, chain)
            drops = re.search(r"\b(drop|reject)\b", chains[chain]) or re.search(r"^\s*(drop|reject)\b", reached, re.M)
            if not drops or _is_open(reached, server):
                continue
            if table == "firewalld":
                rule = f"rule family=ipv4 destination address={server} service name=dns accept"
                return f"firewall-cmd --permanent --add-rich-rule='{rule}' && firewall-cmd --reload"
            rule = f"ip daddr {server} meta l4proto {{ tcp, udp }} th dport 53 accept"
            return f"nft insert rule {family} {table} {chain} '{rule}'"
    return ""


def _reached(chains: dict[str, str], first: str) -> str:
    """Return the rules of a chain, and of all that it calls."""
    names = [first]
    for name in names:
        names += {*CALL.findall(chains.get(name, ""))}.difference(names)
    return "".join(chains.get(name, "") for name in names)


def _is_open(rules: str, server: str) -> bool:
    """Whether a rule accepts UDP for the server's address, or for port 53 from everywhere."""
    for rule in rules.splitlines():
        is_for_all = re.search(r"dport 53\b", rule) and not re.search(rf"{NARROWING}|daddr| -d ", rule)
        is_for_udp = "udp" in rule or "tcp" not in rule
        if "accept" in rule.lower() and is_for_udp and (server in rule or is_for_all):
            return True
    return False


def _rules(program: str, *arguments: str) -> str:
    with suppress(OSError, subprocess.TimeoutExpired):
        command = find_program(program) or program, *arguments
        listing = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, check=False).stdout
        return without_bans(listing, PORT)
    return ""
