"""Finds the leases of all hosts by a part of their id, leased name, note, label or MAC address."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial
from heapq import nsmallest
from itertools import chain
from typing import override

from msgspec import UNSET

from ringipam.api.leases import LeaseReport
from ringipam.core.part import Messages, Verbs
from ringipam.core.peer import Peer
from ringipam.core.state import AddressNames
from ringipam.errors import RequestError
from ringipam.features.page.cluster_query import ClusterQuery, Origins
from ringipam.features.page.messages import AllHits, Hits, HitsQuery
from ringipam.features.page.requests import HITS_MAX, Find, HitsReport
from ringipam.model.lease import Lease, as_claimed, machine_of
from ringipam.model.mac import check_mac


def _matching(text: str, leases: Iterable[Lease], names: AddressNames) -> list[Lease]:
    sought = mac = text.casefold()
    with suppress(RequestError):
        mac = check_mac(text)
    matches = []
    for lease in leases:
        known = "\n".join((lease.id, *lease.labels.values())) if lease.labels else lease.id
        known = known.casefold()
        if sought in known or mac in known or (names.at is not None and sought in names.of(lease)):
            matches.append(lease)
    return matches


def _best(text: str, leases: Iterable[Lease], names: AddressNames) -> list[Lease]:
    sought = text.casefold()

    def rank(lease: Lease) -> tuple[bool, int, str, datetime]:
        return sought not in (lease.id.casefold(), names.of(lease)), len(lease.id), lease.id, lease.since

    return nsmallest(HITS_MAX, leases, rank)


class Search(ClusterQuery[Hits]):
    def __init__(self, peer: Peer) -> None:
        super().__init__(peer)
        self._names = peer.state.address_names

    @override
    def messages(self) -> Messages:
        return {HitsQuery: self._asked, AllHits: self.exchanges.answered}

    @override
    def verbs(self) -> Verbs:
        return {Find: self._find}

    def _asked(self, sender: str, query: HitsQuery) -> None:
        self.effects.send(sender, AllHits(query.number, tuple(self._hits(query.text, query.absent))))

    def _find(self, request: int, verb: Find) -> None:
        question = partial(HitsQuery, text=verb.text)
        self.ask_all(request, question, partial(self._hits, verb.text), partial(self._report, verb.text))

    def _hits(self, text: str, absent: Sequence[str]) -> Iterator[Hits]:
        for source, book in self.books(absent):
            matches = _matching(text, (lease for _, lease in book), self._names)
            yield Hits(source, len(matches), tuple(_best(text, matches, self._names)))

    def _report(self, text: str, hits: list[Hits], origins: Origins) -> HitsReport:
        lasting = self._lasting(text)
        best = _best(text, chain(lasting, *(of_host.leases for of_host in hits)), self._names)
        matches = len(lasting) + sum(of_host.matches for of_host in hits)
        names = {str(lease.address): name for lease in best if (name := self._names.of(lease))}
        shown = [LeaseReport.of(as_claimed(lease)) for lease in best]
        return HitsReport(shown, matches, origins.copied, origins.missing, names or UNSET)

    def _lasting(self, text: str) -> list[Lease]:
        """The matches among the leases that every host knows. A machine's own note and MAC address count, too."""
        leases = self.register.held_within()
        sought = text.casefold()
        mac = sought
        with suppress(RequestError):
            mac = check_mac(text)
        machines = {
            f"machine:{name}"
            for name, machine in self.holders.machines.by_name.items()
            if sought in machine.description.casefold() or mac in machine.mac
        }
        of_machines = (lease for lease in leases if machine_of(lease.id) in machines) if machines else ()
        matches = chain(_matching(text, leases, self._names), of_machines)
        return list({lease.lease: lease for lease in matches}.values())
