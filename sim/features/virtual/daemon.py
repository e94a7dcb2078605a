"""`python -m sim groups`: virtual addresses on simulated hosts, with faults of their own (safety.md V1 to V5).

Here each host has what the core lacks: a daemon that repeats `KeepGroups`, and a kernel that ends the lifetime of
addresses, also of a daemon that was killed or is paused.
"""

import argparse
import json
import os
import sys
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import Any, override

from ringipam.api.cluster import Apply, Leave, Prime, RemovePeers
from ringipam.api.leases import Allocate
from ringipam.core.rng import Rng
from ringipam.errors import RingIpamError
from ringipam.features.virtual.messages import SUPPORT_MS
from ringipam.features.virtual.requests import GroupsToKeep, KeepGroups
from ringipam.features.virtual.voters import LOST_MS
from ringipam.model.address import address_text
from ringipam.model.plan import GROUP_PREFIX, Group, Plan
from sim.assembly import World
from sim.checkers import Checker, Violation
from sim.checkers.core.records import OneRecordAStep
from sim.plan import seeds
from sim.world.disk import CALM_DELAY_MS
from sim.world.requests import Request

KEEP_MS = 100
"""How often a daemon asks the core."""
LEFTOVER_MS = 3_000
"""How long a daemon leaves the addresses of the process before."""
LATE_MS = 1_000
"""How late a kernel may remove an address whose lifetime has ended."""
RATE_SPREAD = 100
"""Clocks run up to a tenth too fast or too slow, in per mille."""
TAKEOVER_MS = 8_000
"""How soon a group is up after a majority can talk."""
LEAST = 3
"""The fewest members that are left when hosts leave or are removed."""
TIMEOUT_MS = 60_000


class Kernels(Checker):
    """The daemon and the kernel of each host. Checks that no address of mode `majority` is up twice."""

    keep_ms = KEEP_MS

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.until: dict[str, dict[int, int]] = {name: {} for name in world.hosts}
        """Host → address → when its kernel removes it, in the world's time."""
        self.group_of: dict[tuple[str, int], str] = {}
        """Host and address → the group for which it was configured last."""
        self.unfit: dict[str, tuple[str, ...]] = {}
        self._own: dict[str, tuple[int, int, set[int]]] = {}
        """Host → the life of its process, when that began, and the addresses that it added."""
        self.changes: list[Request] = []
        """The requests of hosts to leave, and to remove hosts."""
        self.moves = 0
        self.shared: set[int] = set()
        """Addresses of mode `available`, which can be up on both sides of a partition."""
        self._rng = world.stream("kernels")
        self._waiting: dict[str, int] = {}
        """Host → the life of the process that has not answered its daemon yet."""
        self._had: dict[int, str] = {}
        world.watch(self)
        if not any(isinstance(checker, OneRecordAStep) for checker in world.checkers):
            world.watch(OneRecordAStep(world))  # only with groups does anything pass a record
        for number, name in enumerate(world.hosts):
            world.loop.after(number, self._keep, name)

    def up(self, address: int) -> list[str]:
        """The hosts on which an address is up."""
        return [name for name, until in self.until.items() if until.get(address, 0) > self.world.loop.now]

    def _keep(self, name: str) -> None:
        world, host = self.world, self.world.hosts[name]
        world.loop.after(self.keep_ms, self._keep, name)
        if host.up and host.paused_until <= world.loop.now and self._waiting.get(name) != host.life:
            self._waiting[name] = host.life
            present = frozenset(at for at, until in self.until[name].items() if until > world.loop.now)
            found = self.unfit.get(name, ())
            # Some only lack an interface for a part of their addresses.
            partly = dict.fromkeys(found, "a part is missing") if len(present) % 2 else {}
            world.ask(name, KeepGroups(present, tuple(group for group in found if group not in partly), partly))

    @override
    def answered(self, request: Request) -> None:
        if isinstance(request.verb, KeepGroups):
            answer: Any = request.answer
            stored = self.world.hosts[request.host].disk.durable.documents
            if isinstance(answer, GroupsToKeep):
                for group, *_ in answer.up:
                    if f"{GROUP_PREFIX}{group}" not in stored:
                        self.fail(f"{request.host} may have the group {group} up before it has stored it")
            self.world.loop.after(self._rng.below(5), self._apply, request, self.world.hosts[request.host].life)

    def _apply(self, request: Request, life: int) -> None:
        """Configure what the answer allows. Its times count from when the daemon asked."""
        world, host = self.world, self.world.hosts[request.host]
        if host.life != life:
            return
        if host.paused_until > world.loop.now:
            world.loop.at(host.paused_until, self._apply, request, life)
            return
        self._waiting.pop(host.name, None)
        answer: Any = request.answer
        if not isinstance(answer, GroupsToKeep):
            return
        until, kept = self.until[host.name], set()
        if self._own.get(host.name, (-1,))[0] != life:
            self._own[host.name] = life, world.loop.now, set()
        _, began_ms, own = self._own[host.name]
        elapsed_ms = host.clock.now(world.loop.now) - host.clock.now(request.asked_ms)
        for group, address, _, left_ms in answer.up:
            kept.add(address)
            seconds = (left_ms - elapsed_ms) // 1000
            if seconds > 0:
                lasts = host.clock.due(host.clock.now(world.loop.now) + 1000 * seconds) - world.loop.now
                own.add(address)
                is_new = until.get(address, 0) <= world.loop.now or self.group_of.get((host.name, address)) != group
                until[address] = world.loop.now + lasts + self._rng.below(LATE_MS)
                self.group_of[host.name, address] = group
                self.configured(host.name, address, is_new=is_new)
        for address in until.keys() - kept:
            if address in own or world.loop.now >= began_ms + LEFTOVER_MS:
                del until[address]

    def configured(self, name: str, address: int, *, is_new: bool) -> None:
        """A kernel has a new address, or keeps one for longer."""
        if self._had.get(address) != name:
            self.moves += 1
            self._had[address] = name
        others = [host for host in self.up(address) if host != name]
        if others and address not in self.shared:
            self.fail(f"{address_text(address)} is up on {name} and {' and '.join(others)}")


@dataclass(slots=True)
class Outcome:
    """A run in which groups were tried."""

    seed: int
    hosts: int
    faults: int
    moves: int
    longest_ms: int
    """The longest time until all groups were up again after the faults had ended."""


def run(seed: int, faults: int = 20, *, slow_disks: bool = False) -> Outcome:
    """Run hosts with groups through random faults. Raises Violation.

    With more than three hosts, some leave, are removed, or are away until other voters have replaced them.
    With `slow_disks`, a disk also becomes slow with each fault, and a container starts on its host.
    """
    hosts = 3 + seed % 4
    world = World(seed, hosts, "10.0.0.0/24", f"consensus={hosts}", checked=False, copies=2)
    kernels, rng = Kernels(world), world.stream("faults")
    names = list(world.hosts)
    for host in world.hosts.values():
        host.clock.set(world.loop.now, rate=1000 - RATE_SPREAD + rng.below(2 * RATE_SPREAD + 1))
    world.ask(names[0], Prime(10_000))
    world.run_until(lambda: all(host.peer and host.peer.cluster for host in world.hosts.values()), 20_000)
    groups = {
        f"g{number}": Group(
            (f"192.0.2.{number}/32",),
            prefer=rng.pick(["", *names]),
            mode="majority",
            failback=rng.chance(700),
            takeover_s=rng.pick([6.0, 7.0, 8.0]),
        )
        for number in range(1, 4)
    }
    world.ask(names[0], Apply(Plan(group=groups)))
    addresses = [place[0] for group in groups.values() for place in group.placed]
    longest = _await_groups(world, kernels, addresses)
    for number in range(faults):
        _strike(world, kernels, rng)
        if slow_disks:
            host = rng.pick(world.members())
            host.disk.delay_ms = 0, rng.between(500, 6_000)
            world.ask(host.name, Allocate(f"c{number}", None, TIMEOUT_MS))
        world.run_for(rng.between(100, 9_000))
        if rng.chance(300):
            _mend(world, kernels)
            longest = max(longest, _await_groups(world, kernels, addresses))
    _mend(world, kernels)
    return Outcome(seed, len(names), faults, kernels.moves, max(longest, _await_groups(world, kernels, addresses)))


def _strike(world: World, kernels: Kernels, rng: Rng) -> None:  # noqa: C901  # a line or two for each fault
    """Let one fault begin. `_mend` ends it."""
    names = [host.name for host in world.members()]
    name = rng.pick(names)
    host, now = world.hosts[name], world.loop.now
    kind = rng.below(12)
    if kind == 0 and host.up:  # the process is killed, the kernel goes on
        world.crash(name)
        world.loop.after(rng.below(6_000), world.restart, name)
    elif kind == 1:  # SIGSTOP, or an overloaded host
        host.paused_until = max(host.paused_until, now + rng.between(2_000, 8_000))
    elif kind == 2:  # a cable
        for other in names:
            if other != name:
                world.cut(name, other)
    elif kind == 3:  # packets in one direction only
        world.cut(name, rng.pick([other for other in names if other != name]), both=False)
    elif kind == 4:
        world.cut(name, rng.pick([other for other in names if other != name]))
    elif kind == 5:  # a health check
        kernels.unfit[name] = tuple(f"g{number}" for number in range(1, 4) if rng.chance(500))
    elif kind == 6:  # a flooded network
        for other in names:
            if other != name:
                world.network.slow(other, name, rng.between(500, 7_000))
    elif kind == 7:
        world.network.slow(name, rng.pick([other for other in names if other != name]), rng.between(500, 7_000))
    elif kind == 8:
        world.network.mend_all()
    elif len(names) > LEAST and host.up:
        if kind == 9:
            host.wanted = False
            kernels.changes.append(world.ask(name, Leave(TIMEOUT_MS, drop_leases=True)))
        else:
            world.crash(name)
        if kind == 10:
            host.wanted = False
            by = next(other for other in names if other != name)
            kernels.changes.append(world.ask(by, RemovePeers((host.settings.peer,), TIMEOUT_MS, off=True)))
        elif kind == 11:
            world.loop.after(rng.between(LOST_MS, LOST_MS + 20_000), world.restart, name)


def _mend(world: World, kernels: Kernels) -> None:
    world.network.mend_all()
    kernels.unfit.clear()
    longest_ms = max(host.disk.delay_ms[1] for host in world.hosts.values())
    if longest_ms > CALM_DELAY_MS[1]:
        for host in world.hosts.values():
            host.disk.heal()
        world.run_for(longest_ms)  # the commits that have begun
    for host in world.hosts.values():
        if not host.up and host.wanted:
            host.start()
    world.run_until(lambda: all(host.paused_until <= world.loop.now for host in world.hosts.values()), 30_000)
    # Hosts that leave or are removed no longer count as voters once all that they said has ended.
    while kernels.changes:
        world.run_until(lambda: not any(request.open for request in kernels.changes), 2 * TIMEOUT_MS)
        failed = [change for change in kernels.changes if change.lost or isinstance(change.answer, RingIpamError)]
        kernels.changes = [world.ask(change.host, change.verb) for change in failed if isinstance(change.verb, Leave)]
        dead = tuple(peer for change in failed if isinstance(change.verb, RemovePeers) for peer in change.verb.peers)
        if dead:  # one command for all, as a removal waits for every host that it does not name
            kernels.changes.append(world.ask(world.members()[0].name, RemovePeers(dead, TIMEOUT_MS, off=True)))
        world.run_for(2 * SUPPORT_MS)


def _await_groups(world: World, kernels: Kernels, addresses: list[int]) -> int:
    """Wait until every address is up, and return how long that took. Raises Violation if it takes too long."""
    since = world.loop.now
    world.run_until(lambda: all(kernels.up(address) for address in addresses), 2 * TAKEOVER_MS)
    took = world.loop.now - since
    if took > TAKEOVER_MS:
        missing = ", ".join(address_text(address) for address in addresses if not kernels.up(address))
        raise Violation("GroupsAreUp", f"at {world.elapsed_ms} ms: {missing or 'groups'} took {took} ms")
    return took


def add_parser(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = commands.add_parser("groups", help="virtual addresses: none is ever up on two hosts")
    parser.set_defaults(do=main)
    parser.add_argument("--seeds", type=seeds, default=range(100), metavar="A..B", help="both included; 0..99 without")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1)
    parser.add_argument("--slow-disks", action="store_true", help="a commit also takes up to 6 s on some hosts")
    parser.add_argument("--json", action="store_true", help="print the result as one JSON object")


def main(options: argparse.Namespace) -> int:
    """Exit status: 0 if no address was up twice and all groups came back in time, else 1."""
    found: list[Outcome] = []
    failed: dict[int, str] = {}
    with ProcessPoolExecutor(max(1, options.jobs)) as pool:
        outcomes = pool.map(partial(_tried, slow_disks=options.slow_disks), options.seeds)
        for seed, outcome in zip(options.seeds, outcomes, strict=True):
            if isinstance(outcome, str):
                failed[seed] = outcome
                print(f"seed {seed}: {outcome}", file=sys.stderr, flush=True)
            else:
                found.append(outcome)
            if (done := len(found) + len(failed)) % 100 == 0:
                print(f"{done} of {len(options.seeds)} seeds, {len(failed)} failed", file=sys.stderr, flush=True)
    moves = sum(outcome.moves for outcome in found)
    longest_ms = max((outcome.longest_ms for outcome in found), default=0)
    if options.json:
        print(
            json.dumps({"seeds": len(found) + len(failed), "failed": failed, "moves": moves, "longest_ms": longest_ms})
        )
    else:
        print(f"{len(found)} of {len(options.seeds)} seeds without a violation: addresses moved {moves} times")
        print(f"after faults, all groups were up again within {longest_ms / 1000:.1f} s")
    return 1 if failed else 0


def _tried(seed: int, *, slow_disks: bool) -> Outcome | str:
    try:
        return run(seed, slow_disks=slow_disks)
    except Violation as violation:
        return str(violation)
