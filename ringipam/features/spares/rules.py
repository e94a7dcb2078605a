"""Decides which spare addresses this host has, and in which state each of them is (docs/spares.md)."""

from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from itertools import chain
from typing import override

from msgspec.structs import replace

from ringipam.api.leases import Leased
from ringipam.api.views import ConflictReport
from ringipam.core.durable import Stored
from ringipam.core.events import LeaseEnded
from ringipam.core.holders.kinds.spare import SpareUse
from ringipam.core.identity.former import still_asks
from ringipam.core.leases.issuer import Issuer
from ringipam.core.leases.releases import Releases
from ringipam.core.part import Part, Verbs
from ringipam.core.peer import Peer
from ringipam.core.state import State
from ringipam.core.wire.members import Standing
from ringipam.errors import NotFoundError, NotReadyError, RequestError
from ringipam.features.spares.requests import KeepSpares, SparesToKeep, UseSpare
from ringipam.model.address import Range, address_text
from ringipam.model.lease import (
    ACTIVE,
    BLOCK,
    FOREIGN,
    MARKED,
    RESERVED,
    SERVED_BY,
    SINCE,
    STANDBY,
    STATE,
    UNALLOCATED,
    UNMANAGED,
    Lease,
    spare_id,
    spare_pool,
)
from ringipam.model.marks import FIRST, WHOLE, bits_of, mark_of
from ringipam.model.plan import Pool
from ringipam.model.public import NO_LABELS
from ringipam.model.times import timestamp_text

STEPS = {
    (UNALLOCATED, RESERVED),
    (RESERVED, STANDBY),
    (STANDBY, ACTIVE),
    (UNALLOCATED, UNMANAGED),
}
"""The neighbours in the diagram of docs/spares.md. A state only ever changes to a neighbour, in both directions."""
CONFIRM_S = 20
"""How long a host may take to confirm that a reserved address works. Then it gives the address up."""
RETRY_MS = 30_000
"""How long it then waits before it takes another one."""
RECOVERY_MS = 10_000
"""How long a daemon that starts waits at most for the lost leases of the addresses on its interfaces."""
RELEASE_AFTER_S = 600
"""After this time, an unused address of a pool that no longer exists is given up."""


def add_parts(peer: Peer, stored: Stored) -> None:
    Spares(peer.state, peer.issuer, peer.releases)


class Spares(Part):
    """Each spare address or block is a lease of this host, so nobody else frees it. Its state is a label."""

    def __init__(self, state: State, issuer: Issuer, releases: Releases) -> None:
        super().__init__(state)
        self._rules = SpareUse(state)
        self._issuer = issuer
        self._releases = releases
        self._ids = self._stored_ids()
        """The holders of spare addresses, also without a lease, and those that the daemon was asked to create."""
        self._newest = max(self.leases.by_number.keys()[-1:], default="")
        """The number of the last lease that `_ids` knows of."""
        self._restores = self.former.restores
        self._began_s = self.effects.now / 1000
        self._ending: set[str] = set()
        """Leases that are given up as soon as their addresses are no longer configured."""
        self._seen: set[str] = set()
        """Leases whose addresses this process has seen configured."""
        self._used: set[str] = set()
        """Leases whose addresses it has seen a socket use."""
        self._down: set[str] = set()
        """Leases whose addresses are not configured, and may not be."""
        self._surplus_ms: dict[str, int] = {}
        """Pool → since when it has more standby addresses than wanted, or when one was given up last."""
        self._retry_ms: dict[str, int] = {}
        self._kept: dict[str, tuple[Pool, Range]] = {}
        """The pools of which this host keeps spare addresses, with their addresses."""

    @override
    def verbs(self) -> Verbs:
        return {KeepSpares: self._keep, UseSpare: self._use}

    def _all(self) -> list[Lease]:
        if self._restores != self.former.restores:
            self._restores = self.former.restores
            self._ids |= self._stored_ids()
        return [lease for holder in sorted(self._ids) for lease in self.leases.of(holder) if lease.state]

    def _note_new_ids(self) -> None:
        """The daemon may lease an address that was wanted before a reload."""
        for number in self.leases.by_number.irange(self._newest):
            self._newest, holder = number, self.leases.by_number[number].id
            if spare_pool(holder):
                self._ids.add(holder)

    def _stored_ids(self) -> set[str]:
        return {lease.id for lease in chain(self.leases, self.holders.displaced) if spare_pool(lease.id)}

    @override
    def conflicts(self) -> Iterator[ConflictReport]:
        """The addresses that another host on the network uses."""
        for lease in self._all():
            if lease.state == UNMANAGED:
                advice = (
                    f"{lease.foreign} uses it without a lease, so it is issued to nobody. Exclude it from the pool, or"
                    f" wait until it is unused. Then run `ringipam release {lease.id}` on {lease.host}"
                )
                yield ConflictReport.of(lease.span, [lease], lease.state_since, advice)

    @override
    def warnings(self) -> Iterator[str]:
        if not (self.former.sought or self._down):
            return
        for lease in self._all():
            if lease.state != ACTIVE:
                continue
            if silent := self.holders.awaited(lease, was_up=lease.lease in self._seen):
                yield f"the spare address {lease.address} is not configured, as this host {still_asks(silent)}"
            elif lease.lease in self._down and self.ranges.of(lease.at) is None:
                yield f"the spare address {lease.address} is not configured, as it lies outside the ranges of this ring"
            elif lease.lease in self._down and self._rules.awaits_removal(lease):
                yield f"the spare address {lease.block} is not configured, as a former peer still owns it"
            elif lease.lease in self._down:
                yield f"the spare address {lease.address} is not configured, as it is in doubt (`ringipam conflicts`)"

    # ── the daemon ───────────────────────────────────────────────────────────────────────────────

    def _keep(self, request: int, verb: KeepSpares) -> None:
        """Note what the daemon has seen, and answer which addresses it configures, and which it should lease."""
        if verb.used is None and self._is_starting() and self._rules.may_get_back(verb.configured):
            raise NotReadyError("this host may have lost leases of its spare addresses, and waits for them")
        self._note_new_ids()
        can_keep = self.members.me.standing is Standing.MEMBER and not self.history.fenced
        pools = self.pools.special if can_keep else {}
        self._kept = {
            name: (pool, pool.subnet.range)
            for name, pool in pools.items()
            if pool.standby and pool.admits(self.settings.tags)
        }
        self._used = {
            lease.lease for lease in self._all() if lease.at in (verb.used or ()) or lease.lease in self._used
        }
        for lease in self._all():
            self._advance(self._note_service(lease, verb), verb)
        by_pool: dict[str, list[Lease]] = {}
        for lease in self._all():
            by_pool.setdefault(spare_pool(lease.id), []).append(lease)
        is_held_back = partial(self._rules.is_held_back, configured=verb.configured, down=self._down)
        for name, leases in by_pool.items():
            # An orderly shutdown ends services first. So an address in standby may be that of one which waits for it.
            standby = (lease for lease in leases if lease.state == STANDBY)
            unawaited = [lease for lease in standby if not (is_held_back(lease) and self._fits(lease))]
            self._end_surplus(name, unawaited, has_looked=verb.used is not None)
        is_up = partial(self._rules.is_up, configured=verb.configured)
        self._seen = {lease.lease for lease in self._all() if is_up(lease) or lease.lease in self._seen}
        # After its removal, a host that was off must not bring addresses back that others have now.
        down = {lease.lease for lease in self._all() if not (is_up(lease) or self._may_resume(lease))}
        self._down = set() if self.history.on_hold or self.holders.is_learning else down
        places = [
            (lease.at, lease.block.size if lease.class_ == BLOCK else 1, lease.state, spare_pool(lease.id))
            for lease in self._all()
            if lease.lease not in self._ending and lease.state != UNMANAGED and lease.lease not in down
        ]
        tests = {name: pool.tested for name, pool in self.pools.special.items() if pool.standby}
        claimed = sorted(filter(self._rules.is_claimed, verb.configured))
        waiting = [lease.span for lease in self._all() if lease.lease in down and lease.state in (STANDBY, ACTIVE)]
        self.effects.reply(request, SparesToKeep(places, tests, self._wanted(by_pool), claimed, waiting))

    def _is_starting(self) -> bool:
        return self.effects.now < 1000 * self._began_s + RECOVERY_MS

    def _may_resume(self, lease: Lease) -> bool:
        return self._rules.may_resume(lease, was_up=lease.lease in self._seen)

    def _note_service(self, lease: Lease, seen: KeepSpares) -> Lease:
        if self._rules.begins_to_serve(lease, seen.configured, seen.used or ()):
            lease = lease.changed({SERVED_BY: self.me})
            self.table.relabel(lease)
        return lease

    def _advance(self, lease: Lease, seen: KeepSpares) -> None:
        """Change the state of an address if what the daemon has seen demands it."""
        state, address = lease.state, lease.at
        is_used = bool(lease.marked) or (seen.used is not None and address in seen.used)
        is_used &= self.members.me.standing is not Standing.LEAVING  # the operator has said that nothing uses it
        is_held_back = partial(self._rules.is_held_back, lease, seen.configured, self._down)
        if state == RESERVED and lease.lease in self._ending:
            if self._rules.may_end(lease, seen.configured):
                self._release(lease)
            elif is_used:  # a service was faster than the daemon
                self._ending.discard(lease.lease)
                self._change(lease, STANDBY)
        elif state == RESERVED and address in seen.foreign:
            # The lease stays, so that no other host tries this address.
            self._change(self._change(lease, UNALLOCATED), UNMANAGED, {FOREIGN: seen.foreign[address]})
        elif state == RESERVED and address in seen.confirmed:
            self._change(lease, STANDBY)
        elif state == RESERVED and (
            self._age_s(lease) >= CONFIRM_S or not self._fits(lease) or self._rules.is_doubtful(lease, seen.configured)
        ):
            self._ending.add(lease.lease)
            self._retry_ms[spare_pool(lease.id)] = self.effects.now + RETRY_MS
        elif state == STANDBY and is_used:
            self._change(lease, ACTIVE)
        elif state == STANDBY and self._rules.is_doubtful(lease, seen.configured, was_used=lease.lease in self._used):
            self._ending.add(self._change(lease, RESERVED).lease)
        elif state == ACTIVE and not is_used and seen.used is not None and not is_held_back():
            self._change(lease, STANDBY)

    def _end_surplus(self, name: str, leases: Iterable[Lease], *, has_looked: bool) -> None:
        """Give up one of too many standby addresses after each `release_after_s`: the newest one unused for so long.

        Excluded ones do not wait for their turn, once the daemon `has_looked` at the sockets.
        """
        wanted = self._kept[name][0].standby if name in self._kept else 0
        ready = [lease for lease in leases if self._rules.is_idle(lease, self._down, self._used)]
        unfit = [lease for lease in ready if not self._fits(lease)]
        if len(ready) - len(unfit) > wanted:
            unfit = ready
        known = self.pools.all.get(name)
        patience_s = known.release_after_s if known else RELEASE_AFTER_S
        if self.members.me.standing is not Standing.MEMBER:
            patience_s = 0  # the host is leaving
        unused = [lease for lease in unfit if self._age_s(lease) >= patience_s]
        if has_looked and (excluded := list(filter(self._rules.is_excluded, unused))):
            self._ending.update(self._change(lease, RESERVED).lease for lease in excluded)  # a device may have them
        elif not unfit:
            self._surplus_ms.pop(name, None)
        elif self.effects.now >= self._surplus_ms.setdefault(name, self.effects.now) + 1000 * patience_s and unused:
            self._surplus_ms[name] = self.effects.now
            self._ending.add(self._change(max(unused, key=lambda lease: lease.lease), RESERVED).lease)

    def _wanted(self, by_pool: dict[str, list[Lease]]) -> list[tuple[str, str, int]]:
        """Return the holder, pool and block length of each address that the daemon should lease."""
        wanted = []
        for name, (pool, _) in self._kept.items():
            if self.effects.now < self._retry_ms.get(name, 0):
                continue
            leases = by_pool.get(name, [])
            ready = sum(
                lease.state in (RESERVED, STANDBY) and lease.lease not in self._ending and self._fits(lease)
                for lease in leases
            )
            taken, number = {lease.id for lease in leases}, 0
            while ready < pool.standby:
                number += 1
                holder = spare_id(name, number)
                self._ids.add(holder)
                if holder not in taken and not self.holders.displaced.of(holder):
                    ready += 1
                    wanted.append((holder, name, pool.block))
        return wanted

    def _fits(self, lease: Lease) -> bool:
        """Whether an address is one of those that its pool has now, and may be configured."""
        kept = self._kept.get(spare_pool(lease.id))
        length = lease.prefix_len if lease.class_ == BLOCK else 0
        if kept is None or lease.lease in self._down or self._rules.is_excluded(lease):
            return False
        return lease.at in kept[1] and length == kept[0].block

    def _age_s(self, lease: Lease) -> float:
        """Return for how long an address has been in its state. With a date in the future, that is since the start."""
        now_s = self.effects.now / 1000
        since_s = lease.state_since.timestamp()
        if since_s > self.effects.date().timestamp() and since_s > now_s:
            return now_s - self._began_s
        return max(0.0, now_s - since_s)

    # ── the state ────────────────────────────────────────────────────────────────────────────────

    def _change(self, lease: Lease, state: str, more: Mapping[str, str] = NO_LABELS) -> Lease:
        """Store the next state of an address. Raises RequestError if it is not a neighbour of the current one."""
        before = lease.state
        if not {(before, state), (state, before)} & STEPS:
            raise RequestError(f"{lease.address} is {before}, and cannot become {state} at once")
        self._record(lease)
        since = timestamp_text(self.effects.now // 1000)
        changed = replace(lease, labels={STATE: state, SINCE: since, **more}).changed({SERVED_BY: lease.served_by})
        self.table.relabel(changed)
        return changed

    def _release(self, lease: Lease) -> None:
        self._ending.discard(lease.lease)
        self._releases.drop(lease)

    def _record(self, lease: Lease) -> None:
        """Add a line to the history of the address: for how long it was in its state."""
        phase = replace(lease, id=f"{lease.id} ({lease.state})", since=lease.state_since)
        self.effects.emit(LeaseEnded(phase, self.effects.now))

    # ── use by hand ──────────────────────────────────────────────────────────────────────────────

    def _use(self, request: int, verb: UseSpare) -> None:
        """Mark an address as used, although no socket of this host uses it, or end that."""
        lease = self.leases.covering(verb.address)
        if lease is None or not spare_pool(lease.id) or not lease.state:
            raise NotFoundError(
                f"{address_text(verb.address)} is no spare address of this host: see `ringipam addresses`"
            )
        if verb.on and self.members.me.standing is Standing.LEAVING:
            raise RequestError(f"this host is leaving the ring, and gives up {address_text(verb.address)}")
        bits = bits_of(lease.marked)
        bit = (FIRST << (verb.address - lease.at)) if lease.class_ == BLOCK else WHOLE
        if verb.on:
            self._rules.check_may_mark(
                lease, verb.address, was_up=lease.lease in self._seen, is_marked=bits & (bit | WHOLE) != 0
            )
        elif bits and not bits & bit:
            if not bits & WHOLE:
                marked = address_text(lease.at + bits.bit_length() - FIRST.bit_length())
                raise RequestError(f"{address_text(verb.address)} is not marked as used, but {marked} of its block is")
            bit = WHOLE
        if verb.on and lease.state != ACTIVE:
            lease = self._change(lease, ACTIVE)
        if verb.on:
            bits |= bit
        else:
            bits &= ~bit
        self.table.relabel(lease.changed({MARKED: mark_of(bits)}))
        if verb.on:  # the disk may be old, and its replica would replace this lease (S27)
            self._issuer.note_answer(Leased(lease, new=False))
        self.effects.reply(request, None)
