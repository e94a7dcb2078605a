"""A distributed IP address manager. Hosts divide address ranges among themselves, and never issue an address twice.

All names are imported on first use, so that the command line starts quickly and the core imports nothing that does I/O.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ringipam import results as results
    from ringipam.api.legacy import DualStack, open_dual_stack
    from ringipam.api.typed import Config
    from ringipam.client.blocking import Client
    from ringipam.client.concurrent import AsyncClient
    from ringipam.errors import (
        ArgumentTypeError,
        DaemonUnreachableError,
        FencedError,
        ForbiddenError,
        InUseError,
        NoSpaceError,
        NotFoundError,
        NotReadyError,
        OutOfRangeError,
        PeerError,
        RequestError,
        RequestTimeoutError,
        RingIpamError,
        StoreError,
        UnauthorizedError,
    )
    from ringipam.library import open_node
    from ringipam.model.public import Lease
    from ringipam.node.node import Node

    __version__: str

__all__ = [
    "ArgumentTypeError",
    "AsyncClient",
    "Client",
    "Config",
    "DaemonUnreachableError",
    "DualStack",
    "FencedError",
    "ForbiddenError",
    "InUseError",
    "Lease",
    "NoSpaceError",
    "Node",
    "NotFoundError",
    "NotReadyError",
    "OutOfRangeError",
    "PeerError",
    "RequestError",
    "RequestTimeoutError",
    "RingIpamError",
    "StoreError",
    "UnauthorizedError",
    "open_dual_stack",
    "open_node",
]

_MODULES = {
    "AsyncClient": "client.concurrent",
    "Client": "client.blocking",
    "Config": "api.legacy",
    "DualStack": "api.legacy",
    "Lease": "model.lease",
    "Node": "node.node",
    "open_dual_stack": "api.legacy",
    "open_node": "library",
}


def _load(name: str) -> object:
    if name == "__version__":
        return import_module(f"{__name__}.version").release()
    if name == "results":
        return import_module(f"{__name__}.results")
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    if name in _MODULES and name not in ("Config", "Lease"):
        import_module(f"{__name__}.features").modules("requests")  # they add their methods to nodes and clients
    value: object = getattr(import_module(f"{__name__}.{_MODULES.get(name, 'errors')}"), name)
    globals()[name] = value
    return value


if not TYPE_CHECKING:  # or else type checkers would accept any name
    __getattr__ = _load


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__, "__version__"})
