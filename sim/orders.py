"""The operators' orders: remove dead hosts, let others leave, repair fenced ones, add ranges.

They repeat each order until it is carried out.
"""

from types import UnionType
from typing import cast, override

from ringipam.api.cluster import AddRange, Leave, Rejoin, RemovePeers, Resolve
from ringipam.api.leases import Release
from ringipam.core.peer import Peer
from ringipam.core.rng import Rng
from ringipam.core.settings import name_of
from ringipam.core.wire.members import Standing
from ringipam.errors import RequestError, RingIpamError
from ringipam.model.address import Cidr
from ringipam.model.lease import BLOCK, Lease
from sim.world.cluster import BareWorld
from sim.world.host import Host
from sim.world.listener import NoOrders
from sim.world.requests import Request

LOOK_MS = 2_000
TIMEOUT_MS = 15_000
RELEASE_MS = 100
"""How long an operator needs to release the blocks that keep a host from leaving."""
TWIN_MS = 12_000
"""How long after healing the second of two hosts with one identity is stopped. By then they have met."""
DECIDED_MS = 10_000
"""How long a host is fenced before an operator acts."""
TIDY = 700
"""The share of seeds, in per mille, in which all dead hosts are removed at the end."""


class Orders(NoOrders):
    def __init__(self, world: BareWorld) -> None:
        super().__init__()
        self.world = world
        self.tidies = False
        """Whether all dead hosts are removed at the end, not only those of a removal fault."""
        self.leaving: dict[str, str] = {}
        """Hosts that are to leave, and what they do afterwards: `stop`, `stay` or `rejoin`."""
        self.condemned: dict[str, None] = {}
        """Live hosts whose removal was ordered by mistake."""
        self._has_added = False
        self.adding: dict[Cidr, None] = {}
        """Ranges to be added. If two overlap, only one of them can be added."""
        self._open: dict[int, Request] = {}
        self._rng: Rng | None = None
        self._fenced_since: dict[str, int] = {}
        world.listeners.append(self._release_blocks)

    # ── orders ───────────────────────────────────────────────────────────────────────────────────

    def staying(self) -> list[Host]:
        """Hosts that have a ring and are to stay."""
        return [
            host
            for host in self.world.members()
            if host.name not in self.leaving
            and host.name not in self.condemned
            and host.settings.peer not in self.dead
            and host.has_ring
            and not host.fenced
        ]

    def kill(self, host: Host) -> None:
        """A host is dead for good, and its operator knows."""
        host.wanted = False
        self.world.crash(host.name)
        self.dead[host.settings.peer] = None
        self.leaving.pop(host.name, None)

    def condemn(self, host: Host, helpers: list[Host], after_ms: int, *, force: bool) -> None:
        """Remove a host that is alive."""
        self.condemned[host.name] = None
        for helper in helpers:
            verb = RemovePeers((host.settings.peer,), TIMEOUT_MS, off=True, force=force)
            self.world.loop.after(after_ms, self._ask, helper.name, verb)

    def remove(self, coordinator: str, *peers: str) -> None:
        """Remove hosts whose machines are off."""
        self._ask(coordinator, RemovePeers(peers, TIMEOUT_MS, off=True))

    def add(self, coordinator: str, new: Cidr) -> None:
        """Add a range to the cluster."""
        self.adding[new] = None
        self._has_added = True
        self._ask(coordinator, AddRange(new, TIMEOUT_MS))

    def try_to_remove(self, coordinator: str, peer: str) -> None:
        """Ask for a removal without `--off`."""
        self._ask(coordinator, RemovePeers((peer,), TIMEOUT_MS))

    def leave(self, host: Host, then: str, *, drop_leases: bool) -> None:
        self.leaving[host.name] = then
        self._ask(host.name, Leave(TIMEOUT_MS, drop_leases))

    def _release_blocks(self, request: Request) -> None:
        """A host with blocks refuses to leave. So the operator releases those that the error names, and asks again."""
        verb, error = request.verb, request.answer
        is_ordered = isinstance(verb, Leave) and verb.drop_leases and request.host in self.leaving
        if is_ordered and isinstance(error, RequestError):
            named = map(Lease.from_json, cast("list[dict[str, object]]", error.details.get("leases", ())))
            if blocks := [lease for lease in named if lease.class_ == BLOCK]:
                self.world.loop.after(RELEASE_MS, self._leave_without, request.host, blocks)

    def _leave_without(self, name: str, blocks: list[Lease]) -> None:
        if self.world.hosts[name].up and name in self.leaving:
            for block in blocks:
                self.world.ask(name, Release(block.id, lease=block.lease))
            self._ask(name, Leave(TIMEOUT_MS, drop_leases=True))

    def rejoin(self, host: Host, *, drop_leases: bool) -> None:
        """Let a host rejoin, unless a foreign ring is there: it would join the first ring that greets it."""
        foreign = self.world.hosts.get("foreign")
        if foreign is not None and foreign.wanted:
            foreign.wanted = False
            self.world.crash("foreign")
        self._ask(host.name, Rejoin(drop_leases=drop_leases))

    @override
    def renewed(self, host: Host, former: str) -> None:
        """A host has a new identity. The former one is to be removed."""
        self.dead[former] = None
        self.leaving.pop(host.name, None)
        self.condemned.pop(host.name, None)

    def _ask(self, name: str, verb: AddRange | Leave | RemovePeers | Rejoin | Resolve) -> None:
        if self.world.hosts[name].up:
            request = self.world.ask(name, verb)
            self._open[request.number] = request

    # ── after healing ────────────────────────────────────────────────────────────────────────────

    @override
    def begin(self) -> None:
        """Faults have ended. From now on repeat all orders until they are carried out."""
        self._rng = self.world.stream("orders")
        if (
            (self.tidies and self._rng.chance(TIDY))
            or self.dead
            or self.leaving
            or self.adding
            or self.world.doubts.lapses
            or self.world.doubts.copies
        ):
            for host in self.world.hosts.values():
                if not host.wanted and not host.stranger:
                    self.dead[host.settings.peer] = None
            self.dead.update(dict.fromkeys(sorted(self.world.lost_peers)))
        self._since = self.world.loop.now
        self.world.loop.after(LOOK_MS, self._look)

    @property
    @override
    def content(self) -> bool:
        """Whether all orders are carried out, as every member sees it."""
        world = self.world
        if any(host.fenced for host in world.members()) or self.leaving:
            return False
        if any(host.up and host.stranger and host.name in world.doubts.copies for host in world.hosts.values()):
            return False
        return not self._ghosts(world.members()) and not self._lacking(world.members()) and not self._withheld()

    def _withheld(self) -> list[str]:
        """The hosts that hold a new range back, or are bound to a coordinator that adds one."""
        disks = {host.name: host.disk.durable for host in self.world.members()} if self._has_added else {}
        return [name for name, disk in disks.items() if disk.suspended or disk.pledges]

    def _lacking(self, views: list[Host]) -> list[Cidr]:
        """The ranges to be added that one of these hosts lacks, unless it has an overlapping one instead."""
        known = [[Cidr(*found) for found in host.disk.durable.ranges.items()] for host in views if host.has_ring]
        return [new for new in self.adding if not all(_overlaps(new, ranges) for ranges in known)]

    def _ghosts(self, views: list[Host]) -> list[str]:
        """Peers to be removed, and removed ones that still own addresses, as any of these hosts sees it."""
        found: dict[str, None] = {}
        for host in views:
            stored = host.disk.durable
            if not stored.meta.get("cluster"):
                continue
            gone = {peer for peer, member in stored.members.items() if member.standing.gone}
            owners = {claim.owner for claim in stored.tokens.values()}
            found.update(dict.fromkeys(p for p in self.dead if (p in stored.members or p in owners) and p not in gone))
            found.update(dict.fromkeys(sorted(gone & owners)))
            found.update(
                dict.fromkeys(p for p in sorted(stored.members) if p not in gone and self._rejoin_was_abandoned(p))
            )
        return list(found)

    def _rejoin_was_abandoned(self, peer: str) -> bool:
        """Whether a host was about to rejoin as `peer`, and then was switched off or lost its disk.

        Members know the new peer by then. So every removal waits for its answer, unless it is removed too.
        """
        name = name_of(peer)
        if not any(name_of(dead) == name for dead in self.dead):
            return False
        host = self.world.hosts[name]
        meta = host.disk.durable.meta
        return not host.wanted or peer not in (host.settings.peer, meta.get("peer"), meta.get("successor"))

    def _look(self) -> None:
        world = self.world
        world.loop.after(LOOK_MS, self._look)
        if self.content:
            return
        self._open = {number: request for number, request in self._open.items() if request.open}
        self._stop_copies()
        for host in list(world.hosts.values()):
            if host.up and host.wanted and not host.stranger and host.fenced:
                self._mend(host)
        for name, then in list(self.leaving.items()):
            if world.hosts[name].wanted:
                self._continue_leaving(world.hosts[name], then)
            else:
                self.kill(world.hosts[name])  # it died before it had left
        self._remove_the_dead()
        self._add_ranges()

    def _stop_copies(self) -> None:
        for host in self.world.hosts.values():
            twin = host.stranger and host.name in self.world.doubts.copies
            if twin and host.wanted and self.world.loop.now - self._since > TWIN_MS:
                host.wanted = False
                self.world.crash(host.name)

    def _mend(self, host: Host) -> None:
        """Let a fenced host rejoin, or stop it for good if enough others are left."""
        assert self._rng is not None
        since = self._fenced_since.setdefault(host.settings.peer, self.world.loop.now)
        if self.world.loop.now - since < DECIDED_MS or self._asked(host.name, Rejoin):
            return
        left = host.standing is Standing.LEFT
        if left and self.leaving.get(host.name) == "stay":
            del self.leaving[host.name]
        elif left and host.name not in self.leaving:
            return
        elif (left and self.leaving[host.name] == "stop") or (len(self.staying()) >= 2 and self._rng.chance(300)):
            self.kill(host)
        else:
            self.rejoin(host, drop_leases=self._rng.chance(300))

    def _continue_leaving(self, host: Host, then: str) -> None:
        if host.standing.gone:
            return  # `_mend` decides what it does next
        if host.fenced or not host.up or self._asked(host.name, Leave):
            return
        doubtful = list(host.disk.durable.conflicts)
        if any(self._used_elsewhere(host, start, end) for start, end in doubtful):
            del self.leaving[host.name]  # it stays, as others still use addresses that it owns
            return
        assert host.peer is not None
        rivals = list(host.peer.state.displaced) if isinstance(host.peer, Peer) else host.peer.rivals
        for rival in rivals:
            self.world.ask(host.name, Release(rival.id, lease=rival.lease))
        for start, end in doubtful:
            self._ask(host.name, Resolve(start, end))
        self.leave(host, then, drop_leases=True)

    def _used_elsewhere(self, host: Host, start: int, end: int) -> bool:
        return any(
            start <= lease.at < end
            for other in self.world.hosts.values()
            if other is not host and other.wanted
            for lease in other.disk.durable.leases.values()
        )

    def _able(self) -> list[str]:
        """The members that can coordinate a removal or add a range."""
        return [
            host.name
            for host in self.world.members()
            if host.up and not host.fenced and host.standing is Standing.MEMBER and host.has_ring
        ]

    def _add_ranges(self) -> None:
        """Order missing ranges again, unless a request is pending."""
        able = self._able()
        if self.adding and able and not any(self._asked(name, RemovePeers | AddRange) for name in able):
            assert self._rng is not None
            for new in self._lacking([self.world.hosts[name] for name in able])[:1]:
                self.add(self._rng.pick(able), new)

    def _remove_the_dead(self) -> None:
        assert self._rng is not None
        world = self.world
        able = self._able()
        ghosts = self._ghosts([world.hosts[name] for name in able])
        if not ghosts or any(self._asked(name, RemovePeers) for name in able) or not able:
            return
        for coordinator in self._rng.shuffled(able)[: 2 if self._rng.chance(200) else 1]:
            known = [p for p in ghosts if p in world.hosts[coordinator].disk.durable.members]
            if known:
                self.remove(coordinator, *known)

    def _asked(self, name: str, verb: type | UnionType) -> bool:
        return any(request.host == name and isinstance(request.verb, verb) for request in self._open.values())

    @override
    def missing(self) -> str:
        """The orders that are not carried out, with the hosts' last answers, in words."""
        world = self.world
        fenced = {host.name: host.fenced for host in world.members() if host.fenced}
        asked = [r for r in world.requests.values() if isinstance(r.verb, AddRange | Leave | RemovePeers | Rejoin)]
        said = [f"{request.host}: {request.answer}" for request in asked if isinstance(request.answer, RingIpamError)]
        ghosts = self._ghosts(world.members())
        lacking = list(map(str, self._lacking(world.members())))
        wanted = f"to remove: {ghosts}; to add: {lacking}; not done on: {self._withheld()}; leaving: {self.leaving}"
        return f"{wanted}; fenced: {fenced}; said last: {said[-3:]}"


def _overlaps(new: Cidr, ranges: list[Cidr]) -> bool:
    return any(cidr.range.intersect(new.range) for cidr in ranges)
