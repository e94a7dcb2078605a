"""A distributed IP address manager. Hosts divide address ranges among themselves, and never issue an address twice.

There are three ways in. All have `allocate`, `claim`, `lookup`, `release`, `reconcile`, `leases` and `status`.

- `Client` and `AsyncClient` ask a daemon.
- `open_host` makes your program a whole host, with routes, tunnels, networks and names. It gives you a client.
- `open_node` only hands out addresses.

>>> import ringipam
>>> config = ringipam.Config("10.32.0.0/12", data_dir="data", socket="ipam.sock", listen="127.0.0.1:0")
>>> with ringipam.open_host(config) as host:
...     lease = host.allocate("web")
...     print(lease.interface)
...     released = host.release(lease)
10.32.0.1/12

As root, `host.connect_guest(lease, netns="web")` gives a network namespace that address, and connects it.
"""

# All names are imported on first use, so that the command line starts quickly and the core imports nothing with I/O.

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ringipam import results as results
    from ringipam.api.node import Node
    from ringipam.api.typed import Config
    from ringipam.client.blocking import Client
    from ringipam.client.concurrent import AsyncClient
    from ringipam.embedded import open_host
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
    from ringipam.model.public import Guest, Lease

    __version__: str

__all__ = [
    "ArgumentTypeError",
    "AsyncClient",
    "Client",
    "Config",
    "DaemonUnreachableError",
    "FencedError",
    "ForbiddenError",
    "Guest",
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
    "open_host",
    "open_node",
]

_MODULES = {
    "AsyncClient": "client.concurrent",
    "Client": "client.blocking",
    "Config": "model.config",
    "Guest": "model.public",
    "Lease": "model.lease",
    "Node": "api.node",
    "open_host": "embedded",
    "open_node": "library",
}


def _load(name: str) -> object:
    if name == "__version__":
        return import_module(f"{__name__}.version").release()
    if name == "results":
        return import_module(f"{__name__}.results")
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    if name in _MODULES and name not in ("Config", "Guest", "Lease"):
        import_module(f"{__name__}.features").modules("requests")  # they add their methods to nodes and clients
    value: object = getattr(import_module(f"{__name__}.{_MODULES.get(name, 'errors')}"), name)
    globals()[name] = value
    return value


if not TYPE_CHECKING:  # or else type checkers would accept any name
    __getattr__ = _load


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__, "__version__"})
