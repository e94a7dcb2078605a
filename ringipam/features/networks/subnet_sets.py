"""The named sets in which the filter looks up the subnets of networks. It does no I/O.

There is a set for each prefix length, and a rule masks the address before it looks: 10.32.16.7 & 255.255.240.0 is the
element 10.32.16.0 of `subnets4_20`. The kernel hashes such sets. So neither a packet nor a new network costs more
beside thousands of other networks.
"""

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address, IPv6Address
from typing import NamedTuple

from ringipam.kernel.filter.changes import Element
from ringipam.kernel.filter.text import block, members
from ringipam.model.address import Cidr, Range, to_address
from ringipam.model.networks import Networks

Key = tuple[Cidr, ...]
"""A subnet, or a source and a destination between which packets pass."""


class ShutOut(NamedTuple):
    """The key for a host that is kept out of a subnet."""

    host: Cidr
    subnet: Cidr

    @classmethod
    def of(cls, host: int, subnet: Range) -> ShutOut:
        bits = to_address(host).max_prefixlen
        host_bits = subnet.size.bit_length() - 1
        return cls(Cidr(host, bits), Cidr(subnet.start, bits - host_bits))


class SubnetSet(NamedTuple):
    family: int
    lengths: tuple[int, ...]
    """The prefix lengths of its keys."""
    shuts_out: bool = False

    @classmethod
    def of(cls, key: Key) -> SubnetSet:
        return cls(key[0].family, tuple(subnet.prefix_len for subnet in key), isinstance(key, ShutOut))

    @property
    def name(self) -> str:
        kind = "subnets" if len(self.lengths) == 1 else "pairs"
        if self.shuts_out:
            kind = "shut_out"
        return "_".join((f"{kind}{self.family}", *map(str, self.lengths)))

    def test(self, *fields: str) -> str:
        """Return the test whether these fields of a packet, such as `daddr`, are in the set."""
        tests = (_masked(self.family, field, length) for field, length in zip(fields, self.lengths, strict=True))
        return f"{' . '.join(tests)} @{self.name}"

    def declaration(self, keys: Iterable[Key]) -> str:
        kind = " . ".join(f"ipv{self.family}_addr" for _ in self.lengths)
        elements = (" . ".join(map(first_address, key)) for key in keys)
        return block(f"set {self.name}", [f"type {kind}", f"elements = {members(elements)}"])


def _masked(family: int, field: str, length: int) -> str:
    if family == 4:
        return f"ip {field} & {IPv4Address((1 << 32) - (1 << 32 - length))}"
    return f"ip6 {field} & {IPv6Address((1 << 128) - (1 << 128 - length))}"


def masked(field: str, subnets: Iterable[Cidr]) -> Iterator[tuple[str, list[Cidr]]]:
    """Yield the subnets of each prefix length, behind the masked field that gives their `first_address`."""
    alike: dict[str, list[Cidr]] = {}
    for subnet in subnets:
        alike.setdefault(_masked(subnet.family, field, subnet.prefix_len), []).append(subnet)
    yield from alike.items()


def first_address(subnet: Cidr) -> str:
    return str(to_address(subnet.start))


def keys_of(networks: Networks) -> Iterator[Key]:
    for source, target in networks.pairs():
        yield source, target
        if source == target:
            yield (source,)


def sets_of(networks: Networks, shut_out: Iterable[ShutOut] = ()) -> dict[SubnetSet, list[Key]]:
    found: dict[SubnetSet, list[Key]] = {}
    for key in (*keys_of(networks), *shut_out):
        found.setdefault(SubnetSet.of(key), []).append(key)
    return dict(sorted(found.items()))


def element(key: Key) -> Element:
    return Element(SubnetSet.of(key).name, tuple(to_address(subnet.start).packed for subnet in key))
