"""Decides what a question gets: an answer with our names, or a turn at the upstream servers."""

import random
import re
from collections.abc import Sequence
from enum import Enum

from ringipam.features.dns import wire
from ringipam.features.dns.requests import Lookups
from ringipam.features.dns.wire import AAAA, ANY, IN, NOERROR, NXDOMAIN, PTR, SOA, A, Question, Reply, record
from ringipam.model.address import IPV4, Cidr, family_of

BYTE = r"(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"
REVERSE = re.compile(rf"(?<![^.])(({BYTE}\.){{1,4}}in-addr|([0-9a-f]\.){{1,32}}ip6)\.arpa\Z")


class NoAnswer(Enum):
    FORWARD = "not our name"
    LATER = "it may be our name, but not all names are known yet"


class Answers:
    def __init__(self, domain: str) -> None:
        self.ranges: Sequence[Cidr] = ()
        self._domain, self._ending = domain, f".{domain}"
        self._packed = wire.packed_name(domain)
        self._start = wire.start_of_authority(self._packed)

    def to(self, query: bytes, seen: Lookups | None, *, over_tcp: bool) -> Reply | NoAnswer | bytes:
        """`seen` has the names for this asker, or is None until the core has answered. Bytes are a whole error."""
        if int.from_bytes(query[2:4]) & wire.OPCODE:
            return wire.failure(query, wire.NOTIMP)
        if (question := wire.read_question(query)) is None:
            return wire.failure(query, wire.FORMERR)
        if question.edns_version:
            return Reply(question, wire.BADVERS, [])
        name = question.name
        if name.endswith(self._ending) or name == self._domain:
            return self._in_domain(question, seen, over_tcp)
        if name.endswith(".arpa") and (match := REVERSE.search(name)):
            return self._reverse(question, seen, _reversed(match[0]), is_exact=match.start() == 0)
        # With a dot, a container could pose as any host of the internet. One called `app` is no top-level domain.
        if name and "." not in name and question.kind in (A, AAAA) and question.class_ == IN:
            if seen is not None and (addresses := _shuffled(seen, name)):
                return Reply(question, NOERROR, wire.address_records(addresses, question.kind), over_tcp=over_tcp)
            if seen is None or not seen.is_complete:
                return NoAnswer.LATER
            if seen.is_hidden(name):  # an upstream server may know the hidden machine, too
                return self._empty(question, len(question.section) - wire.QUESTION.size - 1, exists=True)
        return NoAnswer.FORWARD

    def _in_domain(self, question: Question, seen: Lookups | None, over_tcp: bool) -> Reply | NoAnswer:
        if seen is None:
            return NoAnswer.LATER
        if question.name == self._domain:
            records = [record(SOA, self._start)] if question.kind in (SOA, ANY) else []
            exists = True
        else:
            name = question.name.removesuffix(self._ending)
            addresses = _shuffled(seen, name)
            if not (addresses or seen.is_complete):
                return NoAnswer.LATER
            records = wire.address_records(addresses, question.kind)
            exists = bool(addresses) or seen.is_hidden(name)
            exists = exists or (not _may_be_a_search(question) and seen.has_below(name))
        if records and question.class_ == IN:
            return Reply(question, NOERROR, records, over_tcp=over_tcp)
        return self._empty(question, len(question.section) - wire.QUESTION.size - len(self._packed), exists=exists)

    def _reverse(
        self, question: Question, seen: Lookups | None, block: Cidr | None, *, is_exact: bool
    ) -> Reply | NoAnswer:
        if block is None:
            return NoAnswer.FORWARD
        name = seen.name(block.start) if seen is not None and block.size == 1 and is_exact else ""
        if not name and not any(whole.range.covers(block.range) for whole in self.ranges):
            return NoAnswer.FORWARD
        if not name and (seen is None or not seen.is_complete):
            return NoAnswer.LATER
        if name and question.kind in (PTR, ANY) and question.class_ == IN:
            return Reply(question, NOERROR, [record(PTR, wire.packed_name(name + self._ending))])
        return self._empty(question, 1 + question.section[0], exists=bool(name) or (block.size > 1 and is_exact))

    def _empty(self, question: Question, zone_at: int, *, exists: bool) -> Reply:
        """Resolvers take the lifetime of a negative answer from the SOA record (RFC 2308)."""
        return Reply(question, NOERROR if exists else NXDOMAIN, [], record(SOA, self._start, zone_at))


def _may_be_a_search(question: Question) -> bool:
    """Whether a program may be trying its search domains. A name that only has names below it is then denied.

    musl ends its search at an empty answer, so `db.staging` would hide `staging.corp.example`. A resolver that walks
    down label by label needs the empty answer (RFC 8020), and asks without recursion.
    """
    return question.kind in (A, AAAA) and bool(question.flags & wire.RD)


def _shuffled(seen: Lookups, name: str) -> list[int]:
    addresses = list(seen.addresses(name))
    if len(addresses) > 1:
        random.shuffle(addresses)
    return addresses


def _reversed(name: str) -> Cidr | None:
    """Return the addresses for which a name such as `5.32.10.in-addr.arpa` stands."""
    *parts, family, _ = name.split(".")
    if family == "in-addr":
        return Cidr(IPV4 + int.from_bytes(bytes(map(int, reversed(parts))).ljust(4, b"\0")), 8 * len(parts))
    start = int("".join(reversed(parts)).ljust(32, "0"), 16)
    return Cidr(start, 4 * len(parts)) if family_of(start) == 6 else None
