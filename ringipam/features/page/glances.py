"""Asks all hosts how they are and whom they hear, while a page is open.

A dead link stays open until TCP gives up, and probes (SWIM) find their way around it. So a host that is asked knocks at
some of its neighbours, and answers again if one of them stays silent. All open pages share one round of questions.
Nothing that is learned here is used for anything but the page.
"""

from collections import Counter
from collections.abc import Sequence
from typing import override

from msgspec.structs import replace

from ringipam.core.exchange import Exchange, Exchanges
from ringipam.core.part import Messages, Part, Verbs
from ringipam.core.peer import Peer
from ringipam.core.plan.areas import cut_down
from ringipam.core.plan.usage import oldest_s
from ringipam.core.waiting import Waiting
from ringipam.core.wire.limits import COUNT_MAX
from ringipam.core.wire.members import AreaUsage, Health, Member, Standing
from ringipam.features.page.census import OwnCensus
from ringipam.features.page.messages import Glance, GlanceQuery, Knock, Knocked, Share, Use
from ringipam.features.page.requests import (
    HostReport,
    HostShareReport,
    HostsReport,
    HostState,
    NameRelease,
    NetworkUseReport,
    ShowHosts,
)
from ringipam.model.address import Cidr
from ringipam.model.lease import SPARE

REFRESH_MS = 1_500
REFRESH_PER_HOST_MS = 100
"""The interval grows with the cluster, so that a page causes at most ten questions a second."""
KNOCK_MS = 500
ANSWER_MS = 700
"""Longer than `KNOCK_MS`, so that second answers arrive in time."""
KNOCKS_MAX = 8
SPARES_MS = 10_000


class Glances(Part):
    def __init__(self, peer: Peer) -> None:
        super().__init__(peer.state)
        self._peer = peer
        self._version = ""
        self._waiting: Waiting[None] = Waiting(peer.state)
        self._rounds: Exchanges[Glance] = Exchanges(peer.state, repeats=False)
        self._round_ms = 0
        """When the next round may begin."""
        self._is_asking = False
        self._known: dict[str, tuple[Glance, int]] = {}
        """Member → its last answer, and when that came."""
        self._knocks: Exchanges[Knocked] = Exchanges(peer.state, repeats=False)
        self._knock_ms = 0
        self._turn = 0
        self._askers: dict[str, int] = {}
        """Those who have asked since the last knocks ended, with the numbers of their questions."""
        self._silent: set[str] = set()
        """The members that did not answer this host's last question or knock."""
        self._spare: Counter[Cidr | None] = Counter()
        self._spare_ms = 0
        self._census = OwnCensus(self)

    @override
    def messages(self) -> Messages:
        return {GlanceQuery: self._asked, Glance: self._heard, Knock: self._knocked_at, Knocked: self._knocks.answered}

    @override
    def verbs(self) -> Verbs:
        return {ShowHosts: self._show, NameRelease: self._name}

    def _name(self, request: int, verb: NameRelease) -> None:
        self._version = verb.version
        self.effects.reply(request, None)

    # ── a host that is asked ─────────────────────────────────────────────────────────────────────

    def _asked(self, sender: str, query: GlanceQuery) -> None:
        self._silent.discard(sender)
        self.effects.send(sender, self._glance(query.number))
        self._askers[sender] = query.number
        if self.effects.now >= self._knock_ms:
            self._knock_ms = self.effects.now + ANSWER_MS
            linked = [peer for peer in self._peer.links.neighbours() if peer != sender]
            self._turn = (self._turn + KNOCKS_MAX) % max(1, len(linked))
            in_turn = (linked[self._turn :] + linked[: self._turn])[:KNOCKS_MAX]
            self._knocks.ask(sorted({*in_turn, *self._silent.intersection(linked)}), Knock, KNOCK_MS, self._knocked)

    def _knocked_at(self, sender: str, knock: Knock) -> None:
        self.effects.send(sender, Knocked(knock.number))

    def _knocked(self, knocks: Exchange[Knocked]) -> None:
        before, self._silent = self._silent, self._silent.difference(knocks.answers).union(knocks.silent)
        if self._silent != before:
            for asker, number in self._askers.items():
                self.effects.send(asker, self._glance(number))
        self._askers.clear()

    def _glance(self, number: int) -> Glance:
        usage = self._peer.usage
        shares = self._shares(usage.here(), self._spares())
        hours = usage.own_share_lasts_h()
        minutes = 0 if hours is None else min(COUNT_MAX, max(1, round(hours * 60)))
        linked = self._peer.links.neighbours()
        return Glance(
            number,
            self._version,
            self.history.commits.number,
            shares,
            minutes,
            len(self._peer.replication.replica_hosts),
            min(self.settings.copies, len(self.members.others())),
            tuple(peer for peer in linked if peer not in self._silent and self.members.reachable(peer)),
            self._census(),
        )

    def _spares(self) -> Counter[Cidr | None]:
        """The spare addresses of each range. Counted rarely, as that looks at every lease."""
        if self.effects.now >= self._spare_ms:
            self._spare_ms = self.effects.now + SPARES_MS
            self._spare = Counter()
            if any(pool.standby for pool in self.pools.special.values()):
                for at, lease in self.leases.by_address():
                    if lease.id.startswith(SPARE):
                        self._spare[self.ranges.of(at)] += lease.span.size
        return self._spare

    def _shares(self, usage: Sequence[AreaUsage], spares: Counter[Cidr | None]) -> tuple[Share, ...]:
        shares = []
        for cidr in self.ranges.all:
            areas = [area for area in usage if area.cidr.start in cidr.range]
            leased = sum(area.leased for area in areas)
            resting = sum(area.resting for area in areas)
            spare = min(leased, spares[cidr])
            free = sum(area.free for area in areas)
            shares.append(Share(cidr, leased - spare, resting, spare, free))
        return tuple(shares)

    # ── the host with the page ───────────────────────────────────────────────────────────────────

    @property
    def _refresh_ms(self) -> int:
        return max(REFRESH_MS, REFRESH_PER_HOST_MS * (len(self.members.others()) + 1))

    def _show(self, request: int, verb: ShowHosts) -> None:
        self._waiting.add(request, None)
        if self._is_asking:
            return
        if self.effects.now < self._round_ms:
            self._waiting.answer_all(self._report())
            return
        self._is_asking, self._round_ms = True, self.effects.now + self._refresh_ms * 4 // 5
        self._rounds.ask(self.members.others(), GlanceQuery, ANSWER_MS, self._round_ended)

    def _heard(self, sender: str, glance: Glance) -> None:
        if glance.number == self._rounds.last and sender in self.members:
            self._known[sender] = glance, self.effects.now
            self._silent.discard(sender)
            self._rounds.answered(sender, glance)

    def _round_ended(self, questions: Exchange[Glance]) -> None:
        self._is_asking = False
        self._silent = set(questions.silent)
        self._known = {peer: known for peer, known in self._known.items() if not self.members.gone(peer)}
        self._waiting.answer_all(self._report())

    def _report(self) -> HostsReport:
        has_ring = bool(self.possession.cluster)
        newcomers = [] if has_ring else self._peer.links.newcomers()
        own = self._glance(self._rounds.last)
        own = replace(own, hears=(*own.hears, *(member.peer for member in newcomers)))
        self._known[self.me] = own, self.effects.now
        others = (member for member in self.members.present() if member.peer != self.me)
        members = sorted([self.members.me, *others, *newcomers])
        index = {member.peer: at for at, member in enumerate(members)}
        current = {peer: glance for peer, (glance, _) in self._known.items() if glance.number == self._rounds.last}
        heard = {*current, *(peer for glance in current.values() for peer in glance.hears)}
        ring = self.possession.ring
        owners = {cidr: ring.owners(*cidr.range) if has_ring else {} for cidr in self.ranges.all}
        hosts = []
        areas = list(self._peer.usage.by_area().values()) if index.keys() - current.keys() else []
        for member in members:
            peer = member.peer
            if peer in current:
                shares = current[peer].shares
                age_s: int | None = (self.effects.now - self._known[peer][1]) // 1000
            else:
                counted = [area[peer] for area in areas if peer in area]
                shares = self._shares([count.usage for count in counted], Counter())
                age_s = oldest_s([count.age_s for count in counted])
            uses = _uses(self._known[peer][0]) if peer in self._known else {}
            shares = tuple(share for share in shares if share.range in owners)
            ranges = [_share(share, owners[share.range].get(peer, 0), uses.get(share.range)) for share in shares]
            hosts.append(self._host(member, self._state(member, peer in heard), ranges, age_s, index))
        changes = self.possession.ring_changes + sum(glance.commit for glance, _ in self._known.values())
        return HostsReport(self.settings.name, hosts, changes, self._refresh_ms / 1000, self._networks(), has_ring)

    def _networks(self) -> list[NetworkUseReport]:
        networks = self._census.networks
        reports = {name: NetworkUseReport(name, 0, 0) for name in sorted(networks.subnets)}
        for glance, _ in self._known.values():
            if glance.census:
                for counted in glance.census.networks:
                    if name := networks.of(counted.start):
                        reports[name].containers += counted.containers
                        reports[name].blocks += counted.blocks
        return list(reports.values())

    def _state(self, member: Member, is_heard: bool) -> HostState:
        if member.health is Health.DEAD:
            return "down"
        if not is_heard and member.peer in self._silent:
            return "silent"
        return "up" if member.standing is Standing.MEMBER else "leaving"

    def _host(
        self, member: Member, state: HostState, ranges: list[HostShareReport], age_s: int | None, index: dict[str, int]
    ) -> HostReport:
        peer, now = member.peer, self.effects.now
        down_s = self.members.unreachable_s(peer, now) if state == "down" else None
        host = HostReport(
            self.members.title(peer), peer, state, down_s, ranges, None, None, None, "", None, None, age_s
        )
        if peer not in self._known:
            return replace(host, version=self._peer.links.release(member) or "")
        glance, at_ms = self._known[peer]
        return replace(
            host,
            full_in_hours=round(glance.full_in_minutes / 60, 2) if glance.full_in_minutes else None,
            copies=glance.copies,
            copies_wanted=glance.copies_wanted,
            version=glance.version,
            hears=sorted(index[other] for other in glance.hears if other in index),
            age_s=(now - at_ms) // 1000,
            leases=glance.census.total.leases if glance.census and glance.census.total else None,
        )


def _uses(glance: Glance) -> dict[Cidr, Use]:
    uses = glance.census.ranges if glance.census else ()
    return {share.range: use for share, use in zip(glance.shares, uses, strict=False)}


def _share(share: Share, owned: int, use: Use | None) -> HostShareReport:
    """The host may have granted addresses since it counted."""
    leased, spare, resting, free = cut_down(owned, share.leased, share.spare, share.resting, share.free)
    containers, in_blocks = (use.containers, min(leased, use.in_blocks)) if use else (None, None)
    return HostShareReport(str(share.range), owned, leased, resting, spare, free, containers, in_blocks)
