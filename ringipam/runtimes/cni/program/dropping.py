"""Finds the firewalls that drop what containers send to the outside, and that the daemon does not open.

A daemon that keeps routes overrides the policy of a forward chain. It overrides no rule, and cannot change an owned
table or the other variant of iptables. If a rule may let the packets pass, we assume that it does.
"""

import os
import re
import shlex
import shutil
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from ringipam.errors import RequestError
from ringipam.kernel.filter import nftables
from ringipam.kernel.filter.iptables import INSTALLED, PREFIX, PROGRAMS, WAIT
from ringipam.kernel.programs import output_of
from ringipam.model.address import Cidr, parse_cidr

STUCK = "containers do not reach the outside"
ADVICE = "add a rule there that accepts the containers' subnet and its answers (docs/routes.md#a-policy-of-drop)"
LEGACY_TABLES = {4: Path("/proc/net/ip_tables_names"), 6: Path("/proc/net/ip6_tables_names")}
LAST_RULE = re.compile(r"^\t\t(counter (packets \d+ bytes \d+ )?)?(drop|reject)\b.*$", re.MULTILINE)
DENIES = "DROP", "REJECT"

Rule = dict[str, str]
"""The options of a rule of iptables. A negated option begins with `!`."""


def dropped(subnets: Sequence[Cidr], *, has_routes: bool) -> Iterator[str]:
    """Yield a warning for each such firewall. Without the right to read firewalls, there is none."""
    families = sorted({subnet.family for subnet in subnets} or {4})
    for family in families:
        for program, is_kept in _variants(family):
            with suppress(OSError, ValueError):
                if what := _in_iptables(program, subnets, overridden=has_routes and is_kept):
                    yield f"{STUCK}, as {what} of {program} drops their packets: {ADVICE}"
    with suppress(OSError):
        for family_name, name, text in nftables.TABLE.findall(output_of("nft", "--terse", "list", "ruleset")):
            is_seen = any(family in nftables.FAMILIES[family_name] for family in families)
            if is_seen and not name.startswith("firewalld") and _in_nftables(text, subnets, overridden=has_routes):
                yield f"{STUCK}, as the table {family_name} {name} of nftables drops their packets: {ADVICE}"
    with suppress(OSError):
        if advice := nftables.firewalld_advice(subnets):
            yield f"{STUCK}, as firewalld rejects their packets: {advice}"


def _variants(family: int) -> Iterator[tuple[str, bool]]:
    """Yield each variant of iptables that may have rules, and whether the daemon uses it."""
    program = PROGRAMS[family]
    yield program, True
    if os.path.realpath(shutil.which(program) or "").endswith("legacy-multi"):
        yield f"{program}-nft", False
        return
    with suppress(OSError):
        if "filter" in LEGACY_TABLES[family].read_text():  # otherwise the program would create this table
            yield f"{program}-legacy", False


def _in_iptables(program: str, subnets: Sequence[Cidr], *, overridden: bool) -> str:
    """Return what drops the packets, or ""."""
    lines = output_of(program, WAIT, "-S").splitlines()
    rules = [_rule(line) for line in lines if line.startswith("-A ") and PREFIX not in line]
    verdict = _verdict(rules, "FORWARD", subnets)
    if verdict in DENIES:
        return "a rule in FORWARD"
    return "the policy of FORWARD" if not (verdict or overridden) and "-P FORWARD DROP" in lines else ""


def _rule(line: str) -> Rule:
    words = shlex.split(line.replace(" ! -", " !-"))
    options = {word: value for word, value in zip(words, [*words[1:], ""], strict=True) if word.startswith(("-", "!-"))}
    return {name: value for name, value in options.items() if name not in ("-m", "--comment", "--reject-with")}


def _verdict(rules: Sequence[Rule], chain: str, subnets: Sequence[Cidr]) -> str:
    """Return ACCEPT if a chain may accept a container's new connection, DROP or REJECT if it cannot, or ""."""
    for rule in rules:
        if rule["-A"] != chain:
            continue
        target = rule.get("-j") or rule.get("-g", "")
        tests = {name: value for name, value in rule.items() if name not in ("-A", "-j", "-g")}
        if target == "RETURN" and not tests:
            break
        if all(_may_match(name, value, subnets) for name, value in tests.items()):
            verdict = target if target in ("ACCEPT", *DENIES) else _verdict(rules, target, subnets)
            if verdict == "ACCEPT" or (verdict and not tests):
                return verdict
    return ""


def _may_match(option: str, value: str, subnets: Sequence[Cidr]) -> bool:
    if option == "-i":
        return any(name.startswith(value.removesuffix("+")) for name in INSTALLED)
    if option == "-s":
        return _overlaps(value, subnets)
    if option in ("--ctstate", "--state"):
        return "NEW" in value
    return option in ("-o", "!-o", "!-i", "!-s", "!-d")


def _in_nftables(text: str, subnets: Sequence[Cidr], *, overridden: bool) -> bool:
    """Return whether a table drops the packets. The chains of iptables do not count."""
    overridden &= not nftables.HAS_OWNER.search(text)
    chains = (body for name, body in nftables.CHAIN.findall(text) if " hook forward " in body and name != "FORWARD")
    is_dropping = any(LAST_RULE.search(body) or ("policy drop;" in body and not overridden) for body in chains)
    accepting = " ".join(line for line in text.splitlines() if " accept" in line and nftables.MARK not in line)
    names_us = any(f'"{name.replace("+", "*")}"' in accepting for name in INSTALLED)
    prefixes = re.findall(r"[\da-f.:]+/\d+", accepting)
    return is_dropping and not (names_us or any(_overlaps(prefix, subnets) for prefix in prefixes))


def _overlaps(text: str, subnets: Sequence[Cidr]) -> bool:
    """Return whether a prefix may contain containers. Any prefix may if their subnets are not known."""
    with suppress(RequestError):
        return not subnets or any(parse_cidr(text).range.intersect(subnet.range) for subnet in subnets)
    return False
