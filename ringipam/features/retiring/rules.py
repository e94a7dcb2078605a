"""Changes the state of a range, and clears a draining range of CNI's gateways."""

from collections.abc import Iterator
from functools import partial
from typing import override

from ringipam.core.documents.kinds import CLOSED
from ringipam.core.documents.receipts import Unconfirmed
from ringipam.core.durable import Stored
from ringipam.core.learning import check_has_learned, check_has_ring
from ringipam.core.leases.surveys import Survey
from ringipam.core.part import Part, Verbs
from ringipam.core.peer import Peer
from ringipam.core.waiting import Waiting
from ringipam.errors import FencedError, NotFoundError, NotReadyError, RequestError
from ringipam.features.retiring.requests import (
    GATEWAYS_MS,
    MarkRange,
    Planned,
    RangeStateReport,
    ShowRange,
    State,
    Surveyed,
    SurveyRange,
)
from ringipam.model.address import Cidr
from ringipam.model.closed import DRAINING, RETIRED


def add_parts(peer: Peer, stored: Stored) -> None:
    RangeStates(peer)
    SpareGateways(peer)


class RangeStates(Part):
    def __init__(self, peer: Peer) -> None:
        super().__init__(peer.state)
        self._receipts = peer.receipts
        self._surveys = peer.surveys
        self._names = peer.state.address_names
        self._closed = self.shared.of(CLOSED)
        self._marks: Waiting[MarkRange] = Waiting(peer.state)
        self._surveying: Waiting[None] = Waiting(peer.state)
        self._shows: Waiting[Cidr] = Waiting(peer.state, self._planned)

    @override
    def verbs(self) -> Verbs:
        return {MarkRange: self._mark, ShowRange: self._show, SurveyRange: self._survey}

    def _show(self, request: int, verb: ShowRange) -> None:
        self._check_is_range(verb.range)
        self._shows.add(request, verb.range, verb.after_ms)

    def _planned(self, whole: Cidr) -> Planned:
        sets = (f"set {name}" for name, span in self._names.spans.items() if span.intersect(whole.range))
        return Planned(self._state(whole), (*self.planned.plan.entries_within(whole), *sets))

    def _survey(self, request: int, verb: SurveyRange) -> None:
        def answer(survey: Survey) -> None:
            self._surveying.answer(request, Surveyed(tuple(survey.leases), tuple(survey.unsure)))

        self._surveying.add(request, None)
        self._surveys.ask(verb.range.range, answer, with_blocks=True)

    def _state(self, whole: Cidr) -> State:
        return self.pools.closed.get(whole) or "in use"

    def _mark(self, request: int, verb: MarkRange) -> None:
        self._check_is_range(verb.range)
        if self.history.fenced:
            raise FencedError(f"this host cannot change a range: {self.history.fenced}")
        check_has_learned(self)
        if verb.state == DRAINING and self._state(verb.range) == RETIRED:
            text = f"{verb.range} is retired already: only `ringipam range restore` routes it again"
            raise RequestError(text, already_done=True)
        if verb.state is not None and verb.range not in self.pools.closed:
            self._check_not_last(verb.range)
        content = verb.state or ""
        if not verb.dry_run and (self._closed.rivals(verb.range) or [""]) != [content]:
            self._closed.set(verb.range, content)
        self._marks.add(request, verb)
        to_store = () if verb.dry_run else (CLOSED.name(verb.range),)
        self._receipts.collect(CLOSED, to_store, partial(self._marked, request, verb))

    def _marked(self, request: int, verb: MarkRange, unconfirmed: Unconfirmed) -> None:
        report = RangeStateReport(
            str(verb.range), self._state(verb.range), list(unconfirmed.hosts), unconfirmed.reason()
        )
        if verb.dry_run or self.pools.closed.get(verb.range) == verb.state:
            self._marks.answer(request, report)
        else:
            text = f"another operator has changed {verb.range} at the same time, and it is {report.state} now"
            self._marks.answer(request, NotReadyError(f"{text}: repeat the command if you still want it"))

    def _check_is_range(self, whole: Cidr) -> None:
        check_has_ring(self)
        if whole not in self.ranges.all:
            around = self.ranges.of(whole.start)
            part = "; only a whole range can be drained" if around and around.range.covers(whole.range) else ""
            raise NotFoundError(f"{whole} is none of the ranges {', '.join(map(str, self.ranges.all))}{part}")

    def _check_not_last(self, whole: Cidr) -> None:
        """Requests that name no subnet need another range of the family that serves them."""
        in_use = [cidr for cidr in self.ranges.all if cidr not in self.pools.closed]
        if whole.family != min(cidr.family for cidr in in_use) or whole.family != self.ranges.preferred[0].family:
            return
        others = [cidr for cidr in in_use if cidr != whole and cidr.family == whole.family]
        if not any(self.pools.available(cidr.range, cidr.issuable) for cidr in others):
            raise RequestError(
                f"{whole} is the last IPv{whole.family} range for requests that name no pool: add another one first,"
                " with `ringipam range add`"
            )

    @override
    def warnings(self) -> Iterator[str]:
        for whole in self.ranges.all:
            if len(self._closed.rivals(whole)) > 1:
                yield (
                    f"two operators have changed the range {whole} at the same time, and it is {self._state(whole)}."
                    " Decide which state is right. Then repeat `ringipam range drain`, `retire` or `restore`"
                )
            if self._state(whole) == RETIRED and self.holders.held(*whole.range):
                yield f"the retired range {whole} has leases again: see `ringipam range list {whole}`"
        if self.ranges.is_closed(self.settings.subnet):
            yield (
                f"--subnet {self.settings.subnet} is ignored, as the cluster is leaving its range: give another one"
                " at the next start, or none"
            )


class SpareGateways(Part):
    """A CNI gateway outlives its containers, and would keep a range from being retired."""

    def __init__(self, peer: Peer) -> None:
        super().__init__(peer.state)
        self._releases = peer.releases
        self._looking = self.timers.new(self._release, GATEWAYS_MS)
        self.shared.on_news.append(lambda _: self.enter())

    @override
    def enter(self) -> None:
        """There is a timer only while a range is draining, or a retired one has leases."""
        closed = self.pools.closed.items()
        if any(state == DRAINING or self.holders.leases_within(*whole.range) for whole, state in closed):
            self._looking.within(GATEWAYS_MS)
        else:
            self._looking.stop()

    def _release(self) -> None:
        for whole in self.pools.closed:
            self._releases.drop_spare_gateways(whole.range)
