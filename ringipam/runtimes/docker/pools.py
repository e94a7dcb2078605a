"""Pools, from which Docker's networks get their addresses. The id of a pool contains all its properties.

Docker keeps the id as long as it knows the network, so the daemon does not store pools.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, override

from msgspec import Meta, Struct
from msgspec.structs import replace

from ringipam.errors import OutOfRangeError, RequestError
from ringipam.model.address import (
    Cidr,
    Range,
    address_text,
    block_length,
    enclosing,
    family_of,
    parse_cidr,
    parse_subnet,
)
from ringipam.model.lease import gateway_id

Text = Annotated[str, Meta(max_length=256)]
"""Docker's pools, addresses and options are never longer."""
LOCAL, GLOBAL = "local", "global"
SPACES = (LOCAL, GLOBAL)
"""Docker's address spaces. A pool exists only once in each. Here both stand for the ranges that all hosts share."""
PREFIX_OPTIONS = {4: "ringipam.prefix-len", 6: "ringipam.prefix-len6"}
"""Options of `--ipam-opt` for the size of the block that a network without `--subnet` gets, by address family."""
POOL_OPTIONS = {4: "pool", 6: "pool6"}
"""Options that name a pool of the address plan, whose subnet the network gets."""
ANY = {"0.0.0.0": 4, "::": 6}
PARTS_BITS = 5
"""If Docker refuses a block, the next one comes from another of 2 ** PARTS_BITS parts of the range."""
POOL_ID = re.compile(
    r"(?P<space>local|global):(?P<subnet>[0-9a-f.:]+/[0-9]{1,3})(,(?P<part>[0-9a-f.:]+/[0-9]{1,3}))?"
    r"(#(?P<block>[0-9a-z-]{1,64}):(?P<lease>[0-9A-Z]{1,32}))?"
)


class PoolRequest(Struct, frozen=True, rename="pascal"):
    """The fields of Docker's request for the pool of a new network."""

    address_space: Text
    pool: Text
    """A CIDR, or empty for any subnet."""
    sub_pool: Text
    """The part of the pool for containers that name no address. Empty for the whole pool."""
    options: dict[str, str] | None
    v6: bool

    @property
    def family(self) -> int:
        return 6 if self.v6 else 4


@dataclass(frozen=True, slots=True)
class DockerPool:
    """A subnet of a Docker network. `str` gives its id."""

    space: str
    subnet: Cidr
    part: Cidr | None = None
    """Containers that name no address get one from this part (`--ip-range`)."""
    block: tuple[str, str] | None = None
    """Id and number of the lease of the whole subnet, if this daemon chose the subnet."""

    def __post_init__(self) -> None:
        if self.part is not None:
            if not self.subnet.range.covers(self.part.range):
                raise RequestError(f"--ip-range {self.part} does not lie inside {self.subnet}")
            if not self.issuable.size:
                raise RequestError(f"--ip-range {self.part} has no address that may be issued in {self.subnet}")

    @override
    def __str__(self) -> str:
        part = f",{self.part}" if self.part else ""
        return f"{self.space}:{self.subnet}{part}" + (f"#{self.block[0]}:{self.block[1]}" if self.block else "")

    @property
    def issuable(self) -> Range:
        whole = self.subnet.issuable
        if self.part is None:
            return whole
        return self.part.range.intersect(whole) or Range(whole.start, whole.start)

    @property
    def gateway_holder(self) -> str:
        """The id under which gateways are leased. It is the same on every host with a network in this subnet."""
        return gateway_id(self.subnet)


def parse_pool_id(text: str) -> DockerPool:
    """Parse the id of a pool. Raises RequestError."""
    match = POOL_ID.fullmatch(text)
    if match is None:
        raise RequestError(f"not a pool of ringipam: {text[:80]!r}")
    part = parse_cidr(match["part"]) if match["part"] else None
    block = (match["block"], match["lease"]) if match["block"] else None
    return DockerPool(match["space"], parse_subnet(match["subnet"]), part, block)


def check_request(request: PoolRequest) -> None:
    """Raise RequestError if the address space or an option is unknown."""
    if request.address_space not in SPACES:
        raise RequestError(f"the address space is {' or '.join(SPACES)}, not {request.address_space[:40]!r}")
    known = (*POOL_OPTIONS.values(), *PREFIX_OPTIONS.values())
    for option in request.options or ():
        if option not in known:
            raise RequestError(f"unknown option {option[:60]!r}; known are: {', '.join(known)}")


def planned(request: PoolRequest) -> str:
    """Return the name of the pool of the address plan that a network is for, or "". Raises RequestError."""
    name = (request.options or {}).get(POOL_OPTIONS[request.family], "")
    if name and request.pool:
        raise RequestError("name a subnet or a pool of the address plan, not both")
    return name


def named_pool(request: PoolRequest, ranges: Sequence[Cidr]) -> DockerPool:
    """Return the pool for `--subnet`. Raises RequestError if the subnet is not valid or not inside `ranges`."""
    subnet = parse_subnet(request.pool)
    if subnet.family != request.family:
        raise RequestError(f"{subnet} is not an IPv{request.family} subnet")
    if not any(whole.range.covers(subnet.range) for whole in ranges):
        raise OutOfRangeError(f"the subnet {subnet} does not lie inside {' or '.join(map(str, ranges))}")
    if (option := PREFIX_OPTIONS[subnet.family]) in (request.options or ()):
        raise RequestError(f"{option} applies only to networks without --subnet")
    return DockerPool(request.address_space, subnet, parse_cidr(request.sub_pool) if request.sub_pool else None)


def without_subnet(request: PoolRequest) -> PoolRequest:
    """Since version 29, Docker asks for any subnet of a size with `0.0.0.0/24`, or `::/64`."""
    start, _, prefix_len = request.pool.partition("/")
    if start not in ANY:
        return request
    return replace(request, pool="", options={**(request.options or {}), PREFIX_OPTIONS[ANY[start]]: prefix_len})


def may_be_subnet(shown: Cidr, subnet: Cidr) -> bool:
    """Whether a network that Docker shows may have this subnet. Before version 29, it shows `0.0.0.0/24` as written."""
    return shown == subnet or (ANY.get(address_text(shown.start)) == subnet.family and shown.size == subnet.size)


def subnet_with(shown: Cidr, address: int) -> Cidr | None:
    """Return the subnet that a network has if a container of it has this address, or None if none can have it."""
    if family_of(address) != shown.family:
        return None
    subnet = enclosing(address, shown.prefix_len)
    return subnet if may_be_subnet(shown, subnet) and address in subnet.issuable else None


def blocks_wanted(request: PoolRequest, ranges: Sequence[Cidr]) -> list[tuple[Cidr, int]]:
    """Return the ranges for the block of a network without `--subnet`, in order, each with the block's prefix length.

    Raises RequestError.
    """
    if request.sub_pool:
        raise RequestError("--ip-range needs --subnet")
    family = request.family
    found = [whole for whole in ranges if whole.family == family]
    if not found:
        raise RequestError(
            f"the cluster has no IPv{family} range; its ranges are {' and '.join(map(str, ranges)) or 'not known yet'}"
        )
    text = (request.options or {}).get(PREFIX_OPTIONS[family])
    if text is None:
        return [(whole, block_length(whole)) for whole in found]
    asked = int(text) if re.fullmatch(r"[0-9]{1,3}", text) else -1
    fitting = [(whole, asked) for whole in found if whole.prefix_len <= asked <= whole.bits - 2]
    if not fitting:
        sizes = " or ".join(f"{whole.prefix_len} to {whole.bits - 2} in {whole}" for whole in found)
        raise RequestError(f"{PREFIX_OPTIONS[family]} is {sizes}, not {text[:20]!r}")
    return fitting


def part_of(whole: Cidr, prefix_len: int, number: int) -> Cidr:
    """Return the part of a range in which to look for a block after Docker refused `number` others.

    At first that is the whole range, then another part each time. The network of this host that overlaps the refused
    blocks may be as large as thousands of blocks.
    """
    bits = min(PARTS_BITS, prefix_len - whole.prefix_len)
    if number == 0 or bits == 0:
        return whole
    size = whole.size >> bits
    return Cidr(whole.start + (number % (1 << bits)) * size, whole.prefix_len + bits)
