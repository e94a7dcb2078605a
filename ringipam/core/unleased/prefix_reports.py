"""Keeps the table of foreign prefixes (prefixes.py) in step with the shared documents, and writes this host's part.

    told/prefixes/PEER/PAGE     what a host sees, or has seen lately. It ends with the host's membership
    excluded/CIDR               an `--exclude`. It outlasts the option and the host, until `range use`
    covered/CIDR                a range that was founded or added inside the network of that host's card
    used/CIDR                   `range use`: the prefix is ours after all

The documents are stored, so a host that is cut off decides by what it has heard, and waits for nobody.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import override

from ringipam.api.cluster import UsedReport, UsePrefix
from ringipam.api.host import NoteSubnet
from ringipam.api.views import ForeignReport
from ringipam.core.documents.kinds import ADDED, CLOSED, COVERED, EXCLUDED, POOLS, ROUTED, TOLD, USED, Kind
from ringipam.core.documents.told import may_tell, tell, told, told_version
from ringipam.core.learning import OnceLearned, check_has_learned, check_has_ring
from ringipam.core.members.election import Election
from ringipam.core.part import Part, Verbs
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.core.unleased.own_prefixes import Classifier, Memory
from ringipam.core.unleased.prefixes import (
    Foreign,
    by_prefix,
    describe,
    is_part,
    read_prefixes,
    read_words,
    table_of,
    tellable,
)
from ringipam.core.wire.gossip import DocumentVersion
from ringipam.errors import FencedError, OutOfRangeError, RequestError
from ringipam.model.address import Cidr, prefixes_of
from ringipam.model.prefixes import OtherPath, Reason

KIND = "prefixes"
FOLLOWED = f"{TOLD.prefix}{KIND}/", EXCLUDED.prefix, COVERED.prefix, USED.prefix, CLOSED.prefix
CHECK_MS = 5_000
"""How often a host with foreign prefixes looks again. A bridge may get its first lease, or a router become a member."""


class PrefixReports(Part):
    def __init__(self, state: State, election: Election) -> None:
        super().__init__(state)
        self._state = state
        self._election = election
        self._paths: tuple[OtherPath, ...] | None = None
        """None until the daemon has looked."""
        self._own: list[Foreign] = []
        self._planned_bridges: set[OtherPath] = set()
        """The bridges of pools and blocks. Such a bridge goes a moment after its pool or block, and stays ours."""
        self._told: dict[str, list[Foreign]] = {}
        self._told_for: object = None
        self._named: set[Cidr] = set()
        """The subnets that runtimes have named since the start."""
        self._untold: set[Cidr] = set()
        """Those of `_named` that are not in this host's list yet."""
        self._new_ranges: set[Cidr] = set()
        """The ranges that this host has founded or added, until it has compared them with its paths."""
        self._excluded = [prefix for span in self.settings.excluded for prefix in prefixes_of(span)]
        self._memory = Memory()
        self._read_from: object = None
        self._frame: object = None
        """What the table was made from, apart from documents and paths."""
        self._checking = self.timers.new(self._update, CHECK_MS, slows=True)
        self._soon = self.timers.new(self._update)
        self._use_once_learned = OnceLearned(state, self._use)
        self.shared.on_news.append(self._heard)
        self._read()

    @override
    def verbs(self) -> Verbs:
        return {UsePrefix: self._use_once_learned, NoteSubnet: self._note_subnet}

    @override
    def enter(self) -> None:
        if self._election.founders:
            self._new_ranges.update(self.ranges.all)
        self._update()

    # ── what changes the table ───────────────────────────────────────────────────────────────────

    def note_paths(self, paths: tuple[OtherPath, ...]) -> None:
        if paths != self._paths:
            self._paths = paths
            self._update()

    def note_changes(self) -> None:
        """Call this after the ranges or the members may have changed."""
        if self._frame != self._present_frame():
            self._update()

    def _present_frame(self) -> object:
        return self.ranges.all, self.members.departures, self.shared.is_unread, self.history.unconfirmed

    def note_subnet(self, subnet: Cidr) -> None:
        """A runtime has named a subnet, so its containers look for all addresses there on their own bridge."""
        if subnet not in self._named and self._classifier().is_unplanned(subnet):
            self._named.add(subnet)
            self._untold.add(subnet)
            self._update()

    def _note_subnet(self, request: int, verb: NoteSubnet) -> None:
        self.note_subnet(verb.subnet)
        self.effects.reply(request, None)

    def _heard(self, news: list[DocumentVersion]) -> None:
        """The table follows at once. This host's own documents follow in a step of their own."""
        added_here = ADDED.subjects(version for version in news if version.writer == self.me)
        self._new_ranges.update(read_prefixes(added_here))
        if added_here or any(version.name.startswith(FOLLOWED) for version in news):
            self._read()
            self._soon.within(0)
        elif self._own and POOLS.subjects(news):
            self._soon.within(0)

    def _use(self, request: int, verb: UsePrefix) -> None:
        check_has_ring(self)
        if self.history.fenced:
            raise FencedError(f"this host cannot change a range: {self.history.fenced}")
        check_has_learned(self)
        prefix = verb.prefix
        reports = by_prefix(self.pools.foreign.reports).get(prefix, [])
        if not (self.ranges.contain(prefix) or reports):
            raise OutOfRangeError(f"{prefix} does not lie inside {self.ranges}")
        if prefix in self._excluded and not verb.undo:
            raise RequestError(f"this host has --exclude {prefix}: first remove that option on all hosts")
        is_in_use = "" if verb.undo else "1"
        wanted = {USED.name(prefix): is_in_use}
        if not verb.undo:
            wanted[EXCLUDED.name(prefix)] = ""
        if prefix in self.ranges.later:  # after an undo, a host with containers there starts the routes again
            wanted[ROUTED.name(prefix)] = is_in_use
        changes = {name: text for name, text in wanted.items() if text != self.shared.contents.get(name, "")}
        self.shared.change(changes)
        self._update()
        still = [report for report in self.pools.foreign.reports if report.prefix.range.intersect(prefix.range)]
        was = reports[0].reason if reports else None
        self.effects.reply(request, UsedReport(str(prefix), was, list(map(str, by_prefix(still))), bool(changes)))

    # ── reading and writing ──────────────────────────────────────────────────────────────────────

    def _open_ranges(self) -> list[Cidr]:
        """A retired range is meant for another network."""
        return [whole for whole in self.ranges.all if whole.range not in self.pools.retired]

    def _classifier(self) -> Classifier:
        of_members = (report.prefix for report in self.pools.foreign.reports if report.reason == "subnet")
        return Classifier(self._state, self._open_ranges(), self._named.union(of_members))

    def _lists(self) -> dict[str, list[Foreign]]:
        if self._told_for != (version := told_version(self._state, KIND)):
            self._told_for = version
            lists = told(self._state, KIND)
            self._told = {peer: list(read_words(name_of(peer), words)) for peer, words in lists.items()}
        return self._told

    def _declared(self, kind: Kind[str], reason: Reason) -> Iterator[Foreign]:
        documents = self.shared.of(kind)
        for subject in documents:
            for prefix in read_prefixes([subject]):
                yield Foreign(prefix, reason, name_of(documents.versions(subject)[0].writer))

    def _read(self) -> None:
        self._frame = self._present_frame()
        ranges = self._open_ranges()
        changes = told_version(self._state, KIND), self.shared.changes((EXCLUDED.prefix, COVERED.prefix, USED.prefix))
        if self._read_from == (inputs := (ranges, self._own, changes)):
            return
        self._read_from = inputs
        own = [report for report in self._own if any(whole.range.covers(report.prefix.range) for whole in ranges)]
        declared = [*self._declared(EXCLUDED, "excluded"), *self._declared(COVERED, "covered")]
        declared += [Foreign(prefix, "excluded", name_of(self.me)) for prefix in self._excluded]
        table = table_of(ranges, self._lists(), own, declared, set(read_prefixes(self.shared.of(USED))))
        if not table.says_the_same_as(self.pools.foreign):
            self.pools.set_foreign(table)
            self.effects.retry_requests = True

    def _update(self) -> None:
        """Look at this host's paths anew, and tell the others what has changed."""
        classifier = self._classifier()
        paths = self._paths or ()
        bridges = (path for path in paths if path.reason == "bridge" and self.ranges.contain(path.prefix))
        self._planned_bridges = {
            path for path in bridges if path in self._planned_bridges or not classifier.is_unplanned(path.prefix)
        }
        self._own = list(classifier.reports([path for path in paths if path not in self._planned_bridges]))
        self._own += [Foreign(subnet, "subnet", name_of(self.me)) for subnet in sorted(self._untold, key=str)]
        if may_tell(self._state) and not self.history.unconfirmed and not self.shared.is_unread:
            with suppress(RequestError):  # there are too many documents
                self._tell(classifier)
                self._declare()
        self._read()
        if self._own or self._named or self.me in self._lists():
            self._checking.within(CHECK_MS)
        else:
            self._checking.stop()

    def _tell(self, classifier: Classifier) -> None:
        seen = {path.prefix for path in self._paths or ()} | {report.prefix for report in self._own}
        unseen = [report for report in self._lists().get(self.me, []) if report.prefix not in seen]
        in_use = [report for report in unseen if report.reason == "subnet" and classifier.has_leases(report.prefix)]
        now_s = (self.effects.now + self.effects.behind_ms) // 1000
        remembered = self._memory.remembered((report for report in unseen if report not in in_use), now_s)
        reports = [*self._own, *(report._replace(gone_s=0) for report in in_use), *remembered]
        reports = tellable(dict.fromkeys(reports), self._open_ranges())
        tell(self._state, KIND, sorted(report.word for report in reports))
        self._untold.clear()
        self._named &= {report.prefix for report in reports if not report.gone_s} | seen

    def _declare(self) -> None:
        self.shared.of(EXCLUDED).update(dict.fromkeys(map(str, self._excluded), "1"))
        if self._paths is not None:
            cards = [path.prefix for path in self._paths if path.reason == "card"]
            covered = [whole for whole in self._new_ranges if is_part(whole, cards)]
            self.shared.of(COVERED).update(dict.fromkeys(sorted(map(str, covered)), "1"))
            self._new_ranges.clear()

    # ── for the operator ─────────────────────────────────────────────────────────────────────────

    def show(self) -> list[ForeignReport]:
        return [
            ForeignReport(
                prefix=str(prefix),
                reason=reports[0].reason,
                hosts=sorted({report.host for report in reports}),
                why=describe(reports),
                leases=len(self.holders.leases_within(*prefix.range)),
            )
            for prefix, reports in by_prefix(self.pools.foreign.reports).items()
        ]

    def show_used(self) -> list[str]:
        return sorted(self.shared.of(USED))

    @override
    def warnings(self) -> Iterator[str]:
        """A range without routes is no surprise on a LAN that the plan or `--subnet` names, or that hosts share."""
        if self.settings.routes == "off" or not self.members.others():
            return
        for prefix, reports in by_prefix(self.pools.foreign.reports).items():
            if prefix not in self.ranges.all or prefix in self.ranges.later:
                continue
            is_planned = any(pool.announce or not pool.managed for pool in self.pools.at(prefix.start))
            is_named = self.settings.subnet is not None and is_part(prefix, [self.settings.subnet])
            is_lan = reports[0].reason == "card" and self._classifier().has_other_member(prefix)
            if not (is_planned or is_named or is_lan):
                yield (
                    f"the range {prefix} gets no routes, as it is {describe(reports)}. If no other device has an"
                    f" address in the range, run `ringipam range use {prefix}`"
                )
