"""Follows how Docker is connected to DNS on this host, and warns of what is missing."""

from __future__ import annotations

from contextlib import suppress

import trio

from ringipam.api.leases import Leases
from ringipam.errors import RingIpamError
from ringipam.features.dns import docker_networks
from ringipam.features.dns.docker_note import Note, read_note
from ringipam.features.dns.dockerd import CONFIG, NO_API, Settings, bridge_of, read_settings
from ringipam.features.dns.resolvers import NameServer, name_servers
from ringipam.host import Host
from ringipam.host.upkeep import answer_to
from ringipam.kernel.workers import in_worker
from ringipam.model.address import Cidr
from ringipam.model.docker import DEFAULT_BRIDGE, NONE
from ringipam.node.clock import next_round_s

LOOK_S = 5.0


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
        told = note.networks if note else ()
        found = docker_networks.warnings({name: why for name, why in self._cut_off.items() if name not in told})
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
        config = self._host.config
        while True:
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
            await trio.sleep_until(next_round_s(LOOK_S))

    async def _check_lease(self, block: Cidr | None) -> None:
        node, is_lost = self._host.node, False
        if block and any(whole.range.intersect(block.range) for whole in node.ranges):
            leases = (await answer_to(node, Leases(DEFAULT_BRIDGE, own=True))).leases
            is_lost = all(lease.block != block for lease in leases)
        self._unleased = block if is_lost else None
