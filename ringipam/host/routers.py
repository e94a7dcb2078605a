"""Warns in `status` if containers with IPv6 cost this host its default route from router advertisements."""

from __future__ import annotations

from contextlib import suppress

import trio

from ringipam.errors import RingIpamError
from ringipam.kernel import advertisements
from ringipam.model.address import parse_cidr
from ringipam.node.node import Node

LOOK_S = 5.0
"""How soon the first IPv6 range of the ring is noticed."""


class Routers:
    """Warns only if the ring has an IPv6 range. Without one, no container of ours switches IPv6 forwarding on."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._has_ipv6 = any(one.family == 6 for one in node.config.ranges)

    def warnings(self) -> list[str]:
        return advertisements.warnings() if self._has_ipv6 else []

    async def run(self) -> None:
        """Wait for an IPv6 range. A ring never loses a range."""
        while not self._has_ipv6:
            if advertisements.warnings():
                with suppress(RingIpamError):
                    ranges = (await self._node.status())["ranges"]
                    self._has_ipv6 = any(parse_cidr(one["range"]).family == 6 for one in ranges)
            await trio.sleep(LOOK_S)
