"""IP addresses as integers, ranges of them, and CIDR blocks.

Every address is an integer of 128 bits, IPv4 as the IPv4-mapped `::ffff:0:0/96`, so that the same code handles both
families. Addresses are converted to text only for users and other programs, IPv4 always in dotted form. Ranges are
half-open, `[start, end)`.
"""

import ipaddress
from dataclasses import dataclass
from typing import NamedTuple, override

from ringipam.errors import RequestError
from ringipam.model.text import typed

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Address = ipaddress.IPv4Address | ipaddress.IPv6Address

SUBNET_SIZE_MIN = 4
"""The size of a /30 or a /126. Smaller subnets have fewer than two addresses to issue."""


IPV4 = 0xFFFF << 32
"""The integer for 0.0.0.0."""
IPV4_END = IPV4 + (1 << 32)
UNUSABLE_RANGES = {
    "0.0.0.0/8": "stands for no host",
    "127.0.0.0/8": "is loopback",
    "224.0.0.0/4": "is multicast",
    "ff00::/8": "is multicast",
}
"""Ranges that no container can use, and why."""


class Range(NamedTuple):
    """The addresses from `start` to `end - 1`."""

    start: int
    end: int

    @property
    def size(self) -> int:
        return self.end - self.start

    @override
    def __contains__(self, address: object) -> bool:
        return isinstance(address, int) and self.start <= address < self.end

    def intersect(self, other: Range) -> Range | None:
        """Return the common part, or None."""
        start, end = max(self.start, other.start), min(self.end, other.end)
        return Range(start, end) if start < end else None

    def covers(self, other: Range) -> bool:
        return self.start <= other.start and other.end <= self.end


ALL_ADDRESSES = Range(0, 1 << 128)
"""All addresses."""


@dataclass(frozen=True, slots=True)
class Cidr:
    """A block of addresses of one family, `10.32.0.0/12` or `fd00:10::/64`."""

    start: int
    prefix_len: int
    """As it is written: up to 32 for IPv4."""

    @property
    def family(self) -> int:
        """4 or 6."""
        return family_of(self.start)

    @property
    def bits(self) -> int:
        return 32 if IPV4 <= self.start < IPV4_END else 128

    @property
    def size(self) -> int:
        return 1 << ((32 if IPV4 <= self.start < IPV4_END else 128) - self.prefix_len)

    @property
    def range(self) -> Range:
        return Range(self.start, self.start + self.size)

    @property
    def issuable(self) -> Range:
        """The addresses of this subnet that can be allocated: never its network or broadcast address.

        IPv6 has no broadcast address. Its first address is the subnet-router anycast address (RFC 4291, 2.6.1).
        """
        return Range(self.start + 1, self.start + self.size - (1 if self.family == 4 else 0))

    @override
    def __str__(self) -> str:
        return f"{to_address(self.start)}/{self.prefix_len}"


def family_of(address: int) -> int:
    """Return 4 or 6."""
    return 4 if IPV4 <= address < IPV4_END else 6


def to_address(address: int) -> Address:
    """Return the standard library's object for an address."""
    if IPV4 <= address < IPV4_END:
        return ipaddress.IPv4Address(address - IPV4)
    return ipaddress.IPv6Address(address)


def address_text(address: int) -> str:
    """Return an address as text, IPv4 in dotted form."""
    if IPV4 <= address < IPV4_END:
        return "{}.{}.{}.{}".format(*(address - IPV4).to_bytes(4))
    return str(ipaddress.IPv6Address(address))


def number_of(address: Address) -> int:
    """Return the integer for an object of the standard library."""
    return int(address) + (IPV4 if address.version == 4 else 0)


def parse_address(text: str) -> int:
    """Parse an address; raises RequestError."""
    try:
        parsed = ipaddress.ip_address(text)
    except ValueError:
        raise RequestError(f"not an IP address: {text!r}") from None
    if isinstance(parsed, ipaddress.IPv6Address) and parsed.scope_id is not None:
        raise RequestError(f"an address with a scope cannot be managed: {text!r}")
    return number_of(parsed)


def parse_listed(text: str) -> int:
    """Parse an address that somebody has typed or pasted, also as the `ADDRESS/LEN` of `list`; raises RequestError."""
    return parse_interface(text)[0] if "/" in text else parse_address(typed(text))


def parse_cidr(text: str) -> Cidr:
    """Parse `ADDRESS/LEN`, in which all bits after the prefix must be zero; raises RequestError."""
    address, prefix_len = parse_interface(text)
    cidr = enclosing(address, prefix_len)
    if cidr.start != address:
        raise RequestError(f"bits after the network prefix are not all zero: {text!r} (did you mean {cidr}?)")
    return cidr


def parse_span(first: str, last: str | None) -> Range:
    """Parse the range from `first` to `last`, of one family. If `last` is None, `first` is a CIDR or one address.

    Raises RequestError.
    """
    if last is None and "/" in first:
        return parse_cidr(first).range
    start = parse_listed(first)
    end = parse_listed(first if last is None else last)
    if family_of(start) != family_of(end) or end < start:
        raise RequestError(f"not a range of addresses: {first} to {last}")
    return Range(start, end + 1)


def parse_subnet(text: str) -> Cidr:
    """Parse a CIDR that is large enough to issue addresses; raises RequestError."""
    cidr = parse_cidr(text)
    if cidr.size < SUBNET_SIZE_MIN:
        raise RequestError(f"subnet smaller than the minimum of {SUBNET_SIZE_MIN} addresses: {text!r}")
    return cidr


def parse_range(text: str) -> Cidr:
    """Parse a CIDR that a cluster can manage; raises RequestError.

    A network may be written with its first host: 10.1.0.1/16 is 10.1.0.0/16. Other host bits are probably a slip.
    """
    found = parse_subnet(str(enclosing(*parse_interface(text))) if names_first_host(text) else text)
    if found.family == 6 and found.range.intersect(Range(IPV4, IPV4_END)):
        raise RequestError(f"{found} contains ::ffff:0:0/96, which is reserved for IPv4 addresses")
    for unusable, why in UNUSABLE_RANGES.items():
        if found.range.intersect(parse_cidr(unusable).range):
            raise RequestError(f"{found} has addresses that no container can have: {unusable} {why}")
    return found


def names_first_host(text: str) -> bool:
    address, prefix_len = parse_interface(text)
    return address == enclosing(address, prefix_len).start + 1


def parse_interface(text: str) -> tuple[int, int]:
    """Parse `ADDRESS/LEN` into `(address, prefix_len)`; raises RequestError."""
    host, slash, length = typed(text).partition("/")
    address = parse_address(host)
    is_length_decimal = (
        slash and length.isascii() and length.isdecimal() and len(length) <= 3
    )  # int() rejects long texts
    bits = 32 if family_of(address) == 4 else 128
    if not is_length_decimal or int(length) > bits or (":" in host and bits == 32):
        why = f" (LEN is at most {bits})" if is_length_decimal and int(length) > bits else ""
        raise RequestError(f"not of the form ADDRESS/LEN: {text!r}{why}")
    return address, int(length)


def enclosing(address: int, prefix_len: int) -> Cidr:
    """Return the CIDR of length `prefix_len` that contains `address`."""
    size = 1 << ((32 if family_of(address) == 4 else 128) - prefix_len)
    return Cidr(address - address % size, prefix_len)


TICKETS = parse_cidr("fd72:6970::/32")
"""Routes to single addresses in here are the tickets of addresses that are unique by routes (docs/edge.md)."""


def parse_prefix(text: str) -> Cidr:
    """Parse a CIDR, or a single address. Raises RequestError."""
    (prefix,) = prefixes_of(parse_span(text, None))
    return prefix


def prefixes_of(span: Range) -> list[Cidr]:
    """Return the fewest CIDRs that cover exactly a range of one family."""
    found = []
    start, end = span
    while start < end:
        alignment = (start & -start) or end  # the lowest bit that is set; 0 is aligned to any size
        largest_that_fits = 1 << ((end - start).bit_length() - 1)
        size = min(alignment, largest_that_fits)
        found.append(Cidr(start, (32 if family_of(start) == 4 else 128) - size.bit_length() + 1))
        start += size
    return found


def block_length(whole: Cidr) -> int:
    """Return the usual prefix length of a container network in a range: 24 or 64, or more if the range is small."""
    usual, bits = (24, 4) if whole.family == 4 else (64, 8)  # a small range has 2 ** bits blocks
    return min(max(usual, whole.prefix_len + bits), whole.bits - 2)
