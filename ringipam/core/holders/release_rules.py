"""Says which leases a release or a `reconcile` may end.

A lease must not end while its address is known to be in use: on an interface, by a machine, or by a container engine. A
`reconcile` must not end the lease of a container that its list could not name. table.py ends the leases.
"""

from collections.abc import Iterable, Sequence
from math import ceil

from ringipam.api.leases import Reconcile
from ringipam.core.holders.book import ANY_LEASE
from ringipam.core.holders.wording import instead_of_release
from ringipam.core.part import Part
from ringipam.errors import RequestError
from ringipam.model.counts import count_text
from ringipam.model.lease import (
    ACTIVE,
    CONTAINER,
    STANDBY,
    Lease,
    is_nameless,
    is_tunnel_address,
    not_listed,
    spare_pool,
)

SINCE_MS = 999
"""`since` is in whole seconds, so a lease may be younger by this much."""


class ReleaseRules(Part):
    def without_holder(self, verb: Reconcile) -> list[Lease]:
        """The leases of this host that a `reconcile` releases."""
        # After a correction of the clock, the dates do not tell how old the leases are.
        knows_ages = self.effects.now >= self.effects.corrected_ms + verb.older_than_ms
        leases = self.leases.not_asked_after(self.effects.now - verb.older_than_ms)
        found = orphaned(leases, verb, self.effects.now + self.effects.behind_ms) if knows_ages else []
        return [lease for lease in found if verb.only is None or lease.lease in verb.only]

    def log_held_back(self, verb: Reconcile) -> None:
        """Say why a `reconcile` right after a start keeps leases that look old enough (S39)."""
        wait_ms = self.leases.asked_before.get(ANY_LEASE, 0) + verb.older_than_ms - self.effects.now
        if wait_ms > 0 and (kept := orphaned(self.leases, verb, self.effects.now + self.effects.behind_ms)):
            self.effects.log(
                "info",
                f"reconcile keeps {count_text(len(kept), 'lease')}, as this host has just started: repeat it in"
                f" {ceil(wait_ms / 1000)} s, or give older_than=0 while no container is starting",
            )

    def check_not_configured(self, lease: Lease) -> None:
        """Raise an error for a spare address that is on its interface, or is about to be.

        A host with an old disk configures no spare addresses. Only an operator knows whether the address has got
        another holder since, so the operator may release it there.
        """
        is_down = self.unleased.is_watched and self._stays_down(lease)
        if lease.state in (STANDBY, ACTIVE) and spare_pool(lease.id) and not is_down:
            step = instead_of_release(lease) or "this host gives it up when it has one too many"
            raise RequestError(f"{lease.address} is {lease.state}: {step}")

    def ends_with_rejoin(self, lease: Lease) -> bool:
        """Whether a rejoin ends the lease of a standby address.

        The new peer would not know that only an old disk names the address (`SpareUse.is_doubtful`).
        """
        return lease.state == STANDBY and bool(spare_pool(lease.id)) and self._stays_down(lease)

    def _stays_down(self, lease: Lease) -> bool:
        return self.history.lost_data and not any(at in lease.span for at in self.unleased.leased_own)


def check_not_attached(lease: Lease, machines: Sequence[str]) -> None:
    """Raise an error if machines use the address of a user."""
    if machines:
        first = f"`ringipam machine detach {machines[0]} {lease.address}`"
        raise RequestError(f"{lease.address} is used by the machines {', '.join(machines)}: first run {first}")


def check_not_lent(leases: Iterable[Lease]) -> None:
    """Raise an error if a container engine issues the addresses of one of these blocks (safety.md S42).

    The engine asks nobody, so it would go on after the lease has ended, even if it has no container now. Only the
    command in `returned_by` knows that the engine has given the block up. It releases the lease by its number.
    """
    if lent := [lease for lease in leases if lease.returned_by]:
        commands = " and ".join(dict.fromkeys(f"`{lease.returned_by}`" for lease in lent))
        blocks = ", ".join(str(lease.subnet) for lease in lent)
        raise RequestError(f"a container engine issues the addresses of {blocks} by itself: first run {commands}")


def check_not_in_tunnel(leases: Iterable[Lease]) -> None:
    """Raise an error for this host's address in the tunnels (safety.md S44).

    The interface outlasts the daemon, and goes on answering for the address. So only the daemon ends the lease, after
    it has taken the address off.
    """
    for lease in filter(is_tunnel_address, leases):
        raise RequestError(f"this host has {lease.address} in its tunnel: only `ringipam tunnels off` releases it")


def orphaned(leases: Iterable[Lease], verb: Reconcile, now_ms: int) -> list[Lease]:
    """The leases that `verb` releases: those of containers that are not in its list; O(number of leases).

    These stay:
    - leases younger than `older_than_ms`, as their container may have started after the list was made
    - leases without an id (`ANONYMOUS`), which no list can name
    - claimed addresses and blocks, which somebody chose on purpose
    - leases with the label `ringipam.via`, which the integration that made them releases
    """
    made_ms = now_ms - verb.older_than_ms - (SINCE_MS if verb.older_than_ms else 0)
    return [
        lease
        for lease in not_listed(leases, verb.live)
        if lease.class_ == CONTAINER
        and not lease.via
        and not is_nameless(lease)
        and lease.labels.items() >= verb.labels.items()
        and lease.since.timestamp() * 1000 <= made_ms
    ]
