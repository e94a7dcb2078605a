"""Says whether the groups, gateways and pools of an address plan may use their addresses (safety.md S33, S37)."""

from collections.abc import Iterable

from ringipam.core.holders.holders import is_no_router
from ringipam.core.part import Part
from ringipam.errors import InUseError, OutOfRangeError
from ringipam.model.address import address_text, enclosing
from ringipam.model.closed import RETIRED
from ringipam.model.lease import GROUP, Lease, holder_text, lasting_class
from ringipam.model.plan import Plan, Pool


class PlanChecks(Part):
    def check_new_virtual(self, plan: Plan) -> None:
        """Refuse new virtual addresses that somebody else is known to use."""
        for name, group in plan.group.items():
            for address, length, _ in (place for place in group.placed if place[0] not in self.planned.group_at):
                network = enclosing(address, length)
                is_end = network.family == 4 and network.size > 2 and address not in network.issuable
                if user := f"the network {network} itself" if is_end else self.holders.stranger(address):
                    raise InUseError(f"group {name}: {address_text(address)} is used by {user}")

    def check_not_retired(self, plan: Plan) -> None:
        for cidr, state in self.pools.closed.items():
            if state != RETIRED:
                continue
            for entry in plan.entries_within(cidr):
                raise OutOfRangeError(f"{entry} lies in the retired range {cidr}: see `ringipam range restore --help`")

    def check_not_routed(self, routed: Iterable[int]) -> None:
        """Refuse new virtual addresses that a container has by its routes, also if its host does not answer."""
        if new := [at for at in routed if at not in self.planned.group_at and self.ranges.of(at) is None]:
            raise InUseError(
                f"{address_text(min(new))} cannot be an address of a group: a route leads to it. "
                "If no container has it, withdraw that route first"
            )


def why_not_plan(address: int, leases: Iterable[Lease], use: str, *, is_virtual: bool) -> InUseError | None:
    """Return why an address with these leases cannot get a `use`. A claimed device can be a pool's router."""
    for lease in leases:
        if lease.class_ == GROUP:
            continue
        if is_virtual or is_no_router(lease) or lasting_class(lease.id):
            text = f"{address_text(address)} cannot be {use}: {holder_text(lease)} on {lease.host} has it"
            return InUseError(text, holder={"id": lease.id, "host": lease.host})
    return None


def check_in_no_block(name: str, pool: Pool, leases: Iterable[Lease]) -> None:
    """Refuse a pool inside a block to a runtime that will name only the subnet: it would name the block (S33)."""
    for lease in leases:
        if lease.span.covers(pool.subnet.range):
            raise InUseError(f"the pool {name} lies in the block {lease.block} of {lease.id}")
