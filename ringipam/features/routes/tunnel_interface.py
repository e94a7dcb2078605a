"""Makes this host's WireGuard interface fit the plan, and remembers why it could not.

    missing ── create ──▶ without a key ── start ──▶ up, with a peer for each host (tunnel_peers.py)

The interface outlasts the daemon, and so do its key and its peers. So a new daemon reads it first, and changes only
what differs. After an error, nothing is tried until the interface is read again. `keep` and `remove` block, and only
one thread at a time may use this object.
"""

import time
from collections.abc import Mapping, Sequence

from ringipam.features.routes.firewalls import withdraw_own
from ringipam.features.routes.requests import TunnelHost
from ringipam.features.routes.tunnel_paths import Paths
from ringipam.features.routes.tunnel_peers import Peers
from ringipam.host.upkeep import logger, now_s
from ringipam.kernel import wireguard
from ringipam.kernel.links import bring_up, link_named, remove_link
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import BACKSTOP, delete_route, routes
from ringipam.model.address import Cidr
from ringipam.model.config import Config
from ringipam.model.hostport import parse_endpoint
from ringipam.model.paths import against_tunnels


class TunnelInterface:
    def __init__(self, config: Config, port: int) -> None:
        self._config = config
        self.port = port
        self.name = f"{wireguard.PREFIX}{port}"
        self.index = 0
        """The number of the interface, or 0 while there is none."""
        self.problem = ""
        """Why there is none."""
        self.key = b""
        self.peers = Peers()
        self._device: wireguard.Device | None = None
        self._owners: dict[Cidr, str] = {}
        """Prefix → the peer of the other host that has it."""

    @property
    def backend(self) -> str:
        return self._device.backend if self._device else ""

    @property
    def obstacle(self) -> str:
        """The option with which this host can have no tunnel, or ""."""
        return against_tunnels(self._config.routes, insecure=self._config.insecure).partition(",")[0]

    def move(self, moved: Mapping[Cidr, str]) -> None:
        """Take the prefixes that have another host now. "" stands for no other host."""
        for prefix, host in moved.items():
            if host:
                self._owners[prefix] = host
            else:
                self._owners.pop(prefix, None)
        if self.index:
            self.peers.moved.update(moved)

    def keep(self, hosts: Sequence[TunnelHost], paths: Paths, is_read_due: bool) -> None:
        """Make the interface fit. Unless `is_read_due`, what was read last still counts."""
        if self.problem and not is_read_due:
            return
        try:
            if self.obstacle:
                self.remove()  # an earlier run may have had one, and its address is about to be released
                raise OSError(f"it runs with {self.obstacle}")
            with Netlink() as netlink:
                device = self._bring_up(netlink, paths.mtu, is_read_due)
            if changes := self.peers.changes(self.key, hosts, self._owners, paths.whereabouts, now_s()):
                device.change(changes)
            self.problem = ""
        except OSError as error:
            problem = error.strerror or str(error)
            if problem != self.problem:
                logger.info("the tunnel does not work: %s", problem)
            self.problem = problem
            self._device = None

    def _bring_up(self, netlink: Netlink, mtu: int, is_read_due: bool) -> wireguard.Device:
        if (link := link_named(netlink, self.name)) is None:
            self.index = 0
            self.key = b""
            wireguard.check_port(self.port)
            wireguard.create(netlink, self.name)
            link = link_named(netlink, self.name)
        if link is None:
            raise OSError("another program deletes the interface")
        if link.number != self.index or self._device is None:
            self._device = wireguard.device(self.name, link.kind)
            self.index = link.number
            is_read_due = True
        if is_read_due:
            self._read(self._device)
        if not link.is_running or link.mtu != mtu:
            bring_up(netlink, self.index, mtu)
        return self._device

    def _read(self, device: wireguard.Device) -> None:
        state = device.read()
        if not state.key or state.port != self.port:
            device.start(self.port)
            state = device.read()
        self.key = state.key
        self.peers.note(state.peers, now_s(), time.time())

    def remove(self, had_one: bool = False) -> None:
        """Delete the interface if it is there. Raises OSError.

        Without routes, nothing else removes what belongs to it. `wireguard-go` may have ended with the last daemon.
        """
        with Netlink() as netlink:
            link = link_named(netlink, self.name)
            if link is not None and link.kind in wireguard.KINDS:
                remove_link(netlink, link.number)
                had_one = True
            if had_one and self._config.routes == "off":
                for route in routes(netlink):
                    if route.metric == BACKSTOP:
                        delete_route(netlink, route)
                withdraw_own(parse_endpoint(self._config.listen_on)[1])
        self.index = 0
        self.problem = ""
        self.key = b""
        self.peers = Peers()
        self._device = None
