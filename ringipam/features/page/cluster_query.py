"""Asks all hosts about their leases. For a host that cannot be asked, the newest replica of its leases answers."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple, Protocol

from ringipam.api.leases import CopyReport
from ringipam.api.request import Answer
from ringipam.core.exchange import Exchange, Exchanges
from ringipam.core.part import Part
from ringipam.core.peer import Peer
from ringipam.core.waiting import Waiting
from ringipam.core.wire.fields import Body
from ringipam.features.page.messages import BOOKS_MAX, AllHits, Source, Tallies
from ringipam.model.lease import Lease

SILENT_MS = 1_500

Book = Iterable[tuple[int, Lease]]
"""Leases, each with its address."""


class FromSource(Protocol):
    @property
    def source(self) -> Source: ...


class Origins(NamedTuple):
    copied: list[CopyReport]
    missing: list[str]


class ClusterQuery[F: FromSource](Part):
    def __init__(self, peer: Peer) -> None:
        super().__init__(peer.state)
        self._peer = peer
        self._waiting: Waiting[None] = Waiting(peer.state)
        self.exchanges: Exchanges[Tallies | AllHits] = Exchanges(peer.state, repeats=False)

    def books(self, absent: Sequence[str]) -> Iterator[tuple[Source, Book]]:
        """The leases of this host, and its replicas of the absent members."""
        yield Source(self.me, self.history.commits.number, 0), self.leases.by_address()
        replicas = self._peer.state.replicas
        for info in islice((info for info in replicas.infos() if info.peer in absent), BOOKS_MAX - 1):
            leases = replicas.of(info.peer).values()
            yield Source(info.peer, info.commit, info.age_ms), ((lease.at, lease) for lease in leases)

    def ask_all(
        self,
        request: int,
        question: Callable[[int, tuple[str, ...]], Body],
        own: Callable[[Sequence[str]], Iterable[F]],
        report: Callable[[list[F], Origins], Answer],
    ) -> None:
        """Ask the members, add what `own` finds here, and answer with a report of one finding for each member."""
        others = self.members.others()
        asked = [peer for peer in others if self.members.reachable(peer)]
        absent = tuple(sorted({*others} - {*asked}))

        def done(exchange: Exchange[Tallies | AllHits]) -> None:
            if request not in self._waiting.open:
                return
            answers = exchange.answers.values()
            findings: list[F] = [finding for answer in answers for finding in answer.found]  # type: ignore[misc]
            findings += own((*absent, *exchange.silent))
            findings.sort(key=lambda finding: finding.source.commit)
            newest = {finding.source.peer: finding for finding in findings}
            used = [newest[peer] for peer in (self.me, *others) if peer in newest]
            title = self.members.title
            not_asked = sorted((*absent, *exchange.silent))
            origins = Origins(
                [CopyReport(title(peer), newest[peer].source.age_ms // 1000) for peer in not_asked if peer in newest],
                [title(peer) for peer in others if peer not in newest],
            )
            self._waiting.answer(request, report(used, origins))

        self._waiting.add(request, None)
        self.exchanges.ask(asked, lambda number: question(number, absent), SILENT_MS, done)
