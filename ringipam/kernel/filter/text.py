"""Pieces of rules in the language of `nft`, for the features' tables. It does no I/O."""

import json
from collections.abc import Collection, Iterable, Iterator, Sequence

from ringipam.model.address import Range, address_text, family_of

PROTOCOLS = {4: "ip", 6: "ip6"}


def block(head: str, lines: Iterable[str]) -> str:
    """Return a table, a chain or a named set."""
    return "\n".join((f"{head} {{", *lines, "}\n"))


def counted(counter: str, verdict: str = "drop") -> str:
    """Return the end of a rule that drops. The metrics show the counter, which `OwnTable` declares."""
    return f'counter name "{counter}" {verdict}'


def is_forged(uplinks: Collection[str] = ()) -> str:
    """Return the test whether a packet poses as another sender. A host knows where a source really is."""
    local = f"iifname != {quoted(uplinks)} " if uplinks else ""
    return f"{local}fib saddr . iif oif missing"


def drop_forged(packets: str, uplinks: Collection[str] = ()) -> str:
    """Return a rule that drops these packets if they are forged."""
    return f"{packets} {is_forged(uplinks)} {counted('forged_source')}"


def per_family(match: str, addresses: Sequence[Range], rest: str) -> Iterator[str]:
    """Yield a rule for each family that has some of these addresses. `match` has `{ip}` and `{set}`."""
    for family, ip in PROTOCOLS.items():
        if found := spans(addresses, family):
            yield f"{match.format(ip=ip, set=found)} {rest}"


def spans(all_spans: Iterable[tuple[int, int]], family: int) -> str:
    """Return the spans of a family as a set, or "" if there are none."""
    ends = [dict.fromkeys((start, end - 1)) for start, end in all_spans if family_of(start) == family]
    return members("-".join(map(address_text, pair)) for pair in ends) if ends else ""


def members(elements: Iterable[object]) -> str:
    """Return a set in the language of `nft`. It must not be empty."""
    return f"{{ {', '.join(map(str, elements))} }}"


def quoted(interfaces: Iterable[str]) -> str:
    """Return the names of interfaces as a set."""
    return members(json.dumps(name, ensure_ascii=False) for name in sorted(interfaces))
