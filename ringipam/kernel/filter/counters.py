"""The named counters of the daemon's tables. Only dropped packets are counted, and only the metrics read them."""

import re
from collections.abc import Mapping

from ringipam.kernel.filter.nftables import INET, NETLINK_NETFILTER
from ringipam.kernel.filter.text import block
from ringipam.kernel.netlink import DUMP, Netlink, read_attributes

GET_OBJECT = 0xA13
TABLE, NAME = 1, 2
KIND, DATA = 3, 4
COUNTER = 1
PACKETS = 2


def read_counters() -> dict[str, dict[str, int]]:
    """Return the packets that each counter of each table has counted. It runs no program, and raises OSError."""
    found: dict[str, dict[str, int]] = {}
    with Netlink(NETLINK_NETFILTER) as netlink:
        for entry in netlink.ask(GET_OBJECT, INET, DUMP):
            attributes = read_attributes(entry, len(INET))
            if int.from_bytes(attributes[KIND]) == COUNTER:
                packets = read_attributes(attributes[DATA], 0)[PACKETS]
                found.setdefault(_text(attributes[TABLE]), {})[_text(attributes[NAME])] = int.from_bytes(packets)
    return found


def with_counters(content: str, before: Mapping[str, int]) -> str:
    """Add the counters that the rules of a table name. They go on from `before`, as a new table would begin at 0."""
    names = sorted(set(re.findall(r'counter name "(\w+)"', content)))
    declared = (block(f"counter {name}", [f"packets {before.get(name, 0)} bytes 0"]) for name in names)
    return "".join(declared) + content


def _text(terminated: bytes) -> str:
    return terminated.rstrip(b"\0").decode(errors="replace")
