"""Says whether a spare address may stay on its interface, and when it may be free again.

A spare address is leased and put on an interface ahead of time. It is `standby` until a service uses it, and then
`active`. Its lease must not end while the address is on the interface. A replica or an old disk can name a spare
address that has another holder by now. So a doubtful address is given up, unless a service uses it (S27).
"""

from collections.abc import Collection, Iterable

from ringipam.core.holders.admission import Admission
from ringipam.core.part import Part
from ringipam.core.state import State
from ringipam.core.wire.members import Standing
from ringipam.errors import RequestError
from ringipam.model.address import Range, address_text
from ringipam.model.lease import ACTIVE, BLOCK, STANDBY, STATIC, Lease, as_claimed, spare_pool


class SpareUse(Part):
    def __init__(self, state: State) -> None:
        super().__init__(state)
        self._admission = Admission(state)

    def may_get_back(self, spares: Iterable[int]) -> bool:
        """Whether a recovery may still bring back the lease of one of these configured spare addresses.

        The addresses stay on their interfaces until then. If the lease is a claim, nobody would configure its address
        again.
        """
        leases = map(self.leases.covering, spares)
        return self.holders.is_recovering() and not all(
            lease and (lease.state or lease.class_ == STATIC) for lease in leases
        )

    def is_up(self, lease: Lease, configured: Collection[int]) -> bool:
        """Whether a lease is on its interface. A part of a restored block may be there by a later lease (S27)."""
        pool = self.pools.all.get(spare_pool(lease.id))
        issuable = lease.span.intersect(pool.subnet.issuable) if pool is not None else None
        usable = issuable or lease.span
        if self.possession.possesses_ignoring_hold(*lease.span):
            return lease.at in configured or usable.start in configured  # no interface has the address of its network
        return all(at in configured for at in range(*usable))

    def may_resume(self, lease: Lease, *, was_up: bool) -> bool:
        """Whether the missing addresses of a lease may be configured."""
        return self.holders.may_resume(lease, was_up=was_up) and (was_up or not self.awaits_removal(lease))

    def awaits_removal(self, lease: Lease) -> bool:
        """A socket on one address of a restored block does not show that the others have no later holders (S27)."""
        return lease.class_ == BLOCK and not lease.marked and self.holders.owned_by_former_peer(lease.at)

    def check_may_mark(self, lease: Lease, address: int, *, was_up: bool, is_marked: bool) -> None:
        """Raise an error if a service would begin to use an address that another host or a device may have."""
        is_new = lease.state != ACTIVE or (lease.class_ == BLOCK and not is_marked)
        if is_new and self.is_excluded(lease, Range(address, address + 1)):
            raise RequestError(f"{address_text(address)} is excluded: choose another from `ringipam addresses`")
        if lease.state != ACTIVE and self.is_excluded(lease):  # its use would keep the whole block on the interface
            raise RequestError(f"a part of {lease.block} is excluded: choose another block from `ringipam addresses`")
        if lease.state != ACTIVE or (lease.class_ == BLOCK and not was_up):
            self.holders.check_undisputed(lease, address)
        if not was_up:
            self._admission.check_verified()

    def is_excluded(self, lease: Lease, part: Range | None = None) -> bool:
        """Whether a device may have an address of this lease. Its pool may have been replaced by another."""
        return self.holders.is_excluded(part or lease.span, (spare_pool(lease.id), self.pools.of(lease.at)))

    def is_claimed(self, address: int) -> bool:
        """Whether a service has claimed a former spare address. The address stays on the interface."""
        lease = self.leases.at(address) or self.register.at(address)
        return lease is not None and as_claimed(lease).class_ == STATIC and lease.host == self.settings.name

    def is_doubtful(self, lease: Lease, configured: Collection[int], *, was_used: bool = False) -> bool:
        """Whether somebody else may use an address, too. Then this host gives it up, unless a service uses it.

        A replica or an old disk can name an address that this host has given up and issued since (S27). But the address
        is trusted if a socket has used it afterwards (`was_used`): the service, or the whole host, may only be
        restarting. An excluded standby address does not return to its interface, as a device may have it.
        """
        if lease.state == STANDBY and not self.is_up(lease, configured) and self.is_excluded(lease):
            return True
        is_copied = self.holders.owned_by_former_peer(lease.at) and lease.served_by != self.me
        is_old = self.history.lost_data and lease.state != ACTIVE
        is_only_stored = (is_copied or is_old) and not (was_used or self.is_up(lease, configured))
        return is_only_stored or self.possession.in_conflict.first(*lease.span) is not None

    def begins_to_serve(self, lease: Lease, configured: Collection[int], used: Collection[int]) -> bool:
        """Whether to store `Lease.served_by`. The label names this peer, as it proves nothing in a replica."""
        is_news = lease.at in used and lease.served_by != self.me
        return is_news and self.holders.owned_by_former_peer(lease.at) and self.is_up(lease, configured)

    def is_held_back(self, lease: Lease, configured: Collection[int], down: Collection[str]) -> bool:
        """Whether no service can bind an address yet, as this host waits for members, `rejoin`, or its network."""
        has_pool = spare_pool(lease.id) in self.pools.all or bool(self.pools.of(lease.at))  # it may be renamed
        tries = has_pool and lease.lease not in down
        may_come_up = tries or self.history.unconfirmed
        waits = self.history.lost_data if self.history.fenced else may_come_up
        is_awaited = waits and self.members.me.standing is Standing.MEMBER
        return is_awaited and not (self.is_up(lease, configured) or self.is_doubtful(lease, configured))

    def is_idle(self, lease: Lease, down: Collection[str], used: Collection[str]) -> bool:
        """Whether an address may be given up as one too many. If it is down, its service may wait to bind it again."""
        is_awaited = lease.lease in down and lease.lease in used and self.members.me.standing is Standing.MEMBER
        return lease.state == STANDBY and not is_awaited

    def may_end(self, lease: Lease, configured: frozenset[int]) -> bool:
        """Whether the lease of a spare address or block that this host gives up may end."""
        return configured.isdisjoint(range(*lease.span))
