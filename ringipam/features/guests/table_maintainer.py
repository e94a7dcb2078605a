"""Keeps the table of the guests' rules. It observes the ring and the host, and table.py says what follows from that."""

import shutil
from collections.abc import Collection
from contextlib import suppress

import trio

from ringipam.core.documents.kinds import NETWORKS
from ringipam.core.documents.told import told_version
from ringipam.core.peer import Peer
from ringipam.core.plan.apart import DOCKER_NETWORKS
from ringipam.core.plan.zones import CurrentZones
from ringipam.core.ring.intervals import difference, merged
from ringipam.errors import NotReadyError
from ringipam.features.guests.forwarding import Forwarding
from ringipam.features.guests.table import TablePlan
from ringipam.host import Host, PodNetwork, Routing
from ringipam.host.addresses import addresses_of_hosts, version_of_hosts
from ringipam.host.upkeep import Problems, next_change, running
from ringipam.kernel.exits import InterfaceChanges, read_interfaces
from ringipam.kernel.filter.loop import Pace, follow_rules
from ringipam.kernel.filter.table import OwnTable
from ringipam.kernel.workers import in_worker
from ringipam.model.address import Range, parse_address
from ringipam.model.zones import Zones

RULES = "rules for the guests"
PAUSE_S = 0.1
PACE = Pace(least_s=PAUSE_S, most_s=PAUSE_S)
START_S = 1.0
"""How long the first table waits for what the routes know."""


def _version_of_ring(peer: Peer, *, with_networks: bool) -> object:
    state = peer.state
    networks = peer.shared.changes((NETWORKS.prefix,)) if with_networks else None
    return state.ranges.all, version_of_hosts(peer), told_version(state, DOCKER_NETWORKS), networks


def _projects_outside_networks(zones: Zones) -> list[Range]:
    """`apart = false` opens the projects to each other, and not to guests."""
    told = list(merged(subnet.range for whole in zones.ranges for subnet, _ in zones.projects.within(whole.range)))
    return difference(told, [subnet.range for span in told for subnet, _ in zones.networks.within(span)])


class Observer:
    """Makes the plan of the table. Every guest asks, so the plan is the same object until one of its inputs changes."""

    def __init__(self, host: Host, forwarding: Forwarding) -> None:
        self._host = host
        self._forwarding = forwarding
        self.has_guests = False
        self._bridges: list[str] = []
        self._zones = CurrentZones()
        self._has_projects = False
        self._plan: TablePlan | None = None
        self._planned_for: object = None

    def plan(self) -> TablePlan:
        """While the disk fails, the last plan stays. Raises OSError if there is none."""
        self._host.node.read(self._update)
        if self._plan is None:
            raise OSError("its disk fails")
        return self._plan

    def version(self, peer: Peer) -> object:
        """Return a value that changes when the ring may have changed the last plan.

        Each look runs `nft`. A network only takes subnets from the projects, so without those it is no reason for one.
        """
        return _version_of_ring(peer, with_networks=self._has_projects)

    def _update(self, peer: Peer) -> None:
        host = self._host
        routing = host.routing or Routing()
        note = self._forwarding.note
        of_host = host.node.ranges, routing, self._bridges, host.engines.bridges, note, self.has_guests
        inputs = peer.state, _version_of_ring(peer, with_networks=True), of_host
        if inputs != self._planned_for:
            self._planned_for = inputs
            zones = self._zones(peer.state)
            self._has_projects = bool(zones.projects)
            self._plan = TablePlan(
                ranges=host.node.ranges,
                unrouted=routing.unrouted,
                hosts=addresses_of_hosts(peer, routing),
                own_server=parse_address(host.dns.address) if host.dns else None,
                name_servers=[parse_address(text) for pool in peer.planned.pools.special.values() for text in pool.dns],
                bridges=[name for name in self._bridges if name not in routing.uplinks],
                projects=_projects_outside_networks(zones),
                engine_bridges=[name for name in host.engines.bridges if name not in routing.uplinks],
                cards=note.cards,
                pod_bridges=note.pod_bridges,
                by_routes=note.by_routes,
                exported=note.for_pods if host.config.routes == "export" else (),
                has_guests=self.has_guests,
                is_alone=not peer.state.members.others(),
            )

    async def look_at_bridges(self) -> bool:
        """Returns whether the bridges without a way to other machines have changed."""
        before = self._bridges
        with suppress(OSError):  # a shortage
            found = await in_worker(read_interfaces, ())
            self._bridges = sorted(name for _, name in found.bridges if name not in found.exits)
        return self._bridges != before


class TableMaintainer:
    """Writes the table for the first guest or pod, and again when its plan changes or another program removes it."""

    def __init__(self, host: Host, *, has_guests: bool) -> None:
        self._host = host
        self._forwarding = Forwarding(host.config.data_dir)
        self._observer = Observer(host, self._forwarding)
        self._observer.has_guests = has_guests
        self._table = OwnTable(host.port, "guests")
        self._written: TablePlan | None = None
        self._writing = trio.Lock()
        self._started_s = trio.current_time()
        self._problems = Problems()
        host.warn_by(lambda: list(self._problems.values()))
        self.is_wanted = trio.Event()
        if has_guests:
            host.engines.expect_filter(RULES)
        if (has_guests or self._forwarding.note.cards) and host.config.routes != "off":
            self.is_wanted.set()

    async def ensure(self, families: Collection[int]) -> None:
        """Return once the table is ready for a guest with addresses of these families. Raises NotReadyError."""
        self._observer.has_guests = True
        if not await self._prepare(PodNetwork(families), is_pod=False):
            raise NotReadyError("; ".join(self._problems.values()))

    async def before_pod(self, network: PodNetwork) -> None:
        """Return once a main plugin may switch forwarding on. Raises OSError in a shortage.

        A pod also starts without the table. Then `status` warns, and `keep` tries again.
        """
        if self._forwarding.lacks(network) and shutil.which("nft") is not None:
            await self._prepare(network, is_pod=True)
            self.is_wanted.set()

    async def _prepare(self, network: PodNetwork, *, is_pod: bool) -> bool:
        """Returns whether the table is ready."""
        is_ready = await self._note_forwarding(network, is_pod)
        if is_ready and (self._written is None or self._written != self._observer.plan()):
            is_ready = await self._apply()
        if is_ready:
            self.is_wanted.set()
        return is_ready

    async def _note_forwarding(self, network: PodNetwork, is_pod: bool) -> bool:
        """The caller switches forwarding on after the answer."""
        with self._problems.reporting("forwarding"):
            if self._forwarding.lacks(network):
                async with self._writing:
                    await in_worker(self._forwarding.add, network, is_pod)
            return True
        return False

    async def _apply(self) -> bool:
        """Returns whether the table is as it should be."""
        while self._host.routing is None and trio.current_time() < self._started_s + START_S:
            await trio.sleep(PAUSE_S)
        async with self._writing:
            with self._problems.reporting(RULES):
                if self._written is None:
                    await self._observer.look_at_bridges()
                plan = self._observer.plan()
                await in_worker(self._table.keep, plan.content())
                self._written = plan
                self._host.engines.note_filter(RULES, is_written=True)
                return True
            self._written = None
            self._host.engines.note_filter(RULES, is_written=False)
            return False

    async def keep(self) -> None:
        """Look after each change of the ring, the routes, the bridges or nftables, until cancelled."""
        await self.is_wanted.wait()
        news = self._host.node.watch(self._observer.version)
        self._host.engines.on_change.append(news.wake)
        self._host.on_routing.append(news.wake)

        async def follow_bridges() -> None:
            with InterfaceChanges() as changes:
                while True:
                    if await self._observer.look_at_bridges():
                        news.wake()
                    await trio.sleep(PAUSE_S)
                    await next_change(changes)

        async with running(follow_bridges):
            await follow_rules(self._apply, PACE, news)
