"""Tells whether this host's firewall may drop the questions of containers, and how to let them pass."""

from __future__ import annotations

import re
import subprocess
from contextlib import suppress

from ringipam.terminal.programs import find_program

WAIT_S = 10
OF_IPTABLES = r"^-P INPUT DROP|^-A INPUT .*-j (DROP|REJECT)"
TABLE = re.compile(r"^table (ip|inet) (\S+) \{(.*?)^\}", re.MULTILINE | re.DOTALL)
INPUT_CHAIN = re.compile(r"^\tchain (\S+) \{([^\n]*\n[^\n]*hook input.*?)^\t\}", re.MULTILINE | re.DOTALL)
NARROWING = r"saddr|iif| -s | -i "


def opening_rule(server: str) -> str:
    """Return the command that opens the firewall for the server, or "" if nothing seems to drop its packets."""
    for program in "iptables", "iptables-legacy":
        rules = _output(program, "--list-rules")
        if re.search(OF_IPTABLES, rules, re.MULTILINE) and not _is_open(rules, server):
            if "-A INPUT -j ufw-" in rules:
                return f"ufw allow to {server} port 53"
            return "; ".join(f"{program} -I INPUT -d {server} -p {one} --dport 53 -j ACCEPT" for one in ("udp", "tcp"))
    for family, table, rules in TABLE.findall(_output("nft", "--terse", "list", "ruleset")):
        # firewalld accepts all that comes from the zone of Docker's bridges.
        if table.startswith("ringipam") or "chain filter_IN_docker" in rules or _is_open(rules, server):
            continue
        for chain, own_rules in INPUT_CHAIN.findall(rules):
            if not re.search(r"\b(drop|reject)\b", own_rules):
                continue
            if table == "firewalld":
                rule = f"rule family=ipv4 destination address={server} service name=dns accept"
                return f"firewall-cmd --permanent --add-rich-rule='{rule}' && firewall-cmd --reload"
            rule = f"ip daddr {server} meta l4proto {{ tcp, udp }} th dport 53 accept"
            return f"nft insert rule {family} {table} {chain} '{rule}'"
    return ""


def _is_open(rules: str, server: str) -> bool:
    """Whether a rule accepts UDP for the server's address, or for port 53 from everywhere."""
    for rule in rules.splitlines():
        is_for_all = re.search(r"dport 53\b", rule) and not re.search(rf"{NARROWING}|daddr| -d ", rule)
        is_for_udp = "udp" in rule or "tcp" not in rule
        if "accept" in rule.lower() and is_for_udp and (server in rule or is_for_all):
            return True
    return False


def _output(program: str, *arguments: str) -> str:
    with suppress(OSError, subprocess.TimeoutExpired):
        command = find_program(program) or program, *arguments
        return subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, check=False).stdout
    return ""
