"""Turns a DNS query into its answer, or says that it is one for the upstream servers."""

from __future__ import annotations

import random
import re
from collections.abc import Sequence
from enum import Enum

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.opcode
import dns.rdata
import dns.rrset
from dns.rcode import Rcode
from dns.rdataclass import RdataClass
from dns.rdatatype import RdataType

from ringipam.features.dns.requests import AllLookups, Lookups
from ringipam.model.address import IPV4, Cidr, address_text, family_of

TTL_S = 1
PLAIN_BYTES, EDNS_BYTES, TCP_BYTES = 512, 1_232, 65_535
"""The largest answers. With EDNS, that is what passes every IPv6 path in one packet."""
QUERY_BYTES_MAX = 1_024
RECORD_BYTES_MIN = 14
TYPES = {4: RdataType.A, 6: RdataType.AAAA}
BYTE = r"(25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)"
REVERSE = re.compile(rf"(?<![^.])(({BYTE}\.){{1,4}}in-addr|([0-9a-f]\.){{1,32}}ip6)\.arpa$")


class NoAnswer(Enum):
    DROP = "not a query"
    FORWARD = "not our name"


class Answers:
    def __init__(self, domain: str) -> None:
        self.lookups: AllLookups | None = None
        """None until the core has answered."""
        self.ranges: Sequence[Cidr] = ()
        self._domain = domain
        self._zone = dns.name.from_text(domain)
        self._start = dns.rdata.from_text("IN", "SOA", f"{domain}. {domain}. 1 3600 600 86400 {TTL_S}")

    def to(self, packet: bytes, *, over_tcp: bool, seen: Lookups | None = None) -> bytes | NoAnswer:
        """`seen` has the names for this asker."""
        if (query := _parsed(packet)) is None:
            return NoAnswer.DROP
        response = dns.message.make_response(query, recursion_available=True, our_payload=EDNS_BYTES)
        size = TCP_BYTES if over_tcp else min(max(query.payload, PLAIN_BYTES), EDNS_BYTES)
        if query.opcode() != dns.opcode.QUERY:
            response.set_rcode(Rcode.NOTIMP)
        elif query.edns > 0:
            response.set_rcode(Rcode.BADVERS)
        elif self.lookups is None:
            response.set_rcode(Rcode.SERVFAIL)
        elif not self._fill(response, seen or self.lookups, size // RECORD_BYTES_MIN):
            return NoAnswer.FORWARD
        return response.to_wire(max_size=size, prefer_truncation=True)

    def _fill(self, response: dns.message.Message, lookups: Lookups, most: int) -> bool:
        """Add at most `most` records. Returns False if the name is none of ours."""
        question = response.question[0]
        name, zone = question.name.to_text(omit_final_dot=True).lower(), self._zone
        if match := REVERSE.search(name):
            block, is_exact = _reversed(match[0]), match.start() == 0
            if block is None:
                return False
            names = sorted(lookups.names(block.start)) if block.size == 1 and is_exact else []
            if not (names or any(one.range.covers(block.range) for one in self.ranges)):
                return False
            found = [(RdataType.PTR, f"{one}.{self._domain}.") for one in names]
            exists, zone = bool(names) or (block.size > 1 and is_exact), question.name.parent()
        elif question.name == zone:
            found, exists = [(RdataType.SOA, self._start.to_text())], True
        else:
            is_inside = question.name.is_subdomain(zone)
            may_be_ours = is_inside or "." not in name  # or else a container could pose as any host of the internet
            addresses = list(lookups.addresses(name.removesuffix(f".{self._domain}"))) if may_be_ours else []
            if not (addresses or is_inside):
                return False
            random.shuffle(addresses)
            found = [(TYPES[family_of(address)], address_text(address)) for address in addresses]
            exists, zone = bool(addresses), zone if is_inside else question.name
        wanted = [one for one in found if question.rdtype in (one[0], RdataType.ANY)]
        # Each record is a set of its own, so that a truncated answer keeps those that fit. Some clients know no TCP.
        for kind, text in wanted[:most] if question.rdclass == RdataClass.IN else ():
            record = dns.rdata.from_text(RdataClass.IN, kind, text)
            response.answer.append(dns.rrset.from_rdata(question.name, TTL_S, record))
        if not response.answer:  # resolvers take the lifetime of a negative answer from this record (RFC 2308)
            response.authority.append(dns.rrset.from_rdata(zone, TTL_S, self._start))
        response.flags |= dns.flags.AA
        if not exists:  # programs try again after a failure, but believe that there is no such name
            response.set_rcode(Rcode.NXDOMAIN if lookups.is_complete else Rcode.SERVFAIL)
        return True


def failure(packet: bytes, code: Rcode) -> bytes:
    """Return a query as its own answer, with an error. Nothing is parsed, so this is cheap and cannot fail."""
    flags = dns.flags.QR | dns.flags.RA | (int.from_bytes(packet[2:4]) & dns.flags.RD) | code
    return packet[:2] + flags.to_bytes(2) + packet[4:]


def _parsed(packet: bytes) -> dns.message.Message | None:
    if len(packet) > QUERY_BYTES_MAX:
        return None
    try:
        query = dns.message.from_wire(packet)
    except dns.exception.DNSException:
        return None
    return query if len(query.question) == 1 and not query.flags & dns.flags.QR else None


def _reversed(name: str) -> Cidr | None:
    """Return the addresses for which a name such as `5.32.10.in-addr.arpa` stands."""
    *parts, family, _ = name.split(".")
    if family == "in-addr":
        return Cidr(IPV4 + int.from_bytes(bytes(map(int, reversed(parts))).ljust(4, b"\0")), 8 * len(parts))
    start = int("".join(reversed(parts)).ljust(32, "0"), 16)
    return Cidr(start, 4 * len(parts)) if family_of(start) == 6 else None
