"""Answers `status`, `ring`, `peers` and `conflicts`, with the JSON of docs/http.md."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from ringipam.address import ALL_ADDRESSES, Cidr, address_text
from ringipam.core.allocator import Allocator
from ringipam.core.disputes import Disputes
from ringipam.core.durable import Conflict
from ringipam.core.election import FOUNDED_ALONE, Election
from ringipam.core.leaving import Leaving
from ringipam.core.links import Links
from ringipam.core.needs import OWN
from ringipam.core.obstacles import Obstacles
from ringipam.core.part import Part, Verbs
from ringipam.core.planner import Planner
from ringipam.core.replication import Replication
from ringipam.core.resolutions import Resolutions
from ringipam.core.settings import name_of
from ringipam.core.state import State
from ringipam.core.usage import Usage
from ringipam.lease import STATIC, is_device, time_text
from ringipam.messages import Health, Member, Standing
from ringipam.verbs import Show


class Views(Part):
    def __init__(
        self,
        state: State,
        links: Links,
        election: Election,
        allocator: Allocator,
        obstacles: Obstacles,
        leaving: Leaving,
        disputes: Disputes,
        resolutions: Resolutions,
        replication: Replication,
        planner: Planner,
        usage: Usage,
        features: Sequence[Part],
    ) -> None:
        super().__init__(state)
        self._links = links
        self._election = election
        self._allocator = allocator
        self._obstacles = obstacles
        self._leaving = leaving
        self._disputes = disputes
        self._resolutions = resolutions
        self._replication = replication
        self._planner = planner
        self._usage = usage
        self._features = features

    def verbs(self) -> Verbs:
        return {Show: self._show}

    def _show(self, request: int, what: Show) -> None:
        shown = {
            Show.STATUS: self.status,
            Show.RING: self.ring,
            Show.PEERS: self.peers,
            Show.CONFLICTS: self.in_doubt,
            Show.PLAN: self._planner.show,
            Show.USAGE: self._usage.show,
            Show.MACHINES: lambda: next(one for one in self._features if type(one).__name__ == "Machines").show(),
            Show.GROUPS: lambda: next(one for one in self._features if type(one).__name__ == "GroupReports").show(),
        }
        self.effects.reply(request, shown[what]())

    def status(self) -> dict[str, object]:
        obstacle = self._obstacles.of_default()
        state, reason = self._state(obstacle)
        ranges = [self._figures(one, self.members.me) for one in self.ranges.all]
        return {
            "peer": _name(self.me),
            "ranges": ranges,
            **self._totals(ranges, "owned", "free", "range_free"),
            "subnet": " ".join(dict.fromkeys(str(source.subnet) for source in self.ranges.default)),
            "cluster": self.possession.cluster or None,
            "state": state,
            "reason": reason,
            "serving": not obstacle,
            "leases": len(self.leases) + self._devices(),
            "routes": self.settings.routes,
            "copies": {"wanted": self.settings.copies, "hosts": list(map(name_of, self._replication.holders))},
            "peers": self._health(),
            "pending": self._allocator.describe_requests(),
            "warnings": [
                *self.effects.warnings.values(),
                *self._links.refusals(alone=True).values(),
                *self._doubts(),
                *self.shared.warnings(),
                *(text for part in self._features for text in part.warnings()),
            ],
        }

    def _devices(self) -> int:
        """How many addresses were claimed here for devices."""
        pools = (pool.subnet.range for pool in self.pools.all.values() if not pool.managed)
        found = (lease for span in pools for lease in self.register.held_within(*span))
        return sum(is_device(lease) and lease.host == self.settings.name for lease in found)

    def _figures(self, one: Cidr, member: Member) -> dict[str, object]:
        """How many addresses of a range a host has; for this host also how many are free on all reachable hosts."""
        if member.peer == self.me:
            return {
                "range": str(one),
                "owned": sum(owned.size for owned in self.possession.possessed(*one.range)),
                "free": dict(self.use.available())[one.start],
                "range_free": self.use.free_of(one),
            }
        owned = self.possession.ring.owners(*one.range).get(member.peer, 0)
        return {"range": str(one), "owned": owned, "free": dict(member.free).get(one.start, 0)}

    def _totals(self, ranges: list[dict[str, Any]], *keys: str) -> dict[str, int]:
        """Sums over the default ranges only, as an IPv6 range would hide a full IPv4 range."""
        chosen = [shown for one, shown in zip(self.ranges.all, ranges, strict=True) if self._is_default(one)]
        return {key: sum(shown[key] for shown in chosen) for key in keys}

    def _state(self, obstacle: str) -> tuple[str, str | None]:
        """The state of this host and its reason."""
        if self.members.me.standing is Standing.LEFT:
            return "left", self.history.fenced
        if self.history.fenced:
            return "fenced", self.history.fenced
        if refusals := self._links.refusals(alone=False):
            # Hosts of the same foreign ring are refused for the same reason: show it once.
            reasons = {text.removeprefix(name_of(peer)): text for peer, text in refusals.items()}
            return "refusing", "; ".join(reasons.values())
        if self.history.on_hold:
            return "idle", self.history.on_hold
        if self.members.me.standing is Standing.LEAVING:
            return "idle", f"leaving the ring, waiting for {self._leaving.waiting_for()}"
        if not obstacle:
            return "ready", None
        if self.possession.complete():
            default = [one for one in self.ranges.all if self._is_default(one)]
            left = not default or (not self.pools.all and any(map(self.use.free_of, default)))
            return "electing" if left else "no_space", obstacle
        if self.possession.cluster:
            return "electing", "learning the ring from its members"
        if self._election.needed:
            return "electing", self._election.explain()
        return "idle", "no ring yet; it is formed when an address is first needed, or by `ringipam prime`"

    def _doubts(self) -> list[str]:
        """Warnings about members, conflicts, and addresses that cannot be issued yet."""
        members = self.members
        found = [FOUNDED_ALONE] if self._election.only_member and not self._links.refusals(alone=False) else []
        former = {peer: after for peer in members.others() if (after := self.shared.successor_of(peer))}
        found += [
            f"two hosts are called {name}: on one of them run `ringipam leave`, then start it with an empty data"
            " directory and another --name"
            for name in sorted(self.shared.namesakes)
            if sum(name_of(peer) == name for peer in (self.me, *members.others())) > 1
        ]
        if former:
            # One command for all, as a removal waits for every member that it does not name.
            peers = " ".join(former)
            came_back = ", ".join(f"{peer} came back as {after}" for peer, after in former.items())
            found.append(
                f"{came_back} and may have lost leases. Once nothing there uses an address that `ringipam list` there"
                " does not show (claim it again, or stop that), free the old ranges:"
                f" `ringipam remove-peer {peers} --off`"
            )
        found += [
            f"{peer} is gone and still owns addresses: `ringipam remove-peer {peer} --off` again"
            for peer in self.possession.ring.owners()
            if members.gone(peer)
        ]
        if members.not_upgraded:
            names = ", ".join(dict.fromkeys(map(name_of, members.not_upgraded)))
            found.append(
                f"{names} has not been heard since this host was upgraded: upgrade it too. Until then nobody can be"
                " removed, on the upgraded hosts or on the others"
            )
        if self.ranges.not_added:
            found.append(
                f"{self.ranges.not_added} had no ring before the upgrade, so no addresses are issued there: once all"
                f" hosts are upgraded, run ringipam range add {self.ranges.not_added}"
            )
        if self.possession.conflicts:
            found.append(f"{len(self.possession.conflicts)} ranges are in doubt: see `ringipam conflicts`")
        if added := self.possession.count_withheld(*ALL_ADDRESSES):
            found.append(f"{added} addresses of a range that was added here wait until another host has stored it")
        if waiting := self.possession.suspended.size - added:
            found.append(
                f"{waiting} addresses that a removed host granted wait for the end of its removal: if that is over,"
                " remove the host again"
            )
        for coordinator, pledge in self.members.pledges.items():
            if coordinator != self.me and not pledge.targets:
                found.append(f"{coordinator} is adding a range: removals and other new ranges wait until that is done")
            elif coordinator != self.me:
                names = ", ".join(map(name_of, pledge.targets))
                found.append(f"bound to the removal of {names} by {coordinator}: if that host is dead, remove it too")
        if carried := len(self._disputes.carried()):
            found.append(
                f"{carried} addresses that are leased here belong to other hosts. This host asks for them, and until"
                " then they are in doubt: see `ringipam conflicts`"
            )
        return found

    def _is_default(self, one: Cidr) -> bool:
        """Whether an address comes from this range if the caller names no subnet."""
        return any(one.range.intersect(source.subnet.range) for source in self.ranges.default)

    def _health(self) -> dict[str, int]:
        states = [m.health for m in self.members.all() if m.peer != self.me and not m.standing.gone]
        return {health.name.lower(): states.count(health) for health in Health}

    def ring(self) -> dict[str, object]:
        """The ring. It is the same on all hosts when gossip has converged."""
        segments = self.possession.ring.segments() if self.possession.cluster else ()
        return {
            "ranges": list(map(str, self.ranges.all)),
            "cluster": self.possession.cluster or None,
            "tokens": [
                {
                    "first": address_text(start),
                    "last": address_text(end - 1),
                    "size": end - start,
                    "owner": claim.owner,
                    "epoch": claim.epoch,
                    "version": claim.version,
                    "writer": claim.writer,
                }
                for start, end, claim in segments
                if claim.owner or self.ranges.of(start) is not None  # outside of the ranges nobody owns anything
            ],
        }

    def peers(self) -> dict[str, object]:
        shown = []
        newcomers = [self._links.member(peer) for peer in self._links.without_ring() if peer not in self.members]
        for member in sorted([*self.members.all(), *newcomers]):
            if member.peer == self.me or (member.standing.gone and not member.address):
                continue
            linked = self._links.link_to(member.peer) is not None
            ranges = [self._figures(one, member) for one in self.ranges.all]
            silent_s = 0 if member.health is Health.ALIVE else self.members.unreachable_s(member.peer, self.effects.now)
            shown.append(
                {
                    **_name(member.peer),
                    "address": member.address,
                    "state": _state_of(member),
                    **self._totals(ranges, "owned", "free"),
                    "ranges": ranges,
                    "last_seen_s": silent_s,
                    "linked": linked,
                    "protocol": self._links.protocol(member.peer) if linked else None,
                    "ignored": self._links.ignored(member.peer) if linked else 0,
                }
            )
        return {"peers": shown}

    def in_doubt(self) -> dict[str, object]:
        shown: list[dict[str, object]] = [
            {
                "first": address_text(conflict.start),
                "last": address_text(conflict.end - 1),
                "peers": list(conflict.peers),
                "leases": [lease.as_json() for lease in self.use.held(conflict.start, conflict.end)],
                "since": time_text(self.effects.date(conflict.since_ms)),
                "advice": self._advice(conflict),
            }
            for conflict in sorted((*self.possession.conflicts.values(), *self._disputes.carried()))
        ]
        shown += [one for part in self._features for one in part.conflicts()]
        shown += self._own_addresses()
        return {"conflicts": shown + [self._stranger(at) for at in self.strangers.taken if self.use.stranger(at)]}

    def _own_addresses(self) -> Iterator[dict[str, object]]:
        """The addresses that were leased here, and that another host has got by itself since."""
        for address, need in self.strangers.needed.items():
            lease = self.leases.at(address) or self.leases.block_over(address)
            is_known = lease is None or lease.class_ == STATIC or lease.foreign
            if need.use == OWN and lease is not None and not is_known:
                yield {
                    "first": address_text(address),
                    "last": address_text(address),
                    "peers": [],
                    "leases": [lease.as_json()],
                    "since": time_text(lease.since),
                    "used_by": str(need),
                    "advice": f"{need.host} has the address of {lease.id} itself: give one of them another address",
                }

    def _stranger(self, address: int) -> dict[str, object]:
        since = self.effects.date(self.strangers.taken[address].since_ms)
        return {
            "first": address_text(address),
            "last": address_text(address),
            "peers": [],
            "leases": [],
            "since": time_text(since),
            "used_by": self.use.stranger(address),
            "advice": "addresses that something uses without a lease are issued to nobody. If an answer is wrong, run"
            " `ringipam conflicts resolve ADDRESS`",
        }

    def _advice(self, conflict: Conflict) -> str:
        waits_for = self._resolutions.waits_for(conflict.start, conflict.end)
        removed = next((peer for peer in conflict.peers if peer in self.members.still_running), "")
        remove = f"run `ringipam remove-peer {removed} --off` again" if removed else "remove it"
        if waits_for:
            return (
                f"resolved by hand; it is issued again once {' and '.join(waits_for)} was heard and did not object. If"
                f" that host is off for good, {remove}"
            )
        if removed:
            return (
                f"{name_of(removed)} was removed while it was running: run `ringipam rejoin` there, and then `ringipam"
                f" conflicts resolve`. If it has rejoined, or is off for good, {remove}"
            )
        for address, rival in self.history.rivals.items():
            if conflict.start <= address < conflict.end:
                return (
                    f"{rival.id} had it before the data of this host was lost, and may still use it. Restart one of"
                    " the two, then run `ringipam conflicts resolve ADDRESS --take` here"
                )
        return (
            f"shown by {conflict.source}; nothing is issued there. If two containers use an address, `ringipam release`"
            " one of them. Then `ringipam conflicts resolve` it: first with --take on the host whose container keeps"
            " it, then on the others"
        )


def _state_of(member: Member) -> str:
    return (member.health if member.standing is Standing.MEMBER else member.standing).name.lower()


def _name(peer: str) -> dict[str, object]:
    return {"name": name_of(peer), "uid": peer.rpartition(".")[2]}
