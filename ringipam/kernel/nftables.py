"""Lets packets between the containers of the cluster pass other programs' tables of nftables.

Each table decides for itself: a packet that one accepts can be dropped by the next. So a table of our own would not
help. Our rules go to the top of each chain that could drop or masquerade such packets, and a comment marks them. The
program that made the table may remove them at any time, or own the table, so that nobody else can change it.

Tables are read as text, as some releases of `nft` cannot print an owned table as JSON.
"""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Iterator, Sequence
from hashlib import blake2b
from itertools import takewhile
from typing import NamedTuple

from ringipam.kernel.firewall import HOOKS, ROUTED, output_of
from ringipam.model.address import Cidr, address_text

NETLINK_NETFILTER, RULES = 12, 1 << 6
"""The protocol and the group for `Changes`."""
MARK = "ringipam-"
FAMILIES = {"ip": (4,), "ip6": (6,), "inet": (4, 6)}
PROTOCOLS = {4: "ip", 6: "ip6"}
OWNED = "another program owns it"
DOCKER = "docker-bridges"
POLICIES = ("kube-", "calico", "cilium")
"""Tables whose names begin like this keep containers apart on purpose."""
CHAIN = re.compile(r"^\tchain (\S+) \{[^\n]*\n(.*?)^\t\}", re.MULTILINE | re.DOTALL)
HOOK = re.compile(r"\btype (\w+) hook (\w+)")
RULE = re.compile(rf'(?:comment "({MARK}[^"]*)")? # handle (\d+)$', re.MULTILINE)
DROPS, TRANSLATES = re.compile(r"\b(drop|reject|vmap)\b"), re.compile(r"\b(masquerade|snat)\b")

Json = dict[str, object]


class Table(NamedTuple):
    family: str
    name: str

    def __str__(self) -> str:
        return f"{self.family} {self.name}"


class _Chain(NamedTuple):
    place: Json
    """Family, table and name, as in commands."""
    hook: str
    """Its hook, or "" if it needs no rules of ours."""
    rules: list[tuple[str, str]]
    """The mark, or "", and the handle of each rule."""


def admit(port: int, ranges: Sequence[Cidr], hosts: Sequence[Cidr], devices: Sequence[str]) -> dict[Table, str]:
    """Like `firewall.admit`; it changes only what is missing. Returns the tables that stay closed, with the reasons."""
    mine = f"{MARK}{port} "
    closed = {}
    for table in _tables():
        text = ""
        try:
            text = _listed(table)
            commands: list[Json] = []
            for chain in _chains(table, text):
                wanted = [
                    rule
                    for family in FAMILIES[table.family]
                    for rule in _rules(chain.hook, family, ranges, hosts, devices)
                ]
                # The mark follows from the rules, so those of another release are replaced.
                mark = mine + blake2b(repr(wanted).encode(), digest_size=4).hexdigest()
                first = list(takewhile(bool, (found for found, _ in chain.rules)))
                deletions = _deletions(chain, mine)
                is_current = first.count(mark) == len(deletions) == len(wanted)
                if not is_current:
                    commands += deletions
                    commands += [{"insert": {"rule": {**chain.place, "comment": mark, "expr": one}}} for one in wanted]
            _change(commands)
        except OSError as error:
            if not re.search(r"^\tflags .*\bowner\b", text, re.MULTILINE):
                closed[table] = str(error)
            elif not all(_accepts(text, one) for one in ranges if one.family in FAMILIES[table.family]):
                closed[table] = OWNED
    return closed


def _accepts(text: str, within: Cidr) -> bool:
    """Whether a table has the rule of our advice."""
    return any(
        all(part in line for part in (f"saddr {within} ", f"daddr {within} ", " accept")) for line in text.splitlines()
    )


def withdraw() -> None:
    """Remove the rules of all daemons. Raises OSError."""
    for table in _tables():
        _change([command for chain in _chains(table, _listed(table)) for command in _deletions(chain, MARK)])


def advice(table: Table, ranges: Sequence[Cidr]) -> str:
    """Say how an operator opens a table that we cannot change."""
    pairs = [(one, to) for one in ranges for to in ranges if one.family == to.family in FAMILIES[table.family]]
    if table.name != "firewalld":
        rules = (f"{PROTOCOLS[one.family]} saddr {one} {PROTOCOLS[to.family]} daddr {to} accept" for one, to in pairs)
        return f"let its forward chain begin with `{'; '.join(rules)}`"
    # A policy lets packets through. The zone `trusted` would also open the host's own ports to all containers.
    rich = (f"rule family=ipv{one.family} source address={one} destination address={to} accept" for one, to in pairs)
    options = "--add-ingress-zone=ANY", "--add-egress-zone=ANY", *(f"--add-rich-rule='{rule}'" for rule in rich)
    steps = (
        "--permanent --new-policy=ringipam",
        *(f"--permanent --policy=ringipam {one}" for one in options),
        "--reload",
    )
    return f"run `{'; '.join(f'firewall-cmd {step}' for step in steps)}`"


def _tables() -> list[Table]:
    """Return the tables that see forwarded packets, except those that only iptables uses. Raises OSError."""
    if shutil.which("nft") is None:
        return []
    try:
        listed = output_of("nft", "list", "chains")
    except OSError as error:
        if "not supported" in str(error):  # the kernel has no nftables
            return []
        raise
    found = []
    for family, name, text in re.findall(r"^table (ip|ip6|inet) (\S+) \{(.*?)^\}", listed, re.MULTILINE | re.DOTALL):
        table = Table(family, name)
        if any(_chains(table, text)) and not name.startswith(POLICIES):
            found.append(table)
    return found


def _listed(table: Table) -> str:
    return output_of("nft", "--handle", "--terse", "list", "table", *table)


def _hook(table: Table, chain: str, body: str) -> str:
    """Return the hook of a chain if it may need our rules, or ""."""
    found = HOOK.search(body)
    if found is None:
        return ""
    kind, hook = found.groups()
    is_like_iptables = table.family != "inet" and table.name in {*HOOKS, "mangle", "security"} and chain == hook.upper()
    if is_like_iptables:  # iptables would read our rules without their addresses
        return ""
    # Before routing, other tables than Docker's drop forged packets.
    filters = kind == "filter" and (hook == "forward" or (hook == "prerouting" and table.name == DOCKER))
    return hook if filters or (kind, hook) == ("nat", "postrouting") else ""


def _chains(table: Table, text: str) -> Iterator[_Chain]:
    chains = CHAIN.findall(text)
    called = "".join(body for _, body in chains if not HOOK.search(body))
    for name, body in chains:
        if hook := _hook(table, name, body):
            seen = body + called if re.search(r"\b(jump|goto|vmap)\b", body) else body
            harms = (TRANSLATES if hook == "postrouting" else DROPS).search(seen)
            place: Json = {"family": table.family, "table": table.name, "chain": name}
            yield _Chain(place, hook if harms else "", RULE.findall(body))


def _rules(
    hook: str, family: int, ranges: Sequence[Cidr], hosts: Sequence[Cidr], devices: Sequence[str]
) -> list[list[Json]]:
    inside = [one for one in ranges if one.family == family]
    if not (hook and inside and devices):
        return []
    # The members of a set must not overlap.
    known = inside + [one for one in hosts if one.family == family and not any(one.start in at.range for at in inside)]

    def accept(sources: list[Cidr], targets: list[Cidr], **interfaces: object) -> list[Json]:
        tests = [_match({"meta": {"key": key}}, names) for key, names in interfaces.items()]
        for field, ones in ("saddr", sources), ("daddr", targets):
            prefixes = [{"prefix": {"addr": address_text(one.start), "len": one.prefix_len}} for one in ones]
            tests.append(_match({"payload": {"protocol": PROTOCOLS[family], "field": field}}, {"set": prefixes}))
        return [*tests, {"accept": None}]

    if hook == "postrouting":
        # A container that reaches itself by a published port needs another source address.
        # nft would list `== 0` with the operator `!`. Podman's netavark cannot parse that, and starts no container.
        return [[_match({"&": [{"ct": {"key": "status"}}, "dnat"]}, "dnat", "!="), *accept(inside, inside)]]
    if hook == "prerouting":
        return [accept(known, inside, iifname=name) for name in devices]
    between_hosts = [accept(known, known, **{way: name}) for name in devices for way in ("iifname", "oifname")]
    return [*between_hosts, accept(inside, inside, iifname=f"{ROUTED}*", oifname=f"{ROUTED}*")]


def _match(left: object, right: object, operator: str = "==") -> Json:
    return {"match": {"op": operator, "left": left, "right": right}}


def _deletions(chain: _Chain, marked: str) -> list[Json]:
    handles = [int(handle) for mark, handle in chain.rules if mark.startswith(marked)]
    return [{"delete": {"rule": {**chain.place, "handle": handle}}} for handle in handles]


def _change(commands: list[Json]) -> None:
    """Carry out all commands or none."""
    if commands:
        output_of("nft", "--json", "--file", "-", text=json.dumps({"nftables": commands}))
