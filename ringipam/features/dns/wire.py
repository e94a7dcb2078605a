"""Reads queries and writes answers in the format of RFC 1035. A library's objects would cost ten times as much."""

import struct
from contextlib import suppress
from typing import NamedTuple

from ringipam.model.address import IPV4, family_of

TTL_S = 1

HEADER_BYTES = 12
NAME_BYTES_MAX = 255
LABEL_BYTES_MAX = 63
QUERY_BYTES_MAX = 1_024

# The largest answers. With EDNS, that is what passes every IPv6 path in one packet.
PLAIN_BYTES = 512
EDNS_BYTES = 1_232
TCP_BYTES = 65_535

# The kinds of records.
A = 1
NS = 2
SOA = 6
PTR = 12
AAAA = 28
OPT = 41
ANY = 255

IN = 1

# The codes of answers.
NOERROR = 0
FORMERR = 1
SERVFAIL = 2
NXDOMAIN = 3
NOTIMP = 4
REFUSED = 5
BADVERS = 16

# The bits of the flags.
QR = 0x8000
OPCODE = 0x7800
AA = 0x0400
TC = 0x0200
RD = 0x0100
RA = 0x0080
CODE = 0x000F

HEADER = struct.Struct("!5H")
"""After the id: the flags, and how many entries each section has."""
QUESTION = struct.Struct("!HH")
RECORD = struct.Struct("!HHHIH")
"""With a pointer as its name."""
FIELDS = struct.Struct("!HHIH")
"""What follows the name of a record: its kind, class and lifetime, and the size of its data."""
EDNS = struct.Struct("!BHHBBHH")
"""The root, OPT, the size of answers, the upper bits of the code, the version, flags, and the size of options."""
POINTER = 0xC000
ROOT_SERVERS = HEADER.pack(RD, 1, 0, 0, 0) + b"\0" + QUESTION.pack(NS, IN)
"""A query without its id, which every server answers or refuses."""


class Question(NamedTuple):
    name: str
    """In lower case, and without a final dot."""
    kind: int
    class_: int
    flags: int
    section: bytes
    """As it was asked."""
    edns_bytes: int
    """The largest answer over UDP, or 0 without EDNS."""
    edns_version: int


class Reply:
    """An answer without its id. Each use begins with another record, so that replicas share the load."""

    __slots__ = ("_first", "_fit", "_head", "_records", "_tail")

    def __init__(
        self, question: Question, code: int, records: list[bytes], authority: bytes = b"", *, over_tcp: bool = False
    ) -> None:
        self._tail = authority
        if question.edns_bytes:
            self._tail += EDNS.pack(0, OPT, EDNS_BYTES, code >> 4, 0, 0, 0)
        self._records = records
        self._first = 0
        self._fit = len(records)
        if records:  # a truncated answer keeps those that fit, as some clients know no TCP
            size = TCP_BYTES if over_tcp else (question.edns_bytes or PLAIN_BYTES)
            room = size - HEADER_BYTES - len(question.section) - len(self._tail)
            self._fit = min(len(records), room // max(map(len, records)))
        flags = QR | RA | (question.flags & RD) | (code & CODE)
        if code in (NOERROR, NXDOMAIN):
            flags |= AA
        if self._fit < len(records):
            flags |= TC
        self._head = HEADER.pack(flags, 1, self._fit, bool(authority), bool(question.edns_bytes)) + question.section

    def to(self, query: bytes) -> bytes:
        records = self._records
        if len(records) > 1:
            self._first = first = (self._first + 1) % len(records)
            records = records[first:] + records[:first]
        return b"".join((query[:2], self._head, *records[: self._fit], self._tail))


def is_query(packet: bytes) -> bool:
    return HEADER_BYTES <= len(packet) <= QUERY_BYTES_MAX and not packet[2] & QR >> 8


def read_question(query: bytes) -> Question | None:
    """Return None unless the query has exactly one question that can be read."""
    flags, questions, answers, authorities, additions = HEADER.unpack_from(query, 2)
    text = query.lower().decode("latin-1")
    labels = []
    at = HEADER_BYTES
    try:
        while size := query[at]:
            if size > LABEL_BYTES_MAX:  # a pointer, but there is no earlier name
                return None
            start = at + 1
            at = start + size
            labels.append(text[start:at].replace(".", "\\046"))
        kind, class_ = QUESTION.unpack_from(query, at + 1)
        end = at + 1 + QUESTION.size
        edns_bytes = 0
        version = 0
        if additions and not (answers or authorities):
            owner, its_kind, payload, _, its_version, _, _ = EDNS.unpack_from(query, end)
            if not owner and its_kind == OPT:
                edns_bytes = min(max(payload, PLAIN_BYTES), EDNS_BYTES)
                version = its_version
    except IndexError, struct.error:
        return None
    if questions != 1 or at - HEADER_BYTES >= NAME_BYTES_MAX:
        return None
    return Question(".".join(labels), kind, class_, flags, query[HEADER_BYTES:end], edns_bytes, version)


def has_loopback(answer: bytes) -> bool:
    """Whether an answer has an address that means the asker itself, such as 127.0.1.1."""
    with suppress(IndexError, struct.error):
        _, questions, answers, _, _ = HEADER.unpack_from(answer, 2)
        at = HEADER_BYTES
        for _ in range(questions):
            at = _behind_name(answer, at) + QUESTION.size
        for _ in range(answers):
            at = _behind_name(answer, at)
            kind, _, _, size = FIELDS.unpack_from(answer, at)
            at += FIELDS.size + size
            if (kind == A and answer[at - size] == 127) or (
                kind == AAAA and int.from_bytes(answer[at - size : at]) == 1
            ):
                return True
    return False


def with_brief_denial(answer: bytes) -> bytes:
    """Let another server's "no such name" or "no such record" live no longer than our own answers.

    The records of the authority section have that lifetime (RFC 2308). Signatures allow a shorter one.
    """
    changed = bytearray(answer)
    with suppress(IndexError, struct.error):
        flags, questions, answers, authorities, _ = HEADER.unpack_from(answer, 2)
        if answers and flags & CODE != NXDOMAIN:
            return answer
        at = HEADER_BYTES
        for _ in range(questions):
            at = _behind_name(answer, at) + QUESTION.size
        for _ in range(answers + authorities):
            at = _behind_name(answer, at)
            kind, class_, lifetime_s, size = FIELDS.unpack_from(answer, at)
            FIELDS.pack_into(changed, at, kind, class_, min(lifetime_s, TTL_S), size)
            at += FIELDS.size + size
    return bytes(changed)


def _behind_name(packet: bytes, at: int) -> int:
    while 0 < packet[at] <= LABEL_BYTES_MAX:
        at += packet[at] + 1
    return at + (2 if packet[at] else 1)


def failure(query: bytes, code: int) -> bytes:
    """Return an error for any query."""
    flags = int.from_bytes(query[2:4])
    if not flags & OPCODE and (question := read_question(query)):
        return Reply(question, code, []).to(query)
    return query[:2] + HEADER.pack(QR | RA | (flags & (OPCODE | RD)) | code, 0, 0, 0, 0)


def packed_name(name: str) -> bytes:
    return b"".join(bytes([len(label)]) + label for label in name.encode().split(b".")) + b"\0"


def record(kind: int, data: bytes, skipped: int = 0) -> bytes:
    """Return a record for the name of the question, without its first `skipped` bytes."""
    return RECORD.pack(POINTER | HEADER_BYTES + skipped, kind, IN, TTL_S, len(data)) + data


def address_records(addresses: list[int], kind: int) -> list[bytes]:
    """Return the records of those addresses that a question of this kind asks for."""
    records = []
    for address in addresses:
        if family_of(address) == 4:
            if kind in (A, ANY):
                records.append(record(A, (address - IPV4).to_bytes(4)))
        elif kind in (AAAA, ANY):
            records.append(record(AAAA, address.to_bytes(16)))
    return records


def start_of_authority(domain: bytes) -> bytes:
    """Return the data of a SOA record. It names no mailbox, so that it fits beside the longest question."""
    return domain + b"\0" + struct.pack("!5I", 1, 3_600, 600, 86_400, TTL_S)
