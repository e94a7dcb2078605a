"""Lets packets between the containers of the cluster pass other programs' tables of nftables.

Each table decides for itself: a packet that one accepts can be dropped by the next. So a table of our own would not
help. Our rules go into each chain that could drop or masquerade such packets, and a comment marks them. Where forwarded
packets are filtered, they stand behind an administrator's rules, and override only defaults (places.py).
Elsewhere, and in the tables of Docker and Podman, they are at the top. The program that made the table may remove them
at any time, or own the table, so that nobody else can change it.

A forward chain with `policy drop` also gets rules at its end. They let the containers of `cni install` and
`podman create` reach the outside, and the outside their published ports. They also pass connections that this host has
translated to a container of another host, as for a node port.

Docker closes its `--internal` networks in chains that come after our rules. So our rules leave their bridges out.

Tables are read as text, as some releases of `nft` cannot print an owned table as JSON.
"""

import errno
import json
import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache
from hashlib import blake2b
from typing import NamedTuple, override

from ringipam.kernel.filter import firewalld
from ringipam.kernel.filter.blocks import ANY_CONTAINER, Block, blocking
from ringipam.kernel.filter.hooks import HOOKS
from ringipam.kernel.filter.iptables import CONNECTED, NEIGHBOURS, ROUTED, engine_ways
from ringipam.kernel.filter.opening import Opening
from ringipam.kernel.filter.places import HARMLESS, Places, Ruleset
from ringipam.kernel.filter.read import CHAIN, HAS_OWNER, HOOK, TABLE, UNREADABLE, Hook, Rule, from_nft, nft_firewall
from ringipam.kernel.filter.text import PROTOCOLS
from ringipam.kernel.filter.walk import Packet, verdict
from ringipam.kernel.netlink import DUMP, Netlink, attribute, ignoring, read_attributes
from ringipam.kernel.programs import output_of
from ringipam.model.address import Cidr, address_text

NETLINK_NETFILTER, RULES = 12, 1 << 6
"""The protocol and the group for `Changes`."""
GET_TABLE = 0xA01
GET_CHAIN, GET_GENERATION = 0xA04, 0xA10
HEAD, INET = bytes(4), bytes((1, 0, 0, 0))
"""struct nfgenmsg, for all families and for `inet`."""
GENERATION, NAME = 1, 1
"""An attribute of a generation, and one of a table."""
CHAIN_NAME = 3
"""An attribute of a chain."""
BLANK_COUNTS = {8: b"", 6: b""}
"""Hides the two attributes of a chain that change without the chain: its counters (8), and its references (6)."""
MARK = "ringipam-"
FAMILIES = {"ip": (4,), "ip6": (6,), "inet": (4, 6)}
OWNED = "another program owns it"
DOCKER = "docker-bridges"
ONLY_DEFAULTS = DOCKER, "netavark"
"""Tables in which an administrator has no rules."""
ZONE = re.compile(r"filter_FWDI?_(?!policy_|(drop|block)$)(?!.*_(pre|log|deny|allow|post)$).+")
"""The chain of a zone of firewalld, whose end is its default. The zones `drop` and `block` are for bans."""
CNI_MASQUERADE = "cni_plugins_masquerade"
"""The table for the option `ipMasq` of the CNI plugins."""
POLICIES = ("kube-", "calico", "cilium", "antrea", "weave", "azure-npm", "ovn-")
"""Tables whose names begin like this keep containers apart on purpose."""
RULE = re.compile(rf'^\t\t(.*?)(?: comment "({MARK}[^"]*)")? # handle (\d+)$', re.MULTILINE)
FIRST = "between hosts "
"""In the marks of all our rules but those that pass the policy."""
INTERNAL = re.compile(r'iifname != "([^"]+)" .*drop comment "INTERNAL NETWORK INGRESS"')
"""The rule with which Docker closes the bridge of an internal network."""
DROPS = re.compile(r"\b(drop|reject|vmap)\b")
TRANSLATES = re.compile(r"\b(masquerade|snat)\b")

Json = dict[str, object]
ACCEPT: Json = {"accept": None}


class Table(NamedTuple):
    family: str
    name: str

    @override
    def __str__(self) -> str:
        return f"{self.family} {self.name}"


FIREWALLD = Table("inet", "firewalld")


class Closed(NamedTuple):
    """Why a table cannot be changed, and how an operator opens it."""

    why: str
    advice: str


class _Chain(NamedTuple):
    table: Table
    name: str
    body: str
    hook: str = ""
    """Its hook, or "" if it has none or needs no rules of ours."""
    drops: bool = False
    """Whether it is a forward chain whose policy we override."""

    @property
    def where(self) -> Json:
        """As in commands."""
        return {"family": self.table.family, "table": self.table.name, "chain": self.name}

    def others(self) -> list[Rule]:
        """Return the rules of other programs."""
        listed = RULE.findall(self.body)
        return [rule for text, mark, handle in listed if not mark for rule in from_nft(text, int(handle))]

    def ours(self, marked: str) -> list[_Ours]:
        """Return the rules whose marks begin like this."""
        if marked not in self.body:
            return []
        found: list[_Ours] = []
        place = 0
        for text, mark, handle in RULE.findall(self.body):
            if not mark:
                place += len(list(from_nft(text, int(handle))))
            elif mark.startswith(marked):
                found.append(_Ours(mark, int(handle), place))
        return found


class _Ours(NamedTuple):
    mark: str
    handle: int
    place: int
    """How many rules of others come before it."""


def generation() -> int | None:
    """Return a number that rises by one with each transaction of any program, or None if the kernel does not tell."""
    with suppress(OSError), Netlink(NETLINK_NETFILTER) as netlink:
        for entry in netlink.ask(GET_GENERATION, HEAD):
            return int.from_bytes(read_attributes(entry, len(HEAD))[GENERATION])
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
            chains = [(entry[0], read_attributes(entry, len(HEAD)) | BLANK_COUNTS) for entry in entries]
        if chains is None or chains != self._chains:
            self._found = _tables()
            self._chains = chains if before is not None and before == generation() else None
        return self._found


def admit(opening: Opening, tables: KnownTables | None = None) -> dict[Table, Closed | Block]:
    """Like `iptables.admit`; it changes only what is missing. Returns the tables that stay closed."""
    closed: dict[Table, Closed | Block] = {}
    for table in (tables or _tables)():
        text = ""
        parts = [opening.of_family(family) for family in FAMILIES[table.family]]
        inside = [cidr for part in parts for cidr in part.ranges]
        try:
            text = _listed(table)
            if block := _admit(table, text, f"{MARK}{opening.port} ", parts):
                closed[table] = block
        except OSError as error:
            pairs = [(source, to) for source in inside for to in inside if source.family == to.family]
            if not HAS_OWNER.search(text):
                closed[table] = Closed(str(error), _advice(table, text, pairs))
            elif not _is_open(table, text, pairs, opening.devices):
                closed[table] = Closed(OWNED, _advice(table, text, pairs))
    return closed


def _admit(table: Table, text: str, mine: str, parts: Sequence[Opening]) -> Block | None:
    """Change one table. `mine` begins the marks of this daemon. Raises OSError."""
    chains = {chain.name: chain for chain in _chains(table, text)}
    internal = INTERNAL.findall(text) if table.name == DOCKER else []

    @cache
    def rules_of(name: str) -> Sequence[Rule]:
        return chains[name].others() if name in chains else UNREADABLE

    present = {name: ours[0].place for name, chain in chains.items() if (ours := chain.ours(mine + FIRST))}
    other_hooks = [name for name, chain in chains.items() if HOOK.search(chain.body) and chain.hook != "forward"]
    ruleset = Ruleset(rules_of, present, other_hooks)
    wanted: dict[str, tuple[int, list[list[Json]]]] = {}
    blocks: list[Rule] = []
    for chain in chains.values():
        if first := [rule for part in parts for rule in _rules(table, chain.hook, part, internal)]:
            places = _places(chain, text, ruleset)
            wanted |= {name: (place, first) for name, place in places.items()}
            hook = Hook(chain.hook, chain.name, "policy drop" if chain.drops else "")
            blocks += [rule for part in parts for rule in blocking(rules_of, places, hook, part)]
    commands: list[Json] = []
    for chain in chains.values():
        place, first = wanted.get(chain.name, (0, []))
        last = [rule for part in parts for rule in _past_the_policy(part)] if chain.drops else []
        commands += _commands(chain, mine, place, first, last)
    _change(commands)
    return Block(blocks[0].text, f"the nftables table {table}") if blocks else None


def _places(chain: _Chain, text: str, ruleset: Ruleset) -> Places:
    """Return where the packets of a chain with a hook are to meet our rules."""
    if chain.hook != "forward" or chain.table.name in ONLY_DEFAULTS or HAS_OWNER.search(text):
        return {chain.name: 0}
    if chain.table == FIREWALLD:
        zones = (name for name, _ in CHAIN.findall(text) if ZONE.fullmatch(name))
        return {zone: ruleset.places(zone)[zone] for zone in zones}
    return ruleset.places(chain.name)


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


def has_own_table(name: str) -> bool:
    """It runs no program. Raises OSError."""
    with Netlink(NETLINK_NETFILTER) as netlink, ignoring(errno.ENOENT):
        return bool(netlink.ask(GET_TABLE, INET + attribute(NAME, name.encode() + b"\0")))
    return False


def own_tables() -> list[str]:
    """Return the names of the tables that daemons have made (table.py)."""
    with suppress(OSError):  # there is no such program, or the kernel has no nftables
        return re.findall(rf"^table inet ({MARK}\S+)$", output_of("nft", "list", "tables"), re.MULTILINE)
    return []


def _is_open(table: Table, text: str, pairs: Sequence[tuple[Cidr, Cidr]], devices: Sequence[str]) -> bool:
    """Return whether a table surely forwards the packets between these pairs, in and out of each device."""
    firewall = nft_firewall(str(table), text, {})
    ways = [way for device in devices or [""] for way in ((device, ANY_CONTAINER), (ANY_CONTAINER, device))]
    packets = [Packet(*pair, *way) for pair in pairs for way in ways]
    hooks = [hook for hook in firewall.hooks if hook.name == "forward"]
    return all(verdict(firewall.rules_of, hook, packet).passes for hook in hooks for packet in packets)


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
        has_hook = any(_hook(table, chain, body) for chain, body in CHAIN.findall(text))
        if has_hook and not name.startswith((*POLICIES, MARK)):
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
            # While firewalld reloads, it stops all packets on purpose by such a policy.
            has_drop_policy = (
                hook == "forward" and "; policy drop;" in body and not table.name.startswith(FIREWALLD.name)
            )
            yield _Chain(table, name, body, hook if harms else "", has_drop_policy)
        else:
            yield _Chain(table, name, body)


def _commands(chain: _Chain, mine: str, place: int, first: list[list[Json]], last: list[list[Json]]) -> list[Json]:
    """Return what puts `first` behind `place` rules of others, and `last` at the end of a chain."""
    if not (first or last):
        return _deletions(chain, mine)
    # A mark follows from its rules, so those of another release are replaced.
    first_mark = mine + FIRST + _digest(first)
    last_mark = mine + _digest(last)
    others = chain.others()

    def is_at_its_place(ours: _Ours) -> bool:
        if ours.mark == last_mark:
            return ours.place == len(others)
        return ours.place >= place and all(rule.verdict in HARMLESS for rule in others[place : ours.place])

    present = chain.ours(mine)
    marks = [first_mark] * len(first) + [last_mark] * len(last)
    if [ours.mark for ours in present] == marks and all(map(is_at_its_place, present)):
        return []
    # The entries of a map of verdicts share a handle.
    passed = {rule.handle for rule in others[:place]}
    behind = next((rule.handle for rule in others[place:] if rule.handle not in passed), None)
    commands = _deletions(chain, mine)
    for rule in first:
        new = {**chain.where, "comment": first_mark, "expr": rule}
        commands.append({"add": {"rule": new}} if behind is None else {"insert": {"rule": {**new, "handle": behind}}})
    return commands + [{"add": {"rule": {**chain.where, "comment": last_mark, "expr": rule}}} for rule in last]


def _digest(rules: list[list[Json]]) -> str:
    return blake2b(repr(rules).encode(), digest_size=4).hexdigest()


def _rules(table: Table, hook: str, wanted: Opening, internal: Sequence[str]) -> list[list[Json]]:
    """Return the rules between hosts for a chain, for one family. `internal` are bridges that stay closed."""
    if not (hook and wanted.ranges and wanted.is_needed):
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
        # As in iptables.py, a translated packet keeps its source only between routed containers. A container that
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
    # Inside a network, also for internal bridges. As in iptables.py, one end is ours or leads to another host.
    ends = [*wanted.devices, *map(_pattern, CONNECTED)] if wanted.networks else []
    sides = ("iifname",) if hook == "prerouting" else ("iifname", "oifname")
    rules = [
        [*interfaces(**{side: name}), *beside("iifname"), _between(wanted.networks), ACCEPT]
        for side in sides
        for name in ends
    ]
    local = [[*way, *among_containers] for way in _with_engines(hook, wanted, internal)]
    if hook == "prerouting":
        return rules + [[*interfaces(iifname=name), *pair] for name in wanted.devices for pair in pairs] + local
    rules += [[*interfaces(iifname=_pattern(ROUTED), oifname=_pattern(ROUTED)), *among_containers]]
    for way, other in ("iifname", "oifname"), ("oifname", "iifname"):
        others = beside(other, *internal)
        rules += [[*interfaces(**{way: name}), *others, *pair] for name in wanted.devices for pair in pairs]
    return rules + local


def _with_engines(hook: str, wanted: Opening, internal: Sequence[str]) -> list[list[Json]]:
    """Return the tests of the interfaces, for each way as in iptables.py."""

    def test(key: str, device: str) -> Json:
        return _match({"meta": {"key": key}}, _pattern(device))

    if not wanted.to_engines:
        return []
    if hook == "prerouting":
        return [[test("iifname", device)] for device in CONNECTED]
    pairs = ((source, target) for source, targets in engine_ways(wanted) for target in targets)
    ways = [[test("iifname", source), test("oifname", target)] for source, target in pairs]
    if closed := sorted({*wanted.cards, *internal}):
        neither = [_match({"meta": {"key": key}}, {"set": closed}, "!=") for key in ("iifname", "oifname")]
        return [[*way, *neither] for way in ways]
    return ways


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
    return [{"delete": {"rule": {**chain.where, "handle": ours.handle}}} for ours in chain.ours(marked)]


def _change(commands: list[Json]) -> None:
    """Carry out all commands or none."""
    if commands:
        output_of("nft", "--json", "--file", "-", text=json.dumps({"nftables": commands}))
