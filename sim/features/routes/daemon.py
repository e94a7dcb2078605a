"""The command `prefixes`: hosts on drawn topologies take no address and no path that is not theirs (safety.md S37).

A run has three rounds. In each, an operator changes something, and then hosts join, crash and are cut off while paths
come and go and users ask for addresses. Then the ring settles, and is judged (oracle.py).
"""

import argparse
import traceback
from collections.abc import Callable
from dataclasses import replace

from ringipam.api.cluster import AddRange, Apply, Leave, Prime, RemovePeers, UsePrefix
from ringipam.api.host import NoteRouter, NoteSubnet
from ringipam.api.leases import Allocate, AllocateAll, AllocateBlock, ClaimAddress, Release
from ringipam.api.request import Verb
from ringipam.api.views import ShowStatus, StatusReport
from ringipam.errors import RingIpamError
from ringipam.model import plan
from ringipam.model.address import Cidr, address_text
from ringipam.model.lease import CONTAINER, RETURNED_BY, VIA
from sim.assembly import World
from sim.checkers.base import Violation
from sim.checkers.leases.twice import NoAddressLeasedTwice
from sim.features.campaign import make_command
from sim.features.routes.keepers import Keeper
from sim.features.routes.kernels import Fact, Kind
from sim.features.routes.oracle import CHECKS, NoForeignAddressIsIssued, NoPathIsLost, NotAllIsRefused
from sim.features.routes.topologies import ADDED, FIRST, Topology
from sim.features.routes.truth import EXEMPTIONS, POOLS, TOLD, Truth, addresses, covers
from sim.plan import Plan, Result
from sim.world.host import Host
from sim.world.releases import ARCHIVE, released
from sim.world.requests import Request

ROUNDS = 3
STEPS = 10
PROBES = 3
"""How many requests each host gets in a settled ring."""
TIMEOUT_MS = 3_000
PATIENCE_MS = 30_000
SETTLE_MS = 5_500
"""Hosts look at their prefixes and yields every 5 s."""
PATHS: tuple[Kind, ...] = "card", "vpn", "vpn", "router", "router", "bridge", "bridge", "through a member", "learned"


class _Run:
    def __init__(self, seed: int) -> None:
        names = [f"h{number}" for number in range(1, 3 + seed % 4)]
        world = World(seed, names, str(FIRST), "seed=h1", start=False, checked=False, released=released(ARCHIVE))
        self.world = world
        self._rng = world.stream("steps")
        self._truth = truth = Truth(world)
        self._topology = Topology(world, truth, world.stream("topology"))
        self._paths = NoPathIsLost(world, truth)
        self._service = NotAllIsRefused(world, truth)
        for checker in truth, NoForeignAddressIsIssued(world, truth), NoAddressLeasedTwice(world):
            world.watch(checker)
        self._keepers: dict[str, Keeper] = {}
        self._waiting = names
        """The hosts that have yet to join."""
        self._newcomers: set[str] = set()
        self._is_disturbed = False
        self._ids = 0

    def play(self) -> None:
        self._start(self.world.hosts[self._waiting.pop(0)])
        self._call("h1", Prime(PATIENCE_MS))
        self._topology.note_range("h1", FIRST)
        changes = [self._add_range, self._apply_plan, self._use, self._use, self._depart]
        steps = [self._join, self._attach, self._request] * 3
        steps += [self._detach, self._name_subnet, self._name_router, self._fill, self._release]
        steps += [self._cut, self._crash, self._restart]
        for _ in range(ROUNDS):
            for change in self._rng.shuffled(changes)[:2]:
                change(self._rng.pick(self.world.members()))
                self.world.run_until(lambda: self.world.converged, PATIENCE_MS, 100)
            for _ in range(STEPS):
                self._rng.pick(steps)(self._rng.pick(self.world.members()))
                self.world.run_for(self._rng.below(400))
            self._settle()
            self._judge()

    def _call(self, host: str, verb: Verb) -> Request:
        request = self.world.ask(host, verb)
        self.world.run_until(lambda: not request.open, 2 * PATIENCE_MS)
        return request

    def _succeeds(self, host: Host, verb: Verb) -> bool:
        request = self._call(host.name, verb)
        return request.answered_ms is not None and not isinstance(request.answer, RingIpamError)

    def _start(self, host: Host) -> None:
        host.wanted = True
        host.start()
        self._keepers[host.name] = Keeper(self.world, host, self._truth.kernels, self._paths.applied)

    def _settle(self) -> None:
        world = self.world
        world.network.mend_all()
        for host in world.members():
            self._restart(host)
        for rest_ms in SETTLE_MS, 1_000:
            if not world.run_until(lambda: world.converged, PATIENCE_MS, 250):
                self._service.fail("the ring does not settle")
            world.run_for(rest_ms)
        self._truth.settle()
        self._newcomers.clear()
        self._is_disturbed = False

    def _judge(self) -> None:
        self._paths.check_settled()
        self._service.check_containers(has_tunnels=self._topology.has_tunnels)
        for host in self.world.members():
            if host.core is None:
                status = self._call(host.name, ShowStatus()).typed_answer
                assert isinstance(status, StatusReport)
                self._service.check_status(host.name, status)
                for _ in range(PROBES):
                    self._service.check_answer(self._call(host.name, self._single()))

    # ── operators, in a settled ring ─────────────────────────────────────────────────────────────

    def _add_range(self, host: Host) -> None:
        if ADDED not in self.world.ranges and self._succeeds(host, AddRange(ADDED, PATIENCE_MS)):
            self._topology.note_range(host.name, ADDED)

    def _apply_plan(self, host: Host) -> None:
        topology = self._topology
        if any(fact.kind in POOLS for fact in self._truth.facts):
            return
        whole = self._rng.pick(self.world.ranges)
        unmanaged = topology.part(FIRST, 27)
        announced = ADDED if whole == ADDED and self._rng.chance(500) else topology.part(whole, 27)
        virtual = self._rng.pick(addresses(FIRST)[1:-1])
        pools = {
            "devices": plan.Pool(str(unmanaged), managed=False),
            "lan": plan.Pool(str(announced), announce=("arp",)),
        }
        group = plan.Group((f"{address_text(virtual)}/{FIRST.prefix_len}",), mode="available")
        if announced != unmanaged and self._succeeds(host, Apply(plan.Plan(pools, {"web": group}))):
            self._truth.facts += [
                Fact("unmanaged", unmanaged, neighbours=tuple({*topology.neighbours(unmanaged)} - {virtual})),
                Fact("announce", announced, neighbours=topology.neighbours(announced)),
                Fact("virtual", Cidr(virtual, 32)),
            ]

    def _use(self, host: Host) -> None:
        truth = self._truth
        facts = [fact for fact in self._facts() if fact.kind in (*TOLD, "excluded", "covered")]
        if not facts:
            return
        prefix = self._rng.pick(facts).prefix
        is_undone = prefix in truth.used
        truth.overruled.add(prefix)
        for fact in truth.facts:
            if fact.kind == "excluded" and fact.prefix == prefix:
                fact.is_spread = False
        if self._succeeds(host, UsePrefix(prefix, undo=is_undone)):
            truth.used ^= {prefix}

    def _depart(self, host: Host) -> None:
        others = [other for other in self.world.members() if other is not host]
        if len(others) < 2:
            return
        is_removed = self._rng.chance(500)
        host.wanted = False
        if not is_removed and not self._succeeds(host, Leave(PATIENCE_MS, drop_leases=True)):
            is_removed = True
        self.world.crash(host.name)
        if is_removed:
            self.world.run_for(1_000)
            request = self._call(others[0].name, RemovePeers((host.name,), PATIENCE_MS, off=True))
            assert not isinstance(request.answer, RingIpamError), request.answer

    # ── hosts and their networks ─────────────────────────────────────────────────────────────────

    def _join(self, _: Host) -> None:
        """A newcomer is asked at once. It must know what is spread, unless a fault keeps the documents from it."""
        if self._waiting:
            host = self.world.hosts[self._waiting.pop(0)]
            self._start(host)
            self._newcomers.add(host.name)
            if not self._is_disturbed:
                self._truth.informed.add(host.name)
            self._request(host)

    def _disturb(self) -> None:
        self._is_disturbed = True
        self._truth.informed -= self._newcomers

    def _cut(self, host: Host) -> None:
        """Cut off a host, or its whole site."""
        self._disturb()
        kernels = self._truth.kernels
        side = [host.name]
        if self._rng.chance(500):
            side = [name for name in kernels if kernels[name].site == kernels[host.name].site]
        for name in side:
            for other in kernels:
                if other not in side:
                    self.world.cut(name, other)

    def _crash(self, host: Host) -> None:
        """The operator may remove `--exclude` meanwhile."""
        self._disturb()
        self.world.crash(host.name)
        if self._rng.chance(500):
            host.settings = replace(host.settings, excluded=())
            for fact in self._truth.facts:
                if (fact.kind, fact.host) == ("excluded", host.name):
                    fact.is_present = False

    def _restart(self, host: Host) -> None:
        if not host.up:
            self._start(host)

    def _attach(self, host: Host) -> None:
        self._topology.attach(host.name, self._rng.pick(PATHS), self._topology.prefix())
        self._keepers[host.name].look()

    def _detach(self, host: Host) -> None:
        self._topology.detach(host.name)
        self._keepers[host.name].look()

    # ── users ────────────────────────────────────────────────────────────────────────────────────

    def _name_subnet(self, _: Host) -> None:
        """All hosts get a network of Docker or CNI with one subnet, and a container in it."""
        subnet = self._topology.part(FIRST, 27)
        self._truth.subnets.add(subnet)
        is_docker = self._rng.chance(500)
        for host in self.world.members():
            if is_docker:
                self.world.ask(host.name, NoteSubnet(subnet))
            self.world.ask(
                host.name, Allocate(self._id(), subnet, TIMEOUT_MS, labels={} if is_docker else {VIA: "cni"})
            )
            if not self._topology.attach(host.name, "runtime", subnet):
                self._truth.facts.append(Fact("runtime", subnet, host.name, is_present=False))
            self._keepers[host.name].look()

    def _name_router(self, host: Host) -> None:
        address = self._rng.pick(addresses(FIRST)[1:-1])
        if host.up and host.has_ring and self._succeeds(host, NoteRouter(address)):
            self._truth.facts.append(Fact("gateway", Cidr(address, 32)))

    def _fill(self, host: Host) -> None:
        requests = tuple(Allocate(self._id(), None, TIMEOUT_MS) for _ in range(self._rng.between(2, 24)))
        self.world.ask(host.name, AllocateAll(requests, TIMEOUT_MS))

    def _release(self, host: Host) -> None:
        leases = [lease for lease in host.disk.durable.leases.values() if lease.class_ == CONTAINER]
        if leases:
            self.world.ask(host.name, Release(self._rng.pick(leases).id))

    def _request(self, host: Host) -> None:
        draw: Callable[[], Verb] = self._rng.pick((self._single, self._single, self._block))
        self.world.ask(host.name, draw())

    def _block(self) -> Verb:
        """The block of an engine, or another."""
        labels = {RETURNED_BY: "ringipam podman remove"} if self._rng.chance(700) else {}
        return AllocateBlock(self._id(), 28, None, TIMEOUT_MS, labels)

    def _single(self) -> Verb:
        """Draw a request for one address. Most aim at a prefix that something else uses."""
        rng = self._rng
        blocks = [lease.block for _, lease in self._truth.leases() if lease.returned_by]
        target = rng.pick([*self.world.ranges, *blocks, *(fact.prefix for fact in self._facts())])
        whole = self._truth.range_of(target)
        assert whole is not None
        address = min(max(rng.pick(addresses(target)), whole.start + 1), whole.range.end - 2)
        if target.size == 1:
            subnet = Cidr(target.start - target.start % 16, 28)
        else:
            subnet = rng.pick((target, self._topology.part(target, 28)))
        holder = self._id()
        return rng.pick(
            (
                Allocate(holder, None, TIMEOUT_MS),
                Allocate(holder, None, TIMEOUT_MS, span=target.range),
                Allocate(holder, whole, TIMEOUT_MS, span=target.range),
                Allocate(holder, subnet, TIMEOUT_MS),
                ClaimAddress(holder, address, whole.prefix_len, TIMEOUT_MS),
                ClaimAddress(holder, address, whole.prefix_len, TIMEOUT_MS, class_=CONTAINER, is_new=True),
            )
        )

    def _facts(self) -> list[Fact]:
        return [fact for fact in self._truth.facts if any(covers(whole, fact.prefix) for whole in self.world.ranges)]

    def _id(self) -> str:
        self._ids += 1
        return f"c{self._ids}"


def run(seed: int) -> Result:
    played = _Run(seed)
    failure, details = None, ""
    try:
        played.play()
    except Violation as violation:
        failure = str(violation)
    except Exception as error:
        failure = f"exception: {error!r}"
        details = traceback.format_exc()
    return Result(Plan(seed), "", played.world.loop.events, 0, 0, 0, failure, details, played.world.marks)


def add_parser(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = commands.add_parser(
        "prefixes", help="hosts on drawn topologies avoid foreign prefixes, and keep their paths"
    )
    make_command(parser, run, (*CHECKS, *EXEMPTIONS))
