"""The rules of policy routing, which choose the table for a packet: see ip-rule(8)."""

import struct
from typing import NamedTuple

from ringipam.kernel.netlink import DUMP, Netlink, family_number, number_in, read_address, read_attributes
from ringipam.model.address import Cidr

GET_RULE = 34

DESTINATION = 1
SOURCE = 2
PRIORITY = 6
TABLE = 15

LOOKUP = 1
BLACKHOLE = 6
UNREACHABLE = 7
PROHIBIT = 8

INVERT = 0x2
USUAL_TABLES = (253, 254, 255)
"""The tables default, main and local."""
HEAD = struct.Struct("=BBBBB2xBI")
"""struct fib_rule_hdr: family, two prefix lengths, TOS, table, action, flags."""


class Rule(NamedTuple):
    priority: int
    table: int
    """0 if the rule itself refuses the packets."""


def rules_for(netlink: Netlink, source: int, target: int) -> list[Rule]:
    """Return the rules that may keep a packet from the main table, in order. Only their addresses are compared."""
    found = []
    for entry in netlink.ask(GET_RULE, HEAD.pack(family_number(target), 0, 0, 0, 0, 0, 0), DUMP):
        _, target_length, source_length, _, _, action, flags = HEAD.unpack_from(entry)
        attributes = read_attributes(entry, HEAD.size)
        rule = Rule(number_in(attributes, PRIORITY), number_in(attributes, TABLE) if action == LOOKUP else 0)
        may_match = flags & INVERT or all(
            kind not in attributes or address in Cidr(read_address(attributes[kind]), length).range
            for kind, length, address in ((SOURCE, source_length, source), (DESTINATION, target_length, target))
        )
        if may_match and action in (LOOKUP, BLACKHOLE, UNREACHABLE, PROHIBIT) and rule.table not in USUAL_TABLES:
            found.append(rule)
    return found
