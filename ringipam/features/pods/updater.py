"""Keeps the documents of the addresses that this host owns up to date.

                 lease ends            `for` has passed
    ──▶ in use ─────────────▶ idle ─────────────────────▶ deleted
          ▲ │  ◀─────────────  │                             ▲
          │ │   a new lease    │                             │ no lease is left
          │ └──────────────────┴── `kept forget` ──▶ forgotten
          └── a lease has the label, and its document is missing

Only the owner of an address knows its lease, so other hosts change a document only to forget it. The address of a
dead host stays in use until that host is removed.
"""

from contextlib import suppress
from typing import override

from msgspec.structs import replace

from ringipam.core.part import Part, Verbs
from ringipam.core.peer import Peer
from ringipam.core.settings import NEVER, name_of
from ringipam.core.timers import SLOW_MS
from ringipam.core.wire.gossip import DocumentVersion
from ringipam.errors import FencedError, NotFoundError, RequestError
from ringipam.features.pods.requests import ForgetKept, KeptAddressReport, KeptReport, NoteKept, ShowKept
from ringipam.features.pods.stays import KEPT_MAX, SERVICE, Service, Stay, Stays, keeping_service
from ringipam.model.address import address_text
from ringipam.model.times import timestamp_text

UPDATE_MS = 10_000


class StayUpdater(Part):
    def __init__(self, peer: Peer, stays: Stays) -> None:
        super().__init__(peer.state)
        self._stays = stays
        self._updates = self.timers.new(self._update, UPDATE_MS, slows=True)
        self.shared.on_news.append(self._note_news)

    @override
    def verbs(self) -> Verbs:
        return {NoteKept: self._note_leases, ShowKept: self._show, ForgetKept: self._forget}

    @override
    def enter(self) -> None:
        self._plan_updates()

    def _note_news(self, news: list[DocumentVersion]) -> None:
        self._stays.read(version.name for version in news)
        self._plan_updates()

    def _plan_updates(self) -> None:
        """A cluster that keeps nothing has no timer."""
        if not (self._stays.keep or self._stays.all):
            self._updates.stop()
        elif self._updates.due_ms == NEVER:
            self._updates.at(self.timers.end_of(UPDATE_MS))

    # ── the documents follow the leases ──────────────────────────────────────────────────────────

    def _note_leases(self, request: int, verb: NoteKept) -> None:
        for lease in verb.leases:
            if (service := keeping_service(self.leases.by_number.get(lease.lease))) is not None:
                self._keep(lease.at, service)
        self.effects.reply(request, None)

    def _keep(self, address: int, service: Service) -> None:
        """Write that a service uses an address, if there is room. `status` warns if there is none."""
        if self._stays.kept_for(address) is not None or not self._stays.is_full:
            self._write({address: Stay(service)})

    def _update(self) -> None:
        if self.history.on_hold or not self.knows_documents():
            return
        own = [at for at in self._stays.all if self._owns(at)]
        self._write({at: self._updated(at) for at in own})
        labelled = [lease for lease in self.leases if SERVICE in lease.labels]
        for lease in labelled:
            service = keeping_service(lease)
            stay = self._stays.all.get(lease.at)
            if service is None or (stay is not None and stay.service == service) or self._stays.of(service):
                continue
            if self._stays.rule(service.name) is not None and self._owns(lease.at):
                self._keep(lease.at, service)

    def _owns(self, address: int) -> bool:
        return self.possession.ring.at(address).owner == self.me

    def _updated(self, address: int) -> Stay | None:
        """Return what the document of an address becomes; None to delete it."""
        stay = self._stays.all[address]
        now_s = int(self.effects.date().timestamp())
        is_used = keeping_service(self.leases.at(address)) == stay.service
        if stay.is_forgotten:
            return stay if is_used else None
        if (rule := self._stays.rule(stay.service.name)) is None:
            return None
        if is_used:
            return Stay(stay.service)
        if not 0 < stay.idle_since <= now_s:  # a date in the future is from a wrong clock
            return Stay(stay.service, now_s)
        if stay.idle_since + rule.seconds <= now_s + SLOW_MS // 1000:
            self._updates.nudge()
        is_last_used = self._stays.of(stay.service)[0] == address
        return stay if is_last_used and now_s < stay.idle_since + rule.seconds else None

    def _write(self, stays: dict[int, Stay | None]) -> None:
        with suppress(RequestError):  # there are too many names
            self._stays.write(stays)

    # ── operators ────────────────────────────────────────────────────────────────────────────────

    def _show(self, request: int, verb: ShowKept) -> None:
        self.effects.reply(request, self._report(list(self.pools.kept)))

    def _forget(self, request: int, verb: ForgetKept) -> None:
        if self.history.fenced:
            raise FencedError(f"this host cannot change what is kept: {self.history.fenced}")
        addresses = [at for at, name in self.pools.kept.items() if name == verb.service]
        if not addresses:
            text = f"no address is kept for {verb.service[:80]!r}: see `ringipam kept list`"
            raise NotFoundError(text, already_done=self.knows_documents())
        report = self._report(addresses)
        # The date makes it win against what a silent owner writes meanwhile.
        self._stays.write({at: replace(self._stays.all[at], is_forgotten=True) for at in addresses}, is_dated=True)
        self.effects.reply(request, report)

    def _report(self, addresses: list[int]) -> KeptReport:
        rows = []
        for address in sorted(addresses, key=lambda at: (self._stays.all[at].service, at)):
            stay = self._stays.all[address]
            service = stay.service
            host = name_of(self.possession.ring.at(address).owner) or None
            since = until = None
            if stay.idle_since:
                rule = self._stays.rule(service.name)
                kept_s = rule.seconds if rule else 0
                since = timestamp_text(stay.idle_since)
                until = timestamp_text(stay.idle_since + kept_s)
            rows.append(
                KeptAddressReport(
                    service.name, address_text(address), service.network, service.interface, host, since, until
                )
            )
        return KeptReport(rows)

    @override
    def warnings(self) -> list[str]:
        warnings = []
        if self._stays.is_full:
            warnings.append(
                f"{KEPT_MAX} addresses are kept for pods, which is the limit: further pods get ordinary addresses."
                " See `ringipam kept list`"
            )
        return warnings
