"""Asks Docker for the parent of a network before its first container gets an address. The driver is not told it."""

from collections.abc import Container
from contextlib import suppress

import trio

from ringipam.model.address import Cidr
from ringipam.runtimes.apiclient import ApiError
from ringipam.runtimes.engine import Engine, Network
from ringipam.runtimes.parents import Parents, SearchOn

ASK_S, PAUSE_S = 1.0, 5.0
"""The timeout for Docker's API, and the pause after a failure. The API does not answer while Docker starts."""


class DockerParents:
    def __init__(self, engine: Engine, drivers: Container[str], search_on: SearchOn) -> None:
        self._engine = engine
        self._drivers = drivers
        self._search_on = search_on
        self._known: set[Cidr] = set()
        self._without_veths: set[Cidr] = set()
        """The subnets of the networks that are no bridges, such as macvlan."""
        self._reported: Parents = frozenset()
        self._asking = trio.Lock()
        self._pause_until_s = 0.0

    async def forget(self, subnet: Cidr) -> None:
        """Docker makes a network with this subnet. Devices may answer for its auxiliary addresses."""
        async with self._asking:
            self._known.discard(subnet)
            await self._tell(frozenset((other, parent) for other, parent in self._reported if other != subnet))

    async def _tell(self, parents: Parents) -> None:
        self._reported = parents
        await self._search_on("docker", parents)

    async def learn(self, subnet: Cidr) -> None:
        """Return once the daemon knows where to search in a subnet, or Docker has not told that."""
        async with self._asking:
            if subnet in self._known or trio.current_time() < self._pause_until_s:
                return
            if (networks := await self._networks()) is None:
                self._pause_until_s = trio.current_time() + PAUSE_S
                return
            await self._note(networks)

    async def is_bridge(self, subnet: Cidr) -> bool:
        """Whether Docker has said that the network with this subnet is a bridge."""
        await self.learn(subnet)
        return subnet in self._known and subnet not in self._without_veths

    async def refresh(self) -> None:
        """Read the parents again once Docker answers. `allocate` needs them too, and networks may be gone."""
        self._pause_until_s = 0.0
        async with self._asking:
            if (networks := await self._networks()) is not None:
                await self._note(networks)

    async def _note(self, ours: list[Network]) -> None:
        with_parent = [network for network in ours if network.parent]
        await self._tell(frozenset((subnet, network.parent) for network in with_parent for subnet in network.gateways))
        self._known = {subnet for network in ours for subnet in network.gateways}
        self._without_veths = {subnet for network in ours if not network.is_bridge for subnet in network.gateways}

    async def _networks(self) -> list[Network] | None:
        with trio.move_on_after(ASK_S), suppress(ApiError):  # the reconciler reports it
            return [network for network in await self._engine.networks() if network.ipam in self._drivers]
        return None
