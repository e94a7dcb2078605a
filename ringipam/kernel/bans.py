"""Tells rules that ban single senders or other ports, as fail2ban writes them, from those that close a firewall.

It reads the listings of both iptables and nft, and does no I/O. A rule that it does not understand may close the port.
"""

import re
from ipaddress import ip_network

MAY_DROP = re.compile(r"\b(drop|reject|jump|goto)\b| -[jg] (?!ACCEPT\b)")
"""A rule that drops, or calls a chain that could."""
COMMENT = re.compile(r'comment "[^"]*"')
SENDERS = re.compile(r"(?:\bsaddr|(?<!!) -s) (\{[^}]*\}|\S+)")
SET_OF_SENDERS = re.compile(r"\bsaddr( \. \w+ \w+)* @|(?<!! )(?<!! --)match-set \S+ src\b")
PORTS = re.compile(r"(?:(?<!--)\bdport|(?<!!) --dports?) (\{[^}]*\}|[\d,:-]+)")
NO_NEW_CONNECTION = re.compile(
    r"\bct state invalid |(?<!!) --(ct)?state INVALID |(?<!!) -p (ipv6-)?icmp |(?<!with )\bicmp(v6)? type "
)
"""A test that no sound packet of TCP or UDP meets."""
PRIVATE = tuple(map(ip_network, ("10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7")))
"""Where containers and hosts usually are."""


def without_bans(listing: str, port: int) -> str:
    """Return a listing without the rules that drop only single senders, or only other ports than `port`."""
    return "".join(rule for rule in listing.splitlines(keepends=True) if not _is_ban(COMMENT.sub("", rule), port))


def _is_ban(rule: str, port: int) -> bool:
    if not MAY_DROP.search(rule):
        return False
    if SET_OF_SENDERS.search(rule) or NO_NEW_CONNECTION.search(rule):
        return True
    if (senders := SENDERS.search(rule)) and all(map(_is_single_sender, _elements(senders[1]))):
        return True
    ports = PORTS.search(rule)
    return ports is not None and all(_are_other_ports(span, port) for span in _elements(ports[1]))


def _elements(listed: str) -> list[str]:
    return re.findall(r"[^\s{},]+", listed)


def _is_single_sender(text: str) -> bool:
    """Return whether this is one address, or a network of the internet."""
    try:
        senders = ip_network(text)
    except ValueError:  # such as `!=`
        return False
    return senders.num_addresses == 1 or not any(map(senders.overlaps, PRIVATE))


def _are_other_ports(span: str, port: int) -> bool:
    """`span` is a port, or two with `-` or `:` between them."""
    ends = re.split("[-:]", span)
    return all(map(str.isdecimal, ends)) and not int(ends[0]) <= port <= int(ends[-1])
