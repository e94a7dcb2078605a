"""Warns of a Podman network whose block has no lease, or whose containers have no names."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from ringipam.api.leases import Leases
from ringipam.errors import RingIpamError
from ringipam.features.podman.networks import DIRECTORY, stored
from ringipam.host import Host
from ringipam.host.upkeep import answer_to, running
from ringipam.model.docker import OF_PODMAN
from ringipam.node.watches import version_of_leases

LOOK_S = 5.0


@asynccontextmanager
async def open_host(host: Host) -> AsyncIterator[None]:
    latest: list[str] = []

    async def keep_looking() -> None:
        watch = host.node.watch(version_of_leases)
        with host.node.files.watching([DIRECTORY, *host.config.watched], watch.wake):
            while True:
                with suppress(RingIpamError):  # the disk fails, or the node is shutting down
                    latest[:] = await warnings(host)
                await watch.next_round(LOOK_S)

    host.warn_by(lambda: latest)
    async with running(keep_looking):
        yield


async def warnings(host: Host) -> list[str]:
    config = host.config
    texts = []
    networks = [network for network in stored() if network.is_of(config.socket)]
    sockets = (path for path in config.watched if "docker" not in path.name)
    if networks and config.dns and not any(map(os.path.exists, sockets)):
        texts.append(
            "Podman's containers have no names in DNS, as the daemon cannot read Podman's API: run `ringipam setup"
            " --read-podman-api`, or for a daemon of root `systemctl enable --now podman.socket`"
        )
    for network in networks:
        name = network.name
        leases = (await answer_to(host.node, Leases(OF_PODMAN + name, own=True))).leases
        if (blocks := network.unleased(list(leases))) and network in stored():  # it may have been removed meanwhile
            subnets = " and ".join(map(str, blocks))
            texts.append(
                f"the Podman network {name} has no lease for {subnets}, so others can get its addresses. To lease them"
                f" again, run `ringipam podman create {name}`. To remove the network, run"
                f" `ringipam podman remove {name}`"
            )
    return texts
