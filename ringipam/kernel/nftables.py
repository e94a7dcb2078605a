"""Lets packets between the containers of the cluster pass other programs' tables of nftables.

Each table decides for itself: a packet that one accepts can be dropped by the next. So a table of our own would not
help. Our rules go to the top of each chain that could drop or masquerade such packets, and a comment marks them. The
program that made the table may remove them at any time, or own the table, so that nobody else can change it.

A forward chain with `policy drop` also gets rules at its end. They let the containers of `cni install` and
`podman create` reach the outside, and the outside their published ports. They also pass connections that this host has
translated to a container of another host, as for a node port.

Docker closes its `--internal` networks in chains that come after our rules. So our rules leave their bridges out.

Tables are read as text, as some releases of `nft` cannot print an owned table as JSON.
"""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import suppress
from hashlib import blake2b
from itertools import takewhile
from typing import NamedTuple

from ringipam.kernel import firewalld
from ringipam.kernel.firewall import CONNECTED, HOOKS, NEIGHBOURS, ROUTED
from ringipam.kernel.netlink import DUMP, Netlink, attributes
from ringipam.kernel.opening import Opening
from ringipam.kernel.programs import output_of
from ringipam.kernel.verdicts import accepts
from ringipam.model.address import Cidr, address_text

NETLINK_NETFILTER, RULES = 12, 1 << 6
"""The protocol and the group for `Changes`."""
GET_CHAIN, GET_GENERATION = 0xA04, 0xA10
HEAD = bytes(4)
"""struct nfgenmsg, for all families."""
GENERATION = 1
"""An attribute of a generation."""
COUNTERS, REFERENCES = 8, 6
"""The two attributes of a chain that change without the chain."""
MARK = "ringipam-"
FAMILIES = {"ip": (4,), "ip6": (6,), "inet": (4, 6)}
PROTOCOLS = {4: "ip", 6: "ip6"}
OWNED = "another program owns it"
DOCKER = "docker-bridges"
CNI_MASQUERADE = "cni_plugins_masquerade"
"""The table for the option `ipMasq` of the CNI plugins."""
POLICIES = ("kube-", "calico", "cilium", "antrea", "weave", "azure-npm", "ovn-")
"""Tables whose names begin like this keep containers apart on purpose."""
TABLE = re.compile(r"^table (ip|ip6|inet) (\S+) \{(.*?)^\}", re.MULTILINE | re.DOTALL)
HAS_OWNER = re.compile(r"^\tflags .*\bowner\b", re.MULTILINE)
CHAIN = re.compile(r"^\tchain (\S+) \{[^\n]*\n(.*?)^\t\}", re.MULTILINE | re.DOTALL)
HOOK = re.compile(r"\btype (\w+) hook (\w+)")
RULE = re.compile(rf'(?:comment "({MARK}[^"]*)")? # handle (\d+)$', re.MULTILINE)
INTERNAL = re.compile(r'iifname != "([^"]+)" .*drop comment "INTERNAL NETWORK INGRESS"')
"""The rule with which Docker closes the bridge of an internal network."""
DROPS = re.compile(r"\b(drop|reject|vmap)\b")
TRANSLATES = re.compile(r"\b(masquerade|snat)\b")

Json = dict[str, object]
ACCEPT: Json = {"accept": None}


class Table(NamedTuple):
    family: str
    name: str

    def __str__(self) -> str:
        return f"{self.family} {self.name}"


FIREWALLD = Table("inet", "firewalld")


class Closed(NamedTuple):
    """Why a table cannot be changed, and how an operator opens it."""

    why: str
    advice: str


class _Chain(NamedTuple):
    place: Json
    """Family, table and name, as in commands."""
    hook: str
    """Its hook, or "" if it needs no rules of ours."""
    rules: list[tuple[str, str]]
    """The mark, or "", and the handle of each rule."""
    drops: bool
    """Whether it is a forward chain whose policy we override."""


def generation() -> int | None:
    """Return a number that rises by one with each transaction of any program, or None if the kernel does not tell."""
    with suppress(OSError), Netlink(NETLINK_NETFILTER) as netlink:
        for entry in netlink.ask(GET_GENERATION, HEAD):
            return int.from_bytes(attributes(entry, len(HEAD))[GENERATION])
    return None


class KnownTables:
    """Remembers the tables that need rules. `nft` is run again only when chains have changed, not for their rules."""

    def __init__(self) -> None:
        self._found: list[Table] = []
        self._chains: object = None

    def __call__(self) -> list[Table]:
        before = generation()
        chains = None
        with suppress(OSError), Netlink(NETLINK_NETFILTER) as netlink:
            entries = netlink.ask(GET_CHAIN, HEAD, DUMP)
            chains = [(entry[0], attributes(entry, len(HEAD)) | {COUNTERS: b"", REFERENCES: b""}) for entry in entries]
        if chains is None or chains != self._chains:
            self._found = _tables()
            self._chains = chains if before is not None and before == generation() else None
        return self._found


def admit(opening: Opening, tables: KnownTables | None = None) -> dict[Table, Closed]:
    """Like `firewall.admit`; it changes only what is missing. Returns the tables that stay closed."""
    closed = {}
    for table in (tables or _tables)():
        text = ""
        parts = [opening.of_family(family) for family in FAMILIES[table.family]]
        inside = [cidr for part in parts for cidr in part.ranges]
        try:
            text = _listed(table)
            commands: list[Json] = []
            internal = INTERNAL.findall(text) if table.name == DOCKER else []
            for chain in _chains(table, text):
                first = [rule for part in parts for rule in _rules(table, chain.hook, part, internal)]
                last = [rule for part in parts for rule in _past_the_policy(part)] if chain.drops else []
                commands += _commands(chain, f"{MARK}{opening.port} ", first, last)
            _change(commands)
        except OSError as error:
            pairs = [(source, to) for source in inside for to in inside if source.family == to.family]
            if not HAS_OWNER.search(text):
                closed[table] = Closed(str(error), _advice(table, text, pairs))
            elif not _is_open(table, text, pairs):
                closed[table] = Closed(OWNED, _advice(table, text, pairs))
    return closed


def firewalld_advice(ranges: Sequence[Cidr]) -> str:
    """Say how to let containers out if firewalld rejects their packets, or return "". Raises OSError."""
    if FIREWALLD not in _tables():
        return ""
    text = _listed(FIREWALLD)
    is_open = _is_open(FIREWALLD, text, [(cidr, None) for cidr in ranges])
    return "" if is_open else firewalld.advice(ranges, dict(CHAIN.findall(text)))


def withdraw() -> bool:
    """Remove the rules and tables of all daemons. Returns whether there were any. Raises OSError."""
    tables = own_tables()
    had_rules = bool(tables)
    for name in tables:
        output_of("nft", "delete", "table", "inet", name)
    for table in _tables():
        deletions = [command for chain in _chains(table, _listed(table)) for command in _deletions(chain, MARK)]
        _change(deletions)
        had_rules |= bool(deletions)
    return had_rules


def own_tables() -> list[str]:
    """Return the names of the tables that daemons have made (own_table.py)."""
    with suppress(OSError):  # there is no such program, or the kernel has no nftables
        return re.findall(rf"^table inet ({MARK}\S+)$", output_of("nft", "list", "tables"), re.MULTILINE)
    return []


def _is_open(table: Table, text: str, pairs: Sequence[tuple[Cidr, Cidr | None]]) -> bool:
    """Return whether each forward chain that drops has a rule that accepts packets between these pairs."""
    chains = dict(CHAIN.findall(text))
    names = [str(chain.place["chain"]) for chain in _chains(table, text) if chain.hook == "forward"]
    return all(accepts(chains, name, *pair) for name in names for pair in pairs)


def _advice(table: Table, text: str, pairs: Sequence[tuple[Cidr, Cidr]]) -> str:
    if table == FIREWALLD:
        return firewalld.advice(list(dict(pairs)), dict(CHAIN.findall(text)))
    rules = (
        f"{PROTOCOLS[source.family]} saddr {source} {PROTOCOLS[to.family]} daddr {to} accept" for source, to in pairs
    )
    return f"let its forward chain begin with `{'; '.join(rules)}`"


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
    for family, name, text in TABLE.findall(listed):
        table = Table(family, name)
        if any(_chains(table, text)) and not name.startswith((*POLICIES, MARK)):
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
    is_like_iptables = table.family != "inet" and table.name in {*HOOKS, "security"} and chain == hook.upper()
    if is_like_iptables:  # iptables would read our rules without their addresses
        return ""
    # Before routing, other tables than Docker's drop forged packets.
    is_filter = kind == "filter" and (hook == "forward" or (hook == "prerouting" and table.name == DOCKER))
    return hook if is_filter or (kind, hook) == ("nat", "postrouting") else ""


def _chains(table: Table, text: str) -> Iterator[_Chain]:
    chains = CHAIN.findall(text)
    called = "".join(body for _, body in chains if not HOOK.search(body))
    for name, body in chains:
        if hook := _hook(table, name, body):
            seen = body + called if re.search(r"\b(jump|goto|vmap)\b", body) else body
            harms = (TRANSLATES if hook == "postrouting" else DROPS).search(seen)
            place: Json = {"family": table.family, "table": table.name, "chain": name}
            # While firewalld reloads, it stops all packets on purpose by such a policy.
            has_drop_policy = (
                hook == "forward" and "; policy drop;" in body and not table.name.startswith(FIREWALLD.name)
            )
            yield _Chain(place, hook if harms else "", RULE.findall(body), has_drop_policy)


def _commands(chain: _Chain, mine: str, first: list[list[Json]], last: list[list[Json]]) -> list[Json]:
    """Return what makes a chain begin and end with these rules. `mine` begins the marks of this daemon."""
    # A mark follows from its rules, so those of another release are replaced.
    top, end = (mine + blake2b(repr(rules).encode(), digest_size=4).hexdigest() for rules in (first, last))
    marks = [mark for mark, _ in chain.rules]
    found = list(takewhile(bool, marks)).count(top), list(takewhile(bool, reversed(marks))).count(end)
    deletions = _deletions(chain, mine)
    if found == (len(first), len(last)) and len(deletions) == sum(found):
        return []
    added = [("insert", top, rule) for rule in first] + [("add", end, rule) for rule in last]
    return deletions + [{verb: {"rule": {**chain.place, "comment": mark, "expr": rule}}} for verb, mark, rule in added]


def _rules(table: Table, hook: str, wanted: Opening, internal: Sequence[str]) -> list[list[Json]]:
    """Return the rules for the top of a chain, for one family. `internal` are bridges that stay closed."""
    if not (hook and wanted.ranges and (wanted.devices or wanted.networks)):
        return []

    def containers(field: str) -> list[Json]:
        matches = [_within(field, wanted.ranges)]
        if wanted.unrouted:
            matches.append(_within(field, wanted.unrouted, "!="))
        return matches

    def interfaces(**names: str) -> list[Json]:
        return [_match({"meta": {"key": key}}, name) for key, name in names.items()]

    def beside(key: str, *more: str) -> list[Json]:
        names = sorted({*wanted.cards, *more})
        return [_match({"meta": {"key": key}}, {"set": names}, "!=")] if names else []

    among_containers = [*containers("saddr"), *containers("daddr"), ACCEPT]
    if hook == "postrouting":
        # nft would list `== 0` with the operator `!`. Podman's netavark cannot parse that, and starts no container.
        untranslated = _match({"&": [{"ct": {"key": "status"}}, "dnat"]}, "dnat", "!=")
        # As in firewall.py, a translated packet keeps its source only between routed containers. A container that
        # reaches itself needs another source, which any table may give it, except that of `ipMasq`.
        exits = [*wanted.devices, _pattern(ROUTED)] if table.name == CNI_MASQUERADE else wanted.devices
        return [
            [untranslated, *beside("oifname"), *among_containers],
            *([*interfaces(iifname=_pattern(ROUTED), oifname=name), *among_containers] for name in exits),
        ]
    pairs = [among_containers]
    if wanted.hosts:
        pairs.append([_within("saddr", wanted.hosts), *containers("daddr"), ACCEPT])
        pairs.append([*containers("saddr"), _within("daddr", wanted.hosts), ACCEPT])
    # Inside a network, also for internal bridges. As in firewall.py, one end is ours or leads to another host.
    ends = [*wanted.devices, *map(_pattern, CONNECTED)] if wanted.networks else []
    sides = ("iifname",) if hook == "prerouting" else ("iifname", "oifname")
    rules = [
        [*interfaces(**{side: name}), *beside("iifname"), _between(wanted.networks), ACCEPT]
        for side in sides
        for name in ends
    ]
    if hook == "prerouting":
        return rules + [[*interfaces(iifname=name), *pair] for name in wanted.devices for pair in pairs]
    rules += [[*interfaces(iifname=_pattern(ROUTED), oifname=_pattern(ROUTED)), *among_containers]]
    for way, other in ("iifname", "oifname"), ("oifname", "iifname"):
        others = beside(other, *internal)
        rules += [[*interfaces(**{way: name}), *others, *pair] for name in wanted.devices for pair in pairs]
    return rules


def _past_the_policy(wanted: Opening) -> list[list[Json]]:
    """Containers may begin connections, except to other networks of this host. Others reach only published ports."""
    if not wanted.ranges:
        return []
    outward, inward = (
        [[_match({"meta": {"key": key}}, _pattern(device)), _within(field, wanted.ranges)] for device in CONNECTED]
        for key, field in (("iifname", "saddr"), ("oifname", "daddr"))
    )
    expected = (
        _match({"ct": {"key": "state"}}, ["established", "related"], "in"),
        _match({"ct": {"key": "status"}}, "dnat", "in"),
    )
    elsewhere = [_match({"meta": {"key": "oifname"}}, _pattern(device), "!=") for device in NEIGHBOURS]
    return [
        *([*way, test, ACCEPT] for way in (*inward, *outward) for test in expected),
        *([*way, *to, ACCEPT] for way in outward for to in (*inward, elsewhere)),
        *_translated_to_other_hosts(wanted),
    ]


def _translated_to_other_hosts(wanted: Opening) -> Iterator[list[Json]]:
    """These rules test the connection, not the packet, so that ICMP errors pass too."""
    endpoint = {"ct": {"key": f"{PROTOCOLS[wanted.ranges[0].family]} saddr", "dir": "reply"}}
    translated = [_match({"ct": {"key": "status"}}, "dnat", "in"), _match(endpoint, _prefixes(wanted.ranges))]
    if wanted.unrouted:
        translated.append(_match(endpoint, _prefixes(wanted.unrouted), "!="))
    for side, direction in ("oifname", "original"), ("iifname", "reply"):
        for device in wanted.devices:
            way = _match({"meta": {"key": side}}, device), _match({"ct": {"key": "direction"}}, direction)
            yield [*way, *translated, ACCEPT]


def _pattern(device: str) -> str:
    """Translate a name of interfaces from iptables."""
    return device.replace("+", "*")


def _within(field: str, ones: Sequence[Cidr], operator: str = "==") -> Json:
    return _match(_field(field, ones[0].family), _prefixes(ones), operator)


def _prefixes(prefixes: Sequence[Cidr]) -> Json:
    return {"set": list(map(_prefix, prefixes))}


def _between(pairs: Sequence[tuple[Cidr, Cidr]]) -> Json:
    fields = [_field(field, pairs[0][0].family) for field in ("saddr", "daddr")]
    return _match({"concat": fields}, {"set": [{"concat": list(map(_prefix, pair))} for pair in pairs]})


def _field(field: str, family: int) -> Json:
    return {"payload": {"protocol": PROTOCOLS[family], "field": field}}


def _prefix(cidr: Cidr) -> Json:
    return {"prefix": {"addr": address_text(cidr.start), "len": cidr.prefix_len}}


def _match(left: object, right: object, operator: str = "==") -> Json:
    return {"match": {"op": operator, "left": left, "right": right}}


def _deletions(chain: _Chain, marked: str) -> list[Json]:
    handles = [int(handle) for mark, handle in chain.rules if mark.startswith(marked)]
    return [{"delete": {"rule": {**chain.place, "handle": handle}}} for handle in handles]


def _change(commands: list[Json]) -> None:
    """Carry out all commands or none."""
    if commands:
        output_of("nft", "--json", "--file", "-", text=json.dumps({"nftables": commands}))
