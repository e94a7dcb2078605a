"""Reads other programs' rules, as iptables and nft list them, into one form. It does no I/O.

It understands the tests that firewalls commonly have. Any other test gets the field `OPAQUE`.
"""

import re
from collections.abc import Callable, Iterator, Sequence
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
    ARRIVAL = auto()
    EXIT = auto()
    STATE = auto()
    FAMILY = auto()
    PROTOCOL = auto()
    SERVICE = auto()
    """A port, a type of ICMP, or the mark of a Kubernetes Service."""
    OPAQUE = auto()


class Condition(NamedTuple):
    field: Field
    values: Sequence[str] = ()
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

IPTABLES_WORD = re.compile(r'"(?:\\.|[^"\\])*"|\S+')
IPTABLES_FIELDS = {
    "-s": Field.SOURCE,
    "-d": Field.TARGET,
    "-i": Field.ARRIVAL,
    "-o": Field.EXIT,
    "-p": Field.PROTOCOL,
    **dict.fromkeys(("--ctstate", "--state"), Field.STATE),
    **dict.fromkeys(("--dport", "--dports", "--sport", "--sports", "--ports", "--ctorigdstport"), Field.SERVICE),
}
KUBE_PROXY_MARK = "0x4000/0x4000"
IPTABLES_VERDICTS = {
    "ACCEPT": Verdict.ACCEPT,
    "DROP": Verdict.DROP,
    "REJECT": Verdict.DROP,
    "RETURN": Verdict.RETURN,
    **dict.fromkeys(("", "LOG", "NFLOG", "AUDIT", "TRACE", "MARK", "CONNMARK", "TCPMSS", "SET"), Verdict.NONE),
}

NFT_FIELDS = {
    **dict.fromkeys(("ip saddr", "ip6 saddr"), Field.SOURCE),
    **dict.fromkeys(("ip daddr", "ip6 daddr"), Field.TARGET),
    **dict.fromkeys(("iifname", "iif"), Field.ARRIVAL),
    **dict.fromkeys(("oifname", "oif"), Field.EXIT),
    **dict.fromkeys(("ct state", "ct status"), Field.STATE),
    **dict.fromkeys(("meta l4proto", "ip protocol", "ip6 nexthdr"), Field.PROTOCOL),
    **dict.fromkeys(("tcp dport", "tcp sport", "th dport", "th sport"), Field.SERVICE),
    **dict.fromkeys(("udp dport", "udp sport", "icmp type", "icmpv6 type"), Field.SERVICE),
    "meta nfproto": Field.FAMILY,
}
NFT_FAMILIES = {"ip": "ipv4", "ip6": "ipv6"}
NFT_CONDITION = re.compile(rf"(?<!\S)({'|'.join(NFT_FIELDS)}) (!= )?(\{{[^}}]*\}}|\S+)")
NFT_REMARK = re.compile(
    r'\bcomment "[^"]*"|\bcounter( packets \d+ bytes \d+| name \S+)?'
    r'|(?<!\S)log( prefix "[^"]*"| (level|group|snaplen|queue-threshold|flags( tcp| ip)?) \S+)*(?!\S)'
)
NFT_VERDICT = re.compile(r"(?:^| )(accept|drop|return|reject(?= with |$)|jump|goto|queue|vmap)(?: (.*))?$")
NFT_VERDICTS = {
    "accept": Verdict.ACCEPT,
    "drop": Verdict.DROP,
    "reject": Verdict.DROP,
    "return": Verdict.RETURN,
    "jump": Verdict.JUMP,
    "goto": Verdict.GOTO,
}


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
            field = Field.SERVICE if value == KUBE_PROXY_MARK else IPTABLES_FIELDS.get(option, Field.OPAQUE)
            values = [value.replace("+", "*")] if field in (Field.ARRIVAL, Field.EXIT) else value.lower().split(",")
            conditions.append(Condition(field, values, is_negated=before == "!"))
    return Rule(text, Verdict.NONE, conditions)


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
    if " . " in tests:  # several fields in one lookup
        yield Condition(Field.OPAQUE)
        return
    for name, negation, listed in NFT_CONDITION.findall(tests):
        if family := NFT_FAMILIES.get(name.split()[0]):
            yield Condition(Field.FAMILY, [family])
        field = Field.OPAQUE if listed.startswith("@") else NFT_FIELDS[name]
        yield Condition(field, re.findall(r'[^\s{},"]+', listed), is_negated=bool(negation))
    if NFT_CONDITION.sub("", tests).strip():
        yield Condition(Field.OPAQUE)
