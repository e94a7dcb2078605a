"""Lists the firewalls of this host for a command, without the daemon's own rules. Only root sees any."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from ringipam.kernel.filter.iptables import PREFIX, PROGRAMS, WAIT
from ringipam.kernel.filter.nftables import FAMILIES, MARK
from ringipam.kernel.filter.read import TABLE, Firewall, Hook, Rule, iptables_firewall, nft_firewall
from ringipam.kernel.filter.text import PROTOCOLS
from ringipam.kernel.programs import run
from ringipam.terminal.programs import find_program

WAIT_S = 10
OURS = re.compile(rf'^.*( -j {PREFIX}| comment "{MARK}).*\n', re.MULTILINE)
SMALL_SET = re.compile(r"^\t(set|map) (\S+) \{\n\t\ttype(?!.*addr)", re.MULTILINE)
"""Sets of addresses are not listed, as a list of bans can have a million."""


def hooks(name: str, family: int) -> Iterator[tuple[Firewall, Hook]]:
    """Return each chain that sees the packets of a hook. They must pass all of them."""
    return ((firewall, hook) for firewall in _firewalls(family) for hook in firewall.hooks if hook.name == name)


def rule_text(firewall: Firewall, rule: Rule) -> str:
    place = f"the nftables table {firewall.table}" if firewall.program == "nft" else firewall.program
    return f"`{rule.text}` in {place}"


def is_of_ufw(firewall: Firewall, hook: Hook) -> bool:
    return any(rule.called.startswith("ufw") for rule in firewall.rules_of(hook.chain))


def _firewalls(family: int) -> Iterator[Firewall]:
    program = PROGRAMS[family]
    is_legacy = os.path.realpath(find_program(program) or "").endswith("legacy-multi")
    modern, legacy = (f"{program}-nft", program) if is_legacy else (program, f"{program}-legacy")
    of_iptables = iptables_firewall(modern, _output(modern, WAIT, "-S"))
    yield of_iptables
    with suppress(OSError):  # listing would create the table
        if "filter" in Path(f"/proc/thread-self/net/{PROTOCOLS[family]}_tables_names").read_text():
            yield iptables_firewall(legacy, _output(legacy, WAIT, "-S"))
    for kind, name, listing in TABLE.findall(_output("nft", "--terse", "list", "ruleset")):
        if family in FAMILIES[kind] and not name.startswith(MARK):
            sets = {named: _elements(what, kind, name, named) for what, named in SMALL_SET.findall(listing)}
            firewall = nft_firewall(f"{kind} {name}", listing, sets)
            is_of_iptables = kind != "inet" and name == "filter" and set(firewall.chains) <= set(of_iptables.chains)
            if not is_of_iptables:
                yield firewall


def _elements(*named: str) -> str:
    found = re.search(r"elements = (\{.*?\})", _output("nft", "list", *named), re.DOTALL)
    return found[1] if found else "{ }"


def _output(program: str, *arguments: str) -> str:
    with suppress(OSError):
        return OURS.sub("", run([find_program(program) or program, *arguments], timeout_s=WAIT_S).output)
    return ""
