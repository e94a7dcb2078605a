"""A node as the users of the library see it. ringipam/node/node.py runs it, and adds what only a daemon needs."""

from abc import abstractmethod
from collections.abc import Callable
from typing import override

from ringipam.api.interface import Interface
from ringipam.api.request import Answer, Verb
from ringipam.model.address import Cidr
from ringipam.model.config import Config


class Node(Interface):
    """What `open_node` gives: it hands out addresses, and changes nothing in the kernel.

    Its methods are coroutines, and may be called from any task of the same event loop. Most programs need `allocate`,
    `claim`, `lookup`, `release`, `reconcile`, `leases` and `status`.
    """

    config: Config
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
    async def reconfigure(self, config: Config) -> None:
        """Go on with another configuration of the same name, addresses and files. Waiting releases fail."""

    @abstractmethod
    async def close(self) -> None:
        """Refuse new requests, and wait until all decisions are durable. The end of the block does that too."""

    @abstractmethod
    async def ask(self, verb: Verb) -> Answer:
        """Return the answer to a request of the core. The other methods use it; programs need not."""

    @override
    def __dir__(self) -> list[str]:
        """Leave out what only a daemon uses."""
        return sorted({*dir(Node), "config", "warning_sources"} - {"ask", "perform"})
