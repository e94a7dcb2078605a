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

__lazy_modules__ = [
    "ringipam",
    "ringipam._ways_in",
    "ringipam.errors",
    "ringipam.model.config",
    "ringipam.model.lease",
    "ringipam.model.public",
]

from typing import TYPE_CHECKING

from ringipam import results as results
from ringipam._ways_in import AsyncClient, Client, Node, open_host, open_node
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
from ringipam.model.public import Guest
from ringipam.version import __version__ as __version__

if TYPE_CHECKING:  # editors see all types that `Config` takes, and none of the core's helpers in `Lease`
    from ringipam.api.typed import Config
    from ringipam.model.public import Lease
else:
    from ringipam.model.config import Config
    from ringipam.model.lease import Lease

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
