"""A node as the users of the library see it. ringipam/node/node.py runs it, and adds what only a daemon needs."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable
from functools import partial
from typing import Any

from ringipam.api.config import Config
from ringipam.api.families import of_family
from ringipam.api.interface import Interface
from ringipam.api.request import Answer, Json, Verb
from ringipam.api.views import ShowStatus
from ringipam.model.address import Cidr, Network
from ringipam.model.config import Config as BaseConfig
from ringipam.model.public import Lease


class Node(Interface):
    """What `open_node` gives: it hands out addresses, and changes nothing in the kernel.

    Its methods are coroutines, and may be called from any task of the same event loop. Most programs need `allocate`,
    `claim`, `lookup`, `release`, `reconcile`, `leases` and `status`.
    """

    config: BaseConfig
    warning_sources: list[Callable[[], list[str]]]
    """Functions that return warnings for `status`. They are called for each `status`."""

    @property
    @abstractmethod
    def listening(self) -> str:
        """`HOST:PORT`, with the actual port if the configured port is 0."""

    @property
    @abstractmethod
    def ranges(self) -> tuple[Cidr, ...]:
        """The ranges of the ring that are not retired, or those of the configuration while the disk fails."""

    @abstractmethod
    async def reconfigure(self, config: BaseConfig) -> None:
        """Go on with another configuration of the same name, addresses and files. Waiting releases fail."""

    @abstractmethod
    async def close(self) -> None:
        """Refuse new requests, and wait until all decisions are durable. The end of the block does that too."""

    @abstractmethod
    async def ask(self, verb: Verb) -> Answer:
        """Return the answer to a request of the core. The other methods use it; programs need not."""

    @property
    def notices(self) -> list[Callable[[], list[str]]]:
        """Old: `warning_sources`."""
        return self.warning_sources

    @property
    def warnings(self) -> list[str]:
        """Old: this host's warnings, which are also in `status`."""
        return [text for notice in self.warning_sources for text in notice()]

    async def look_for_strays(self) -> None:
        """Old: does nothing. It looked for IPv6 leases in the ring of IPv4, and now one ring has both families."""

    def node(self, family: int) -> OneFamily:
        """Old: this node, for the ranges of one family."""
        return OneFamily(self, family)

    def __dir__(self) -> list[str]:
        """Leave out what only a daemon or a program of release 0.1 uses."""
        hidden = {"ask", "perform", "notices", "warnings", "look_for_strays", "node"}
        return sorted({*dir(Node), "config", "warning_sources"} - hidden)


class OneFamily:
    """Old: what `Node.node` gives, a node that allocates and shows addresses of one family unless told otherwise."""

    def __init__(self, node: Node, family: int) -> None:
        self._node = node
        self._family = family

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._node, name)
        return partial(method, family=self._family) if name in ("ring", "peers", "conflicts") else method

    async def status(self) -> Json:
        return of_family(await self._node.perform(ShowStatus), self._family)

    async def allocate(self, id: str, subnet: str | Network | None = None, *more: Any, **named: Any) -> Lease:  # noqa: A002
        own = self._node.config
        if subnet is None and self._family == 6 and isinstance(own, Config):
            subnet = own.subnet6 or own.iprange6
        return await self._node.allocate(id, subnet, *more, **named)
