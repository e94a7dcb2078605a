"""Follows how Docker is connected to DNS on this host, and warns of what is missing."""

from contextlib import suppress
from functools import partial

import trio

from ringipam.api.leases import Leases
from ringipam.errors import RingIpamError
from ringipam.features.dns import docker_networks
from ringipam.features.dns.docker_note import NOTE, Note, read_note
from ringipam.features.dns.dockerd import CONFIG, NO_API, Settings, bridge_of, read_settings
from ringipam.features.dns.resolvers import NameServer, name_servers
from ringipam.host import Host
from ringipam.host.upkeep import answer_to, next_change, running
from ringipam.kernel.netlink import INTERFACES, Changes
from ringipam.kernel.workers import in_worker
from ringipam.model.address import Cidr
from ringipam.model.docker import DEFAULT_BRIDGE, NONE
from ringipam.node.watches import Watch, version_of_leases

LOOK_S = 5.0


async def _follow_interfaces(watch: Watch) -> None:
    """A network of Docker has a bridge, or else its first container brings an interface."""
    with Changes(INTERFACES) as changes:
        while True:
            await next_change(changes)
            watch.wake()
            await trio.sleep(LOOK_S)


class DockerWatch:
    def __init__(self, host: Host) -> None:
        self._host = host
        self._subnets: list[Cidr] = []
        self._cut_off: dict[str, str] = {}
        self._unleased: Cidr | None = None
        """The block of the default bridge if it has no lease, as after a lost disk."""

    def former_servers(self) -> list[NameServer]:
        own = self._host.config.dns_endpoint[0]
        return name_servers(host for host in (read_note() or Note()).former if host != own)

    def has(self, address: int) -> bool:
        """Whether the address is in a network of Docker, as far as its API has told."""
        return any(address in subnet.range for subnet in self._subnets)

    def warnings(self) -> list[str]:
        config = self._host.config
        note = read_note()
        reported = note.networks if note else ()
        found = docker_networks.warnings({name: why for name, why in self._cut_off.items() if name not in reported})
        is_watched = any("docker" in path.name for path in config.watched)
        if config.docker_api == NONE and not is_watched and (note or config.docker_plugin not in (None, NONE)):
            found.append(NO_API)
        if self._unleased:
            found.append(
                f"Docker's default bridge has no lease for {self._unleased}, so others can get its addresses. To lease"
                " them again, run `ringipam dns connect-docker`"
            )
        return found

    async def run(self) -> None:
        """Look after each change of Docker's settings, of the leases and of the interfaces, until cancelled."""
        node = self._host.node
        watch = node.watch(version_of_leases)
        with node.files.watching([CONFIG.parent, CONFIG, NOTE], watch.wake):
            async with running(partial(_follow_interfaces, watch)):
                while True:
                    if not await self._look():
                        watch.wake()
                    await watch.next_round(LOOK_S)

    async def _look(self) -> bool:
        """Returns False if Docker does not answer."""
        config = self._host.config
        settings: Settings = {}
        with suppress(RingIpamError):
            settings = read_settings(CONFIG)
            await self._check_lease(bridge_of(settings))
        asks_us = config.dns_endpoint[0] in (settings.get("dns") or ()) or read_note() is not None
        networks: list[docker_networks.Network] | None = []
        if asks_us and config.docker_api != NONE:
            read = docker_networks.networks_at
            networks = await in_worker(read, config.docker_api, abandon_on_cancel=True)
        if networks is not None:
            self._subnets = [subnet for network in networks for subnet in network.subnets]
            self._cut_off = docker_networks.cut_off(networks)
        return networks is not None

    async def _check_lease(self, block: Cidr | None) -> None:
        node, is_lost = self._host.node, False
        if block and any(whole.range.intersect(block.range) for whole in node.ranges):
            leases = (await answer_to(node, Leases(DEFAULT_BRIDGE, own=True))).leases
            is_lost = all(lease.block != block for lease in leases)
        self._unleased = block if is_lost else None
