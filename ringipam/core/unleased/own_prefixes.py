"""Decides which of this host's paths are foreign to the ranges, and remembers those that have vanished.

A path that leads to the ring's own containers is not foreign: a route through a member, or a bridge whose subnet was
leased here. A network that is larger than a range is not foreign either. It may be a café's, and tells nothing about
the range.

A VPN or a laptop's cable comes back. So a prefix that has vanished stays in the host's list for a week, with the date.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property

from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.core.unleased.address_reports import OWN
from ringipam.core.unleased.prefixes import Foreign, is_part
from ringipam.errors import RequestError
from ringipam.model.address import Cidr, parse_address
from ringipam.model.hostport import parse_endpoint
from ringipam.model.prefixes import OtherPath

LINGER_S = 600
"""For so long a vanished prefix is told as present. Each change of the list is a disk write on every host."""
REMEMBERED_S = 7 * 86_400
NOT_IN_WORDS = re.compile(r"[^\w.@:-]", re.ASCII)


class Classifier:
    """Judges paths by the present state. Make a new classifier for each look."""

    def __init__(self, state: State, ranges: Collection[Cidr], named: Collection[Cidr]) -> None:
        """`named` are the subnets that runtimes have named on any host."""
        self._state = state
        self._ranges = ranges
        self._named = named
        self._host = name_of(state.me)

    def reports(self, paths: Sequence[OtherPath]) -> Iterator[Foreign]:
        within = [path for path in paths if any(whole.range.covers(path.prefix.range) for whole in self._ranges)]
        within = [path for path in within if not self._is_in_block(path.prefix)]
        cards = {path.prefix for path in within if path.reason == "card"}
        for path in within:
            report = Foreign(path.prefix, path.reason, self._host, NOT_IN_WORDS.sub("?", path.device))
            if path.gateway is not None:
                if self._leads_to_router(path.gateway):
                    yield report
            elif not path.is_inner:
                if not (path.is_shim and self._is_part_of_lan(path.prefix, cards)):
                    yield report
            elif self.is_unplanned(path.prefix):
                is_ours = path.prefix in self._named or self.has_leases(path.prefix)
                yield Foreign(path.prefix, "subnet", self._host) if is_ours else report

    def is_unplanned(self, subnet: Cidr) -> bool:
        """Whether a subnet is a part of a range that is neither a pool, nor in a block, nor this host's default."""
        state = self._state
        if not is_part(subnet, self._ranges) or subnet == state.settings.subnet:
            return False
        return not self._is_in_block(subnet) and all(pool.subnet != subnet for pool in state.pools.at(subnet.start))

    def _is_in_block(self, prefix: Cidr) -> bool:
        block = self._state.leases.block_over(prefix.start)
        return block is not None and block.block.range.covers(prefix.range)

    def has_leases(self, subnet: Cidr) -> bool:
        return any(lease.block == subnet for lease in self._state.holders.leases_within(*subnet.range))

    def _leads_to_router(self, gateway: int) -> bool:
        """Without direct routes, the routers carry the packets of containers, too."""
        return self._state.settings.routes == "direct" and gateway not in self._members

    def _is_part_of_lan(self, prefix: Cidr, cards: Iterable[Cidr]) -> bool:
        """A host reaches its own macvlan containers by a route to their part of the LAN."""
        announced = (pool.subnet for pool in self._state.pools.at(prefix.start) if pool.announce)
        return is_part(prefix, (*cards, *announced))

    def has_other_member(self, prefix: Cidr) -> bool:
        """Whether another member has an address in a prefix."""
        own = self._state.unleased.own | self._state.unleased.leased_own
        return any(address in prefix.range for address in self._members - own)

    @cached_property
    def _members(self) -> set[int]:
        """The known addresses of the members."""
        found: set[int] = set()
        for member in self._state.members.present():
            found.update(member.next_hops)
            needs = self._state.unleased.reports.needs.get(member.peer, {})
            found.update(address for address, use in needs.items() if use == OWN)
            with suppress(RequestError):  # it is known by name
                found.add(parse_address(parse_endpoint(member.address)[0]))
        return found


class Memory:
    """The prefixes that this host has told, and does not see any more."""

    def __init__(self) -> None:
        self._missed_s: dict[Cidr, int] = {}
        """Since when a prefix that is told as present has been missing."""

    def remembered(self, vanished: Iterable[Foreign], now_s: int) -> list[Foreign]:
        """Return the vanished reports that are still told, with their dates."""
        before = self._missed_s
        self._missed_s = {}
        found = []
        for report in vanished:
            since_s = report.gone_s or before.get(report.prefix, now_s)
            self._missed_s[report.prefix] = since_s
            if now_s < since_s + LINGER_S:
                found.append(report)
            elif now_s < since_s + REMEMBERED_S:
                found.append(report._replace(gone_s=since_s))
        return found
