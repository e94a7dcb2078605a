"""Reads other programs' rules, as iptables and nft list them, into one form. It does no I/O.

It understands the tests that firewalls commonly have. Any other test gets the field `OPAQUE`.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple


class Verdict(Enum):
    NONE = auto()
    """The rule only logs, counts or marks."""
    ACCEPT = auto()
    DROP = auto()
    RETURN = auto()
    JUMP = auto()
    GOTO = auto()
    UNKNOWN = auto()


class Field(Enum):
    SOURCE = auto()
    TARGET = auto()
    TARGET_TYPE = auto()
    ARRIVAL = auto()
    EXIT = auto()
    STATE = auto()
    FAMILY = auto()
    PROTOCOL = auto()
    PORT = auto()
    SOURCE_PORT = auto()
    RARE = auto()
    """A test that no ordinary packet of TCP or UDP meets: a type of ICMP, a flood, or a mark of kube-proxy."""
    OPAQUE = auto()


class Condition(NamedTuple):
    field: Field
    values: Sequence[str] = ()
    """A span is `FIRST-LAST`. A set whose elements are not known is `@NAME`."""
    is_negated: bool = False


class Rule(NamedTuple):
    text: str
    verdict: Verdict
    conditions: Sequence[Condition] = ()
    called: str = ""
    """The chain of a jump or goto."""
    handle: int = 0
    """Only in nftables."""


RulesOf = Callable[[str], Sequence[Rule]]
"""Returns the rules of a chain, without ours."""
UNREADABLE = (Rule("", Verdict.UNKNOWN),)
"""The rules of a chain that cannot be listed."""


class Hook(NamedTuple):
    name: str
    chain: str
    """The chain in which its packets begin."""
    drop_policy: str = ""
    """The policy as it is listed, if it drops."""


class Firewall(NamedTuple):
    """A table of nftables, or the table `filter` of one variant of iptables."""

    program: str
    table: str
    chains: Mapping[str, Sequence[Rule]]
    hooks: Sequence[Hook]
    is_owned: bool = False

    def rules_of(self, chain: str) -> Sequence[Rule]:
        return self.chains.get(chain, UNREADABLE)


IPTABLES_WORD = re.compile(r'"(?:\\.|[^"\\])*"|(?<=--tcp-flags |--match-set )\S+ \S+|\S+')
IPTABLES_FIELDS = {
    **dict.fromkeys(("-s", "--src-range"), Field.SOURCE),
    **dict.fromkeys(("-d", "--dst-range"), Field.TARGET),
    "--dst-type": Field.TARGET_TYPE,
    "-i": Field.ARRIVAL,
    "-o": Field.EXIT,
    "-p": Field.PROTOCOL,
    **dict.fromkeys(("--ctstate", "--state"), Field.STATE),
    **dict.fromkeys(("--dport", "--dports", "--ports", "--ctorigdstport"), Field.PORT),
    **dict.fromkeys(("--sport", "--sports"), Field.SOURCE_PORT),
    **dict.fromkeys(("-f", "--rt-type", "--hitcount", "--hashlimit-above", "--connlimit-above"), Field.RARE),
}
RARE_VALUES = "0x4000/0x4000", "0x8000/0x8000", "0x40000/0xff0000", "broadcast", "multicast"
"""The marks of kube-proxy and Tailscale, and the types of packets for several hosts."""
IPTABLES_VERDICTS = {
    "ACCEPT": Verdict.ACCEPT,
    "DROP": Verdict.DROP,
    "REJECT": Verdict.DROP,
    "RETURN": Verdict.RETURN,
    **dict.fromkeys(("", "LOG", "NFLOG", "AUDIT", "TRACE", "MARK", "CONNMARK", "TCPMSS", "SET"), Verdict.NONE),
}

TABLE = re.compile(r"^table (ip|ip6|inet) (\S+) \{(.*?)^\}", re.MULTILINE | re.DOTALL)
HAS_OWNER = re.compile(r"^\tflags .*\bowner\b", re.MULTILINE)
CHAIN = re.compile(r"^\tchain (\S+) \{[^\n]*\n(.*?)^\t\}", re.MULTILINE | re.DOTALL)
HOOK = re.compile(r"\btype (\w+) hook (\w+)")
NFT_FIELDS = {
    **dict.fromkeys(("ip saddr", "ip6 saddr"), Field.SOURCE),
    **dict.fromkeys(("ip daddr", "ip6 daddr"), Field.TARGET),
    "fib daddr type": Field.TARGET_TYPE,
    **dict.fromkeys(("iifname", "iif"), Field.ARRIVAL),
    **dict.fromkeys(("oifname", "oif"), Field.EXIT),
    **dict.fromkeys(("ct state", "ct status"), Field.STATE),
    **dict.fromkeys(("meta l4proto", "ip protocol", "ip6 nexthdr"), Field.PROTOCOL),
    **dict.fromkeys(("tcp dport", "udp dport", "th dport"), Field.PORT),
    **dict.fromkeys(("tcp sport", "udp sport", "th sport"), Field.SOURCE_PORT),
    "meta nfproto": Field.FAMILY,
}
NFT_HEADERS = {"ip": Condition(Field.FAMILY, ["ipv4"]), "ip6": Condition(Field.FAMILY, ["ipv6"])}
NFT_HEADERS |= {protocol: Condition(Field.PROTOCOL, [protocol]) for protocol in ("tcp", "udp")}
NFT_FIELD = f"(?:{'|'.join(NFT_FIELDS)})"
NFT_VALUE = r'\{[^}]*\}|[\w"@:]\S*(?: \. \S+)*'
NFT_CONDITION = re.compile(rf"(?<!\S)(?<!\. )({NFT_FIELD})(?:( !=)|((?: \. {NFT_FIELD})*)) ({NFT_VALUE})")
"""One field, perhaps negated, or several in one lookup: `ip protocol . th dport { tcp . 22, udp . 53 }`."""
NFT_RARE = re.compile(
    r"\b((icmp(v6)?|rt) type|limit rate over|ct count over|pkttype (\{ )?(broad|multi)cast|fib saddr .*oif missing)\b"
)
NFT_LIMIT = re.compile(r"\blimit rate \d+/\w+( burst \d+ packets)?")
NFT_REMARK = re.compile(
    r'\bcomment "[^"]*"|\bcounter( packets \d+ bytes \d+| name \S+)?'
    r'|(?<!\S)log( prefix "[^"]*"| (level|group|snaplen|queue-threshold|flags( tcp| ip)?) \S+)*(?!\S)'
)
NFT_ADDRESS_MAP = re.compile(r"\b(ip6? [sd]addr)(?: \. \S+ \S+)* vmap (@\S+)")
"""Such a map, as of kube-proxy's services, decides for a few addresses. It may accept them, and its drops are bans."""
NFT_VERDICT = re.compile(r"(?:^| )(accept|drop|return|reject(?= with |$)|jump|goto|queue|vmap)(?: (.*))?$")
NFT_VERDICTS = {verdict.name.lower(): verdict for verdict in Verdict} | {"reject": Verdict.DROP}


def iptables_firewall(program: str, listing: str) -> Firewall:
    """Read the output of `iptables -S`."""
    chains: dict[str, list[Rule]] = {name: [] for name in re.findall(r"^-[PN] (\S+)", listing, re.MULTILINE)}
    for text, chain in re.findall(r"^(-A (\S+).*)", listing, re.MULTILINE):
        chains.setdefault(chain, []).append(from_iptables(text))
    policies = re.findall(r"^(-P (\S+) (\S+))", listing, re.MULTILINE)
    hooks = [Hook(chain.lower(), chain, text if policy == "DROP" else "") for text, chain, policy in policies]
    return Firewall(program, "filter", chains, hooks)


def nft_firewall(table: str, listing: str, sets: Mapping[str, str]) -> Firewall:
    """Read the listing of a table. `sets` has the elements of named sets and maps, as `{ 22, 53 }`."""
    chains: dict[str, list[Rule]] = {}
    hooks = []
    for chain, body in CHAIN.findall(listing):
        chains[chain] = []
        for text in re.findall(r"^\t\t(\S.*?)(?: # handle \d+)?$", body, re.MULTILINE):
            expanded = re.sub(r"@(\S+)", lambda named: sets.get(named[1], named[0]), text)
            expanded = NFT_ADDRESS_MAP.sub(r"\1 \2 accept", expanded)
            chains[chain] += [rule._replace(text=text) for rule in from_nft(expanded, 0)]
        if (hook := HOOK.search(body)) and "\tflags dormant" not in listing:
            hooks.append(Hook(hook[2], chain, "policy drop" if "; policy drop;" in body else ""))
    return Firewall("nft", table, chains, hooks, is_owned=bool(HAS_OWNER.search(listing)))


def from_iptables(text: str) -> Rule:
    """Read a rule such as `FORWARD -i eth0 ! -s 10.0.0.0/8 -j DROP`."""
    words = IPTABLES_WORD.findall(text)
    conditions: list[Condition] = []
    for before, option, value in zip(words, words[1:], [*words[2:], ""], strict=False):
        if option in ("-j", "-g"):
            call = Verdict.JUMP if option == "-j" else Verdict.GOTO
            verdict = IPTABLES_VERDICTS.get(value, call)
            return Rule(text, verdict, conditions, value if verdict is call else "")
        if option.startswith("-") and option not in ("-m", "--comment"):
            conditions.append(_iptables_condition(option, value, is_negated=before == "!"))
    return Rule(text, Verdict.NONE, conditions)


def _iptables_condition(option: str, value: str, *, is_negated: bool) -> Condition:
    if option in ("--limit", "--limit-burst"):
        return Condition(Field.RARE, is_negated=True)
    if option == "--tcp-flags":  # the first packet has only SYN
        tested, wanted = value.split()
        fits = wanted == ("SYN" if "SYN" in tested else "NONE")
        return Condition(Field.RARE, is_negated=fits != is_negated)
    if option == "--match-set":
        name, ends = value.split()
        return Condition(Field.TARGET if ends.startswith("dst") else Field.SOURCE, [f"@{name}"], is_negated)
    field = IPTABLES_FIELDS.get(option, Field.RARE if value in RARE_VALUES else Field.OPAQUE)
    if field in (Field.ARRIVAL, Field.EXIT):
        return Condition(field, [value.replace("+", "*")], is_negated)
    listed = value.replace(":", "-") if field in (Field.PORT, Field.SOURCE_PORT) else value.lower()
    return Condition(field, listed.split(","), is_negated)


def from_nft(text: str, handle: int) -> Iterator[Rule]:
    """Read a rule such as `iifname "eth0" counter drop`. A map of verdicts gives one rule for each of its entries."""
    bare = " ".join(NFT_REMARK.sub("", text).split())
    found = NFT_VERDICT.search(bare)
    if found is None:
        yield Rule(text, Verdict.NONE, handle=handle)
        return
    tests = bare[: found.start()]
    word, rest = found[1], found[2] or ""
    if word == "vmap" and rest.startswith("{"):
        for entry in rest.strip("{ }").split(", "):
            key, _, decision = entry.partition(" : ")
            yield from (rule._replace(text=text) for rule in from_nft(f"{tests} {key} {decision}", handle))
        return
    verdict = NFT_VERDICTS.get(word, Verdict.UNKNOWN)
    called = rest if verdict in (Verdict.JUMP, Verdict.GOTO) else ""
    yield Rule(text, verdict, list(_nft_conditions(tests)), called, handle)


def _nft_conditions(tests: str) -> Iterator[Condition]:
    if NFT_RARE.search(tests):
        yield Condition(Field.RARE)
    if NFT_LIMIT.search(tests):
        yield Condition(Field.RARE, is_negated=True)
    for first, negation, further, listed in NFT_CONDITION.findall(tests):
        names = (first + further).split(" . ")
        elements = [element.split(" . ") for element in re.findall(r"[^\s{},]+(?: \. [^\s{},]+)*", listed)]
        if further and len(elements) > 1:  # each field may fit another element
            yield Condition(Field.OPAQUE)
        for column, name in enumerate(names):
            if implied := NFT_HEADERS.get(name.split()[0]):
                yield implied
            values = [parts[column].strip('"') if len(parts) == len(names) else listed for parts in elements]
            yield Condition(NFT_FIELDS[name], values, bool(negation))
    if NFT_LIMIT.sub("", NFT_CONDITION.sub("", tests)).strip():
        yield Condition(Field.OPAQUE)
