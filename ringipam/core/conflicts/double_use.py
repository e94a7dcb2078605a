"""Shows the operator the addresses that may have two users, above all where one of the users has no lease."""

from collections.abc import Iterator
from typing import override

from ringipam.api.views import ConflictReport
from ringipam.core.part import Part
from ringipam.core.unleased.address_reports import OWN
from ringipam.core.unleased.addresses import Need
from ringipam.model.address import Range
from ringipam.model.counts import count_text
from ringipam.model.lease import holder_text, is_own_gateway, lasting_class


class DoubleUse(Part):
    @override
    def warnings(self) -> Iterator[str]:
        for address, group in self.planned.group_at.items():
            if self.ranges.of(address) is None:
                span = address, address + 1
                for lease in (*self.holders.leases_within(*span), *self.holders.reserved(*span)):
                    yield (
                        f"{lease.address} of {holder_text(lease)} is also an address of the group {group}: give one of"
                        " them another address"
                    )
        if ranges := len(self.possession.conflicts):
            yield f"{count_text(ranges, 'range is', 'ranges are')} in doubt: see `ringipam conflicts`"
        if own := sum(1 for _ in self._own_addresses()):
            yield (
                f"{count_text(own, 'leased address is', 'leased addresses are')} also a host's own: see"
                " `ringipam conflicts`"
            )
        if routers := sum(1 for _ in self.gateways.at_pool_gateways()):
            yield (
                f"{count_text(routers, 'leased address is', 'leased addresses are')} also the gateway of a pool: see"
                " `ringipam conflicts`"
            )

    def reports(self) -> Iterator[ConflictReport]:
        """The entries at the end of `conflicts`."""
        yield from self._own_addresses()
        for pool, held in self.gateways.at_pool_gateways():
            router = f"the gateway of the pool {pool}"
            advice = f"{held.id} has {router}: give it another address"
            if lasting_class(held.id):
                advice += ". If it is the router, repeat its claim"
            if is_own_gateway(held):
                advice += (
                    ". If this host is the router, name the gateway in its CNI configuration and release this lease,"
                    " or create its Docker network again (docs/operations/warnings.md)"
                )
            yield ConflictReport.of(Range(*held.span), [held], held.since, advice, used_by=router)
        for address in self.unleased.taken:
            if self.holders.stranger(address) and not self._is_recorded(address):
                yield self._stranger(address)

    def _is_recorded(self, address: int) -> bool:
        """Whether the device that has answered here is in a block, or has a lasting lease from another host."""
        if self.leases.block_over(address) is not None:
            return True
        lease = self.register.at(address)
        mac = self.unleased.taken[address].answer.partition(" ")[0]
        return lease is not None and mac in (lease.mac, lease.foreign.partition(" ")[0])

    def _own_addresses(self) -> Iterator[ConflictReport]:
        """Report this host's own addresses that are leased, and its leases whose address some host uses itself."""
        name = self.settings.name
        here = {held.at: (held, "itself") for held in self.holders.other_machines()}
        here |= {held.at: (held, "as a gateway") for held in self.gateways.beside_gateways()}
        for held, how in here.values():
            advice = f"{name} has the address of {held.id} {how}: give one of them another address"
            yield ConflictReport.of(Range(*held.span), [held], held.since, advice, used_by=str(Need(name, OWN)))
        for address, need in self.unleased.needed.items():
            lease = self.holders.beside_host(address) if need.use == OWN else None
            if lease is not None and not self.unleased.has_got_back(address):
                advice = f"{need.host} has the address of {holder_text(lease)} itself: give one of them another address"
                yield ConflictReport.of(Range(address, address + 1), [lease], lease.since, advice, used_by=str(need))

    def _stranger(self, address: int) -> ConflictReport:
        since = self.effects.date(self.unleased.taken[address].since_ms)
        advice = (
            "something uses these addresses without a lease, so they are issued to nobody. If nothing uses an address"
            " after all, run `ringipam conflicts resolve ADDRESS`"
        )
        return ConflictReport.of(Range(address, address + 1), [], since, advice, used_by=self.holders.stranger(address))
