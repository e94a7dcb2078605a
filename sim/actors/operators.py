"""Operators who know only what ringipam shows them, and which machines are switched off.

They look at one host after the other, and follow docs/operations/ and the advice in the answers. They need a while,
and now and then begin on the wrong host.
"""

import re
from collections.abc import Callable
from functools import partial
from typing import Any, override

from ringipam.api.cluster import AddRange, Connect, Leave, Rejoin, RemovePeers, Resolve
from ringipam.api.leases import ClaimAddress, LeaseList, Leases, Release
from ringipam.api.request import Answer, Verb
from ringipam.api.views import ShowConflicts, ShowPeers, ShowStatus
from ringipam.core.peer import Peer
from ringipam.core.rng import Rng
from ringipam.core.settings import name_of
from ringipam.errors import NotReadyError, RequestTimeoutError, RingIpamError
from ringipam.model.address import parse_address
from ringipam.model.lease import VIA, Lease, spare_pool
from sim.assembly import World
from sim.faults.fault import crash_for
from sim.orders import DECIDED_MS, TIMEOUT_MS, Orders
from sim.world.host import Host
from sim.world.names import UNLUCKY
from sim.world.requests import Request

ROUND_MS = 2_000
"""The mean time between two looks at a host, by any operator."""
STALE_MS = 12_000
"""How long a conflict is shown before somebody does something about it. After a rejoin, most end by themselves."""
WRONG = 200
"""How often an operator begins on the wrong host, in per mille."""
HASTY, PARTED_MS = 400, 40_000
"""The share of runs, in per mille, in which daemons stop while a conflict is resolved, and for how long.

That is longer than the addresses rest."""
MOVABLE = ("container", "static", "user", "machine")
ADVISED = re.compile(r"`ringipam remove-peer ([^`]+) --off`")
RENAMED = re.compile(r"by its old name, run `ringipam claim (\S+) (\S+)/(\d+)`")
BUSY = re.compile(r"(\S+?)(?: coordinates another change)? \(if that lasts, try there\)")
OUTLIVING = "gets these leases back"
HOLDER = re.compile(r"(\S+) \(([^/)]+)")

Then = Callable[[Any], None]


class Operators(Orders):
    world: World

    def __init__(self, world: World, given_up: tuple[str, ...]) -> None:
        super().__init__(world)
        self._given_up = list(given_up)
        """The hosts of a second ring, which are to join the first."""
        self._draw: Rng = world.stream("operators")
        self._then: dict[int, tuple[Then, bool]] = {}
        self._seen_ms: dict[tuple[str, str, str], int] = {}
        """Host, and first and last address of a conflict → since when it was shown there."""
        self._acted_ms: dict[str, int] = {}
        """What somebody did last, and when. Nobody repeats it at once."""
        self._former_peers: set[str] = set()
        """The peers that `rejoin` has advised to remove."""
        self._is_hasty = self._draw.chance(HASTY) and not world.keeps_assumptions
        world.listeners.append(self._answered)
        world.loop.after(ROUND_MS, self._round)

    # ── answers ──────────────────────────────────────────────────────────────────────────────────

    def _run(self, host: str, verb: Verb, then: Then = lambda answer: None, *, thinks: bool = True) -> None:
        """Run a command, and go on when it has succeeded."""
        if self.world.hosts[host].up:
            request = self.world.ask(host, verb)
            if request.answered_ms is None:
                self._then[request.number] = then, thinks
            else:
                self._go_on(request.answer, then, thinks)

    def _answered(self, request: Request) -> None:
        if isinstance(request.verb, AddRange) and not isinstance(request.answer, RequestTimeoutError | NotReadyError):
            self.adding.pop(request.verb.range, None)  # it is there, or can never be added
        if isinstance(request.verb, RemovePeers) and (busy := BUSY.search(str(request.answer))):
            self.world.loop.after(ROUND_MS, self._remove_there, busy[1], request.verb)
        then = self._then.pop(request.number, None)
        if then is not None:
            self._go_on(request.answer, *then)

    def _remove_there(self, name: str, verb: RemovePeers) -> None:
        if self.world.healing and name in self.world.hosts:  # during the faults, a machine may have been switched on
            self._run(name, verb)

    def _go_on(self, answer: Answer, then: Then, thinks: bool) -> None:
        if not isinstance(answer, RingIpamError):
            self.world.loop.after(1 + self._draw.below(ROUND_MS) * thinks, then, answer)

    def _is_due(self, what: str) -> bool:
        """Whether nobody has done the same a short while ago."""
        now = self.world.loop.now
        if now < self._acted_ms.get(what, 0) + 2 * TIMEOUT_MS:
            return False
        self._acted_ms[what] = now
        return True

    # ── one look after the other ─────────────────────────────────────────────────────────────────

    @override
    def begin(self) -> None:
        """All hosts that are off are removed now, unless that is no part of this run."""
        super().begin()
        self.is_tidying = True

    is_tidying = False

    @override
    def _look(self) -> None:
        """Nobody looks into the hosts."""

    def _round(self) -> None:
        up = [host for host in self.world.hosts.values() if host.up and not host.stranger]
        self.world.loop.after(1 + self._draw.below(2 * ROUND_MS) // max(1, len(up)), self._round)
        if self.world.healing:
            self._stop_copies()
        self._given_up = [name for name in self._given_up if not self._is_off(name)]
        for name in [name for name in self.leaving if self._is_off(name)]:
            del self.leaving[name]  # it is removed instead
        if up:
            host = self._draw.pick(up)
            self._run(host.name, ShowStatus(), partial(self._tend, host))

    def _tend(self, host: Host, status: dict[str, Any]) -> None:
        name, state = host.name, status["state"]
        if name in self.leaving and state != "left":
            if self._is_due(f"leave {name}"):
                self._run(name, Leave(TIMEOUT_MS, drop_leases=True))
        elif state == "left":
            self._has_left(host)
        elif state == "fenced":
            since = self._fenced_since.setdefault(host.settings.peer, self.world.loop.now)
            if self.world.loop.now - since >= DECIDED_MS and self._is_due(f"rejoin {name}"):
                self._run(name, Rejoin(), partial(self._rejoined, name))
        elif self._is_next_to_change(name):
            self._join_first_ring(name, status)
        else:
            if name in self._given_up:  # with an empty disk, it can have joined the first ring by itself
                self._join_first_ring(name, status)
            self._run(name, ShowConflicts(), partial(self._settle, name))
            self._run(name, ShowPeers(), partial(self._remove_dead, name, status))
            self._confirm_renamed(name, status)
        if self.adding and state in ("ready", "no_space") and self._is_due("add a range"):
            self._run(name, AddRange(self._draw.pick(list(self.adding)), TIMEOUT_MS))

    def _rejoined(self, name: str, answer: dict[str, Any]) -> None:
        if answer["next"]:
            self._former_peers.add(answer["from"])
        elif answer["once"] and not (self.world.hosts[name].up or self._is_off(name)):
            self.world.loop.after(ROUND_MS, self._rejoined, name, answer)  # `list` works again after the restart
        elif answer["once"]:
            self._stop_unlisted([name], lambda: None)

    def _has_left(self, host: Host) -> None:
        match self.leaving.pop(host.name, ""):
            case "stop":
                host.wanted = False
                self.world.crash(host.name)
            case "rejoin":
                self._run(host.name, Rejoin())
            case _:  # it stays as it is
                pass

    # ── two rings ────────────────────────────────────────────────────────────────────────────────

    def _is_next_to_change(self, name: str) -> bool:
        """Operators notice a second ring only when both have been in use for a while."""
        return name in self._given_up[:1] and self.world.elapsed_ms > 2 * DECIDED_MS

    def _join_first_ring(self, name: str, status: dict[str, Any]) -> None:
        """Follow "Two rings" on one host of the second ring: connect, rejoin, compare its containers, and go on."""
        stay = [other for other in self.world.members() if other.name not in self._given_up and other.up]
        if not stay:
            return

        def compare(other: dict[str, Any]) -> None:
            if name not in self._given_up:
                return
            if not status["cluster"]:
                return
            if status["cluster"] == other["cluster"]:
                self._stop_unlisted([name], partial(self._has_changed, name))
            elif self._is_next_to_change(name) and self._is_due(f"connect {name}"):
                self._run(name, Connect(stay[0].settings.address))
                self.world.loop.after(3_000, self._run, name, Rejoin())

        self._run(stay[0].name, ShowStatus(), compare)

    def _confirm_renamed(self, name: str, status: dict[str, Any]) -> None:
        """Repeat the claims of machines that have become devices, so that their former names work again."""
        for device, address, length in RENAMED.findall(" ".join(status["warnings"])):
            if self._is_due(f"confirm {address}"):
                self._run(name, ClaimAddress(device, parse_address(address), int(length), TIMEOUT_MS))

    def _has_changed(self, name: str) -> None:
        if name in self._given_up:
            self._given_up.remove(name)
            self.world.mark("a host has changed to the other ring")

    # ── dead hosts and former peers ──────────────────────────────────────────────────────────────

    def _remove_dead(self, name: str, status: dict[str, Any], answer: dict[str, Any]) -> None:
        """Remove the peers of machines that are off, and those that `status` advises to remove."""
        peers = {f"{member['name']}.{member['uid']}": member for member in answer["peers"]}
        advised = {peer for text in status["warnings"] for found in ADVISED.findall(text) for peer in found.split()}
        off = {peer for peer, member in peers.items() if _is_silent(member) and self._is_off_for_good(peer, member)}
        if self.is_tidying:
            off |= {peer for peer in self._former_peers & peers.keys() if peers[peer]["state"] == "dead"}
        else:
            off &= self.dead.keys()
        gone = sorted(advised | off)
        if not gone or not self._is_due("remove"):
            return
        former = sorted({name_of(peer) for peer in gone if not self._is_off(name_of(peer))})
        for other in former:
            if not self.world.hosts[other].up:
                return  # nobody can compare its containers now
        self._stop_unlisted(former, lambda: self._run(name, RemovePeers(tuple(gone), TIMEOUT_MS, off=True)))

    def _is_off_for_good(self, peer: str, shown: dict[str, Any]) -> bool:
        """A clone has the name of its original, and another address. The original may be the same peer."""
        machine = self.world.hosts.get(shown["address"].partition(":")[0])
        if machine is not None and machine.stranger and self._is_off(machine.name):
            return self._is_off(shown["name"]) or self.world.hosts[shown["name"]].settings.peer != peer
        return self._is_off(shown["name"])

    def _is_off(self, name: str) -> bool:
        host = self.world.hosts.get(name)
        return host is None or (not host.up and not host.wanted)

    def _stop_unlisted(self, hosts: list[str], then: Callable[[], None]) -> None:
        """Stop the containers and services of these hosts that neither `list` nor `status` shows there."""
        if not hosts:
            then()
            return
        name, features = hosts[0], self.world.features
        assert features is not None

        def stop(status: Request, answer: LeaseList) -> None:
            assert features is not None
            listed = {(lease.id, lease.at) for lease in answer.leases} | _outliving(status.answer)
            for use in features.uses.on(name):
                if (use.holder, use.span.start) not in listed:
                    self.world.mark("a container that was not listed was stopped")
                    features.uses.stop(use)
            for stopper in features.uses.stoppers:
                stopper(name, listed)
            self._stop_unlisted(hosts[1:], then)

        if self._is_off(name):
            self._stop_unlisted(hosts[1:], then)
        elif self.world.hosts[name].up:
            self._run(name, Leases(), partial(stop, self.world.ask(name, ShowStatus())))

    @override
    def remove(self, coordinator: str, *peers: str) -> None:
        """As in `Orders`, but the containers of living hosts are compared first."""
        former = sorted({name_of(peer) for peer in peers if not self._is_off(name_of(peer))})
        self._stop_unlisted(former, lambda: self._run(coordinator, RemovePeers(peers, TIMEOUT_MS, off=True)))

    # ── conflicts ────────────────────────────────────────────────────────────────────────────────

    def _settle(self, name: str, answer: dict[str, Any]) -> None:
        """Look who has the addresses of the oldest conflict that `ringipam conflicts` shows."""
        if self._is_hasty and not self.world.healing:  # the end of the faults would cut the haste short
            return
        for shown in answer["conflicts"]:
            key = name, shown["first"], shown["last"]
            since = self._seen_ms.setdefault(key, self.world.loop.now)
            removed = ADVISED.findall(shown["advice"])
            if removed and self._is_off(name_of(removed[0])) and self._is_due("remove"):
                self.remove(name, *removed)
            is_patient = not self._draw.chance(WRONG)
            waits = "resolved by hand" in shown["advice"] or not shown["peers"] or (bool(removed) and is_patient)
            if self._is_hasty and self._is_worst(name, shown):
                self._resolve_in_haste(name, shown)
                return
            if not waits and self.world.loop.now - since >= STALE_MS and self._is_due(f"resolve {shown['first']}"):
                del self._seen_ms[key]
                self._run(name, Leases(cluster=True), partial(self._decide, name, shown))
                return

    def _decide(self, name: str, shown: dict[str, Any], answer: LeaseList) -> None:
        """Release one of two leases of an address. Then resolve the conflict where it is kept, and on the others."""
        start, end = parse_address(shown["first"]), parse_address(shown["last"]) + 1
        held: dict[int, list[Lease]] = {}
        for lease in answer.leases:
            both = lease.span.start < end and start < lease.span.end
            if both:
                held.setdefault(max(start, lease.at), []).append(lease)
        self.world.mark("operators have resolved a conflict")
        lost = shown.get("lost_leases", ())
        steps: list[tuple[str, Verb]] = [(name, Release(lease["id"], lease=lease["lease"])) for lease in lost]
        for address, leases in held.items():
            # It is often easiest to give another address to a container. Groups and spare addresses are not released.
            movable = sorted(
                (lease for lease in leases if lease.class_ in MOVABLE), key=lambda lease: -MOVABLE.index(lease.class_)
            )
            movable = self._draw.shuffled(movable) if self._draw.chance(500) else movable
            while len(leases) > 1 and movable:
                ended = movable.pop()
                leases.remove(ended)
                steps.append((ended.host, Release(ended.id, ended.at)))
            for spare in [lease for lease in leases if spare_pool(lease.id)]:
                if len(leases) > 1 and spare.host in self.world.hosts:
                    leases.remove(spare)
                    self._stop_service(spare, answer)
            if leases[0].host in self.world.hosts:
                steps.append((leases[0].host, Resolve(address, min(end, leases[0].span.end), take=True)))
        if self._draw.chance(WRONG):
            steps.insert(0, (name, Resolve(start, end, take=self._draw.chance(500))))
        steps += [(host, Resolve(start, end)) for host in sorted({name, *map(name_of, shown["peers"])})]
        delay = 0
        for host, verb in steps:
            if host in self.world.hosts:
                delay += 1 + self._draw.below(ROUND_MS)
                self.world.loop.after(delay, self._resolve if isinstance(verb, Resolve) else self._run, host, verb)

    def _stop_service(self, spare: Lease, listed: LeaseList) -> None:
        """Stop what uses a spare address in conflict. Its host then gives it up."""
        assert self.world.features is not None
        kept = {(lease.id, lease.at) for lease in listed.leases if lease.host == spare.host and lease is not spare}
        for stopper in self.world.features.uses.stoppers:
            stopper(spare.host, kept)

    def _resolve(self, host: str, verb: Resolve) -> None:
        """If a device answers for the address, the command asks whether to ignore that. Nobody agrees."""

        def unless_a_device(answer: dict[str, Any]) -> None:
            others = (shown["first"] for shown in answer["conflicts"] if "used_by" in shown)
            if verb.end - verb.start > 1 or verb.start not in map(parse_address, others):
                self._run(host, verb)

        self._run(host, ShowConflicts(), unless_a_device, thinks=False)

    def _is_worst(self, name: str, shown: dict[str, Any]) -> bool:
        """Whether this host owns an address in conflict that a container elsewhere has.

        This looks into the hosts, only to pick the worst moment for a mistake.
        """
        host = self.world.hosts[name]
        features = self.world.features
        address = parse_address(shown["first"])
        assert features is not None
        ring = host.peer.ring if host.peer is not None else None
        parties = set(map(name_of, shown["peers"])) - {name}
        is_used = any(address in use.span for party in parties for use in features.uses.on(party))
        return is_used and ring is not None and ring.at(address).owner == host.settings.peer

    def _resolve_in_haste(self, name: str, shown: dict[str, Any]) -> None:
        """Release what this host has, resolve the conflict, and ask for the address. Just then, other daemons stop."""
        self._is_hasty = False
        self.world.mark("a conflict was resolved while its hosts were parted")
        self.world.disturbed()
        for party in sorted((self.world.hosts.keys() - {name}) & set(map(name_of, shown["peers"]))):
            crash_for(self.world, party, PARTED_MS)  # its containers go on, and none is released
        for lease in shown["leases"]:
            self._run(name, Release(lease["id"], parse_address(lease["address"])))
        first, length = parse_address(shown["first"]), self.world.address_range.prefix_len
        self._run(name, Resolve(first, parse_address(shown["last"]) + 1))
        self._run(name, ClaimAddress(f"{UNLUCKY}-in-haste", first, length, PARTED_MS, labels={VIA: "cni"}, is_new=True))

    @property
    @override
    def content(self) -> bool:
        """Whether nothing is left to do. Only this looks into the hosts."""
        conflicts = any(host.disk.durable.conflicts for host in self.world.members())
        peers = (host.peer for host in self.world.members() if isinstance(host.peer, Peer))
        is_shown = conflicts or any(peer.disputes.carried() for peer in peers)
        return super().content and not self._given_up and not is_shown


def _is_silent(peer: dict[str, Any]) -> bool:
    """A host that dies while it leaves is still shown as leaving."""
    return bool(peer["state"] == "dead" or (peer["state"] == "leaving" and peer["last_seen_s"]))


def _outliving(status: object) -> set[tuple[str, int]]:
    """The holders and addresses that a host gets back with the removal of its old peer."""
    warnings = status["warnings"] if isinstance(status, dict) else ()
    named = HOLDER.findall(" ".join(text for text in warnings if OUTLIVING in text))
    return {(holder, parse_address(address)) for holder, address in named}
