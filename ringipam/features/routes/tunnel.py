"""Keeps this host's WireGuard interface as the ring wants it, and tells the other hosts its key (docs/tunnels.md).

The interface outlasts the daemon, and so do its key and its peers. WireGuard reports no changes, so the interface is
read every few seconds. Without tunnels, nothing is read after the start.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from math import inf

import trio
from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from ringipam.core.wire.limits import SILENT_MAX
from ringipam.core.wire.members import Tunnel
from ringipam.errors import RingIpamError
from ringipam.features.routes.firewalls import withdraw_own
from ringipam.features.routes.requests import (
    TellTunnel,
    TunnelHost,
    TunnelHostReport,
    TunnelsReport,
    WantedTunnels,
)
from ringipam.features.routes.switch import state_of
from ringipam.features.routes.tunnel_addresses import OwnAddresses
from ringipam.features.routes.tunnel_peers import Peers
from ringipam.features.routes.ways import Paths
from ringipam.host import Host
from ringipam.host.upkeep import Problems, logger, now_s
from ringipam.kernel import wireguard
from ringipam.kernel.links import bring_up, link_named, remove_link
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import BACKSTOP, delete_route, routes
from ringipam.kernel.workers import in_worker
from ringipam.model.address import Cidr, address_text
from ringipam.model.config import against_tunnels, parse_endpoint
from ringipam.model.names import names_text
from ringipam.model.paths import NO_PART, mtu_inside

LOOK_S, SOON_S = 5.0, 0.5
"""How often the interface is read: usually, and while a first handshake is awaited."""
GRACE_S = 20.0
"""For so long a host may lack its first handshake without a warning."""
NO_PLACE = "every range is closed, or is a pool"


class TunnelKeeper:
    def __init__(self, host: Host, problems: Problems, on_new_interface: Callable[[], None]) -> None:
        self._host, self._problems, self._on_new_interface = host, problems, on_new_interface
        self.port = parse_endpoint(host.node.listening)[1]
        self.name = f"{wireguard.PREFIX}{self.port}"
        self.index = 0
        """The number of the interface, or 0 while there is none."""
        self.problem = ""
        """Why there is none."""
        self._has_routes = host.config.routes != "off"
        self._wanted, self._paths = WantedTunnels(is_known=False), Paths()
        self._owners: dict[Cidr, str] = {}
        """Prefix → the other host that has it. A thread reads this, so it changes only with the lock."""
        self._moved: dict[Cidr, str] = {}
        """The changes of that which wait for the lock. "" stands for no other host."""
        self._device: wireguard.Device | None = None
        self._key = b""
        self._peers = Peers()
        self._addresses = OwnAddresses(host.node, host.table.netlink)
        self._no_address = ""
        self._is_clean = False
        """Whether the tunnels are off, and nothing is left of them."""
        self._read_s = self._told_s = -inf
        self._since_s: dict[str, float] = {}
        """Host → since when it is wanted as a peer."""
        self._changing = trio.Lock()
        self._looks, self._leasing = trio.CancelScope(), trio.CancelScope()

    @property
    def mtu(self) -> int:
        return mtu_inside(self._paths.mtu)

    async def follow(self, wanted: WantedTunnels, paths: Paths) -> None:
        """Make the interface fit before the routes do. What fails is in `problem`, and is tried again."""
        before, self._wanted, self._paths = self._wanted, wanted, paths
        if wanted.switch:
            self._is_clean = False
        if wanted.state != before.state:
            logger.info("the tunnels are %s", "being tried" if wanted.state == "trying" else wanted.state)
        self._since_s = {host.name: self._since_s.get(host.name, now_s()) for host in wanted.hosts}
        if not self._is_clean:
            await self._keep()
            self._looks.cancel()
        if wanted.places != before.places:
            self._leasing.cancel()

    def move(self, moved: Mapping[Cidr, str]) -> None:
        """Take the prefixes that have another host now, or none."""
        self._moved.update(moved)

    async def follow_prefixes(self) -> None:
        """Give the peers their prefixes before the routes lead there."""
        if self._moved and not self._is_clean:
            await self._keep()
        elif not self._changing.locked():
            self._take_moved()

    def _take_moved(self) -> None:
        for prefix, host in self._moved.items():
            if host:
                self._owners[prefix] = host
            else:
                self._owners.pop(prefix, None)
        self._peers.moved.update(self._moved if self.index else ())
        self._moved = {}

    async def keep_looking(self) -> None:
        """Read the interface again and again while there are tunnels, until cancelled."""
        while True:
            with trio.CancelScope() as self._looks:
                await trio.sleep_until(inf if self._is_clean or self._read_s < 0 else self._read_s + self._pause_s())
            if not self._looks.cancelled_caught:
                await self._keep()

    async def keep_addresses(self) -> None:
        """Leasing can wait for other hosts, so it has a task of its own."""
        with trio.CancelScope() as self._leasing:
            await trio.sleep_forever()  # until the interface was looked for
        while True:
            scope = self._leasing = trio.CancelScope()
            try:
                await self._addresses.keep(self.index, self._wanted.places)
                self._no_address = ""
            except (OSError, RingIpamError) as error:
                self._no_address = str(error)
            self._looks.cancel()
            with scope:
                await trio.sleep(inf if self._is_clean and not self._no_address else LOOK_S)

    def _pause_s(self) -> float:
        is_new = any(now_s() < self._since_s[host.name] + GRACE_S for host in self._silent())
        return SOON_S if self.index and (is_new or self._wanted.state == "trying") else LOOK_S

    async def _keep(self) -> None:
        async with self._changing:
            wanted, index = self._wanted, self.index
            self._take_moved()
            is_due = trio.current_time() >= self._read_s + self._pause_s()
            if is_due:
                self._read_s = trio.current_time()
            if not wanted.is_known:
                return
            if wanted.switch and self._has_routes:
                await in_worker(self._keep_interface, is_due)
            else:
                with self._problems.reporting("tunnel"):
                    had_one = not self._has_routes and await self._addresses.are_leased()
                    await in_worker(self.remove, had_one)
                    self._is_clean = not self._wanted.switch or not self._has_routes
                    self._leasing.cancel()
            if self.index != index:
                self._leasing.cancel()
                self._on_new_interface()
            if self._has_routes:
                with suppress(RingIpamError):  # the disk fails, or the node is shutting down
                    await self._tell(wanted)

    def remove(self, had_one: bool = False) -> None:
        """Delete the interface if it is there. Blocks, and raises OSError.

        Without routes, nothing else removes what belongs to it. `wireguard-go` may have ended with the last daemon.
        """
        with Netlink() as netlink:
            link = link_named(netlink, self.name)
            if link is not None and link.kind in wireguard.KINDS:
                remove_link(netlink, link.number)
                had_one = True
            if had_one and not self._has_routes:
                for route in routes(netlink):
                    if route.metric == BACKSTOP:
                        delete_route(netlink, route)
                withdraw_own(parse_endpoint(self._host.config.listen_on)[1])
        self.index, self.problem, self._device, self._key, self._peers = 0, "", None, b"", Peers()

    def _keep_interface(self, is_due: bool) -> None:
        """Blocks. Unless `is_due`, what was read last still counts, and what has failed is not tried again."""
        if self.problem and not is_due:
            return
        try:
            if why := against_tunnels(self._host.config.routes, insecure=self._host.config.insecure):
                self.remove()  # an earlier run may have had one, and its address is about to be released
                raise OSError(f"it runs with {why.partition(',')[0]}")
            with Netlink() as netlink:
                self._change_interface(netlink, is_due)
            self.problem = ""
        except OSError as error:
            if (problem := error.strerror or str(error)) != self.problem:
                logger.info("the tunnel does not work: %s", problem)
            self.problem, self._device = problem, None

    def _change_interface(self, netlink: Netlink, is_due: bool) -> None:
        if (link := link_named(netlink, self.name)) is None:
            self.index, self._key = 0, b""
            wireguard.check_port(self.port)
            wireguard.create(netlink, self.name)
            link = link_named(netlink, self.name)
        if link is None:
            raise OSError("another program deletes the interface")
        if link.number != self.index or self._device is None:
            self._device, is_due = wireguard.device(self.name, link.kind), True
            self.index = link.number
        if is_due:
            if not (state := self._device.read()).key or state.port != self.port:
                self._device.start(self.port)
                state = self._device.read()
            self._key = state.key
            self._peers.note(state.peers, now_s(), time.time())
        if not link.is_running or link.mtu != self.mtu:
            bring_up(netlink, self.index, self.mtu)
        hosts, endpoints = self._wanted.hosts, self._paths.endpoints
        if changes := self._peers.changes(self._key, hosts, self._owners, endpoints, now_s()):
            self._device.change(changes)

    async def _tell(self, wanted: WantedTunnels) -> None:
        told, silent = Tunnel(), self._silent()
        if wanted.switch:
            names = tuple(host.name for host in silent if wanted.state == "trying" and not self.problem)
            present, problem = self._addresses.present, self.problem
            told = Tunnel(wanted.switch, self.port, self._key, self._paths.own, present, problem, names[:SILENT_MAX])
        has_older = any(host.is_reachable and host.tunnel is None for host in wanted.hosts)
        again = has_older and any(host.tunnel for host in silent) and now_s() > self._told_s + GRACE_S
        self._told_s = now_s() if again else self._told_s
        await self._host.node.ask(TellTunnel(told, again))

    # ── for the operator ─────────────────────────────────────────────────────────────────────────

    def _silent(self) -> list[TunnelHost]:
        """Return the hosts that take part, and have no tunnel to this host."""
        return [host for host in self._wanted.hosts if (not host.tunnel or host.tunnel.port) and self._why_not(host)]

    def _why_not(self, host: TunnelHost) -> str:
        """Say why there is no tunnel to a host, or return ""."""
        contact = self._peers.contacts.get(self._peers.keys.get(host.name, b""))
        if host.tunnel and not host.tunnel.port:
            return NO_PART
        if contact is not None and not contact.is_silent(now_s()):
            return ""
        if host.tunnel and host.tunnel.problem:
            return host.tunnel.problem
        if not (host.tunnel and host.is_reachable):
            return "it has no key: upgrade it to release 0.5" if host.is_reachable else "it cannot be reached"
        return f"no handshake: open UDP port {host.tunnel.port} between the hosts" if self.index else "see this host"

    def warnings(self) -> Iterator[str]:
        if self._wanted.state != "on" or not self._has_routes:
            return
        if self.problem:
            yield f"this host has no tunnel, so its containers reach no other host: {self.problem}"
            return
        if self._no_address or not self._wanted.places:
            why = self._no_address or NO_PLACE
            yield f"this host has no address in its tunnel, so it reaches only its own containers: {why}"
        reasons: dict[str, list[str]] = {}
        for host in self._silent():
            if host.is_reachable and now_s() > self._since_s[host.name] + GRACE_S:
                reasons.setdefault(self._why_not(host), []).append(host.name)
        for why, names in reasons.items():
            yield f"no tunnel leads to {names_text(names)}: {why}"

    async def show(self) -> TunnelsReport:
        if self.index:
            self._read_s = trio.current_time() - LOOK_S
            await self._keep()
        without_routes = "" if self._has_routes else NO_PART
        return TunnelsReport(
            state=self._wanted.state,
            interface=self.name if self.index else "",
            backend=self._device.backend if self._device else "",
            port=self.port,
            mtu=self.mtu,
            addresses=list(map(address_text, self._addresses.present)),
            problem=self.problem or (without_routes if self._wanted.switch else ""),
            hosts=list(map(self._report, self._wanted.hosts)) if self._has_routes else [],
        )

    def _report(self, host: TunnelHost) -> TunnelHostReport:
        key = self._peers.keys.get(host.name, b"")
        peer, contact = self._peers.there.get(key), self._peers.contacts.get(key)
        return TunnelHostReport(
            host=host.name,
            endpoint=str(peer.endpoint) if peer and peer.endpoint else "",
            handshake_s=None if contact is None or contact.heard_s is None else round(now_s() - contact.heard_s),
            addresses=list(map(address_text, host.tunnel.addresses if host.tunnel else ())),
            problem=self._why_not(host),
        )

    def metrics(self) -> Iterator[Metric]:
        """A host without routes does not follow the switch, so this reads it."""
        is_on = self._wanted.state == "on"
        if not self._has_routes:
            is_on = not self._host.node.may_hold(lambda peer: state_of(peer.shared)[0] != "on")
        yield GaugeMetricFamily("ringipam_tunnels", "1 if the ring has tunnels.", int(is_on))
        silent = sum(host.is_reachable for host in self._silent()) if is_on and self._has_routes else 0
        up = sum(not self._why_not(host) for host in self._wanted.hosts)
        hosts = GaugeMetricFamily("ringipam_tunnel_hosts", "Other hosts by their tunnel.", labels=["state"])
        hosts.add_metric(["up"], up)
        hosts.add_metric(["no_handshake"], silent)
        yield hosts
