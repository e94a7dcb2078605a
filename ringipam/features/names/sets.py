"""The sets of names, as the shared documents `names/SET` have them."""

from collections.abc import Mapping
from functools import cached_property
from typing import Literal

from msgspec import DecodeError, Struct, json
from msgspec.structs import replace

from ringipam.errors import RequestError
from ringipam.features.names.pattern import Pattern, parse_pattern
from ringipam.model.address import Cidr, Range, parse_subnet
from ringipam.model.lease import BLOCK, Lease
from ringipam.model.plan import Pool

SETS_MAX = 64

SetState = Literal["proposed", "active", "closed"]


class _Document(Struct, frozen=True):
    pattern: str
    cidr: str
    state: SetState
    was_active: bool


class NameSet(Struct, frozen=True, dict=True):
    name: str
    pattern: Pattern
    cidr: Cidr
    """A copy of the pool's, so that a change of the pool renames nothing."""
    state: SetState
    was_active: bool = False
    """Only then its addresses have names. They keep them in any state, until the set is deleted."""

    @cached_property
    def span(self) -> Range:
        """The addresses that have a name."""
        return Range(self.cidr.start, self.cidr.start + min(self.cidr.size, self.pattern.size))

    @cached_property
    def issuable(self) -> Range:
        """The same without the network and broadcast addresses. It is empty for a pattern of one name."""
        return Range(self.cidr.issuable.start, min(self.cidr.issuable.end, self.span.end))

    def span_of(self, name: str) -> Range | None:
        """The address of a name, or None if the set lacks the name. For "", all addresses that have a name."""
        if not name:
            return self.span
        if (offset := self.pattern.offset(name)) is None:
            return None
        return self.span.intersect(Range(self.cidr.start + offset, self.cidr.start + offset + 1))

    def name_at(self, address: int) -> str:
        return self.pattern.name(address - self.cidr.start) if self.was_active and address in self.span else ""

    def name_of(self, lease: Lease) -> str:
        """A block has no name. The leases inside it have theirs."""
        return "" if lease.class_ == BLOCK else self.name_at(lease.at)

    def binds_like(self, other: NameSet) -> bool:
        """Whether both give the same names to the same addresses."""
        return (self.pattern, self.cidr) == (other.pattern, other.cidr)

    def pool_in(self, pools: Mapping[str, Pool]) -> str:
        """Return the pool that has its first addresses now, or "". The pool may have been renamed or resized."""
        overlapping = (
            (pool.subnet.start, name) for name, pool in pools.items() if pool.subnet.range.intersect(self.issuable)
        )
        return min(overlapping, default=(0, ""))[1]

    def document(self) -> str:
        return json.encode(_Document(self.pattern.text, str(self.cidr), self.state, self.was_active)).decode()


def read_set(name: str, contents: list[str]) -> NameSet | None:
    """Return the set that the concurrent versions of a document describe. The first version is in effect.

    One host can close a proposal while another activates it. Names may then be held, whichever version wins.
    """
    in_effect, *rivals = (_read(name, content) for content in contents)
    if in_effect is not None and any(
        rival is not None and rival.was_active and rival.binds_like(in_effect) for rival in rivals
    ):
        return replace(in_effect, was_active=True)
    return in_effect


def _read(name: str, content: str) -> NameSet | None:
    try:
        document = json.decode(content, type=_Document)
        return NameSet(
            name, parse_pattern(document.pattern), parse_subnet(document.cidr), document.state, document.was_active
        )
    except DecodeError, RequestError:  # it is deleted, or no correct host has written it
        return None
