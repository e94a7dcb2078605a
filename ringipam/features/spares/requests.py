"""The requests about spare addresses, and their answers."""

from collections.abc import Mapping, Sequence
from typing import Annotated, Literal

from msgspec import Struct

from ringipam.api.fields import AddressField, Switch
from ringipam.api.request import Report, Request, about, served
from ringipam.model.address import Range

SpareState = Literal["reserved", "standby", "active", "unmanaged"]


class SpareReport(Report):
    address: Annotated[str, about("An address, or a block as a CIDR.")]
    pool: str
    state: SpareState
    since: str
    used_by: Annotated[list[str], about("Processes, `by hand`, or the MAC address of another host.")]
    problem: Annotated[str, about("Why it is not ready; empty if it is.")]


class AddressesReport(Report):
    addresses: list[SpareReport]


@served("GET /v1/addresses", "addresses", "read", daemon=True)
class ShowSpares(Request[AddressesReport], frozen=True):
    """Show the spare addresses of this host. Only a daemon answers this, not a node in this process."""

    is_routine = True


@served("POST /v1/addresses/{address}/use", "use", "allocate")
class UseSpare(Request[None], frozen=True):
    """Mark a spare address as used, although no socket of this host uses it. `on=False` removes the mark."""

    address: AddressField
    on: Switch = True


class SparesToKeep(Struct, frozen=True):
    places: Sequence[tuple[int, int, str, str]]
    """First address, size, state and pool of each address or block to configure, or to test if it is reserved."""
    tests: Mapping[str, tuple[int, int]]
    """The address and port that must answer for each pool."""
    wanted: Sequence[tuple[str, str, int]]
    """Holder, pool and block length of leases to make."""
    claimed: Sequence[int]
    """The configured addresses that somebody has claimed."""
    down: Sequence[Range] = ()
    """Leased addresses and blocks that may not be configured for now. Services can still be bound to them."""


class KeepSpares(Request[SparesToKeep], frozen=True):
    """Tell what became of the spare addresses of this host. The daemon repeats this all the time.

    All fields contain first addresses.
    """

    configured: frozenset[int] = frozenset()
    confirmed: frozenset[int] = frozenset()
    """The test service has answered."""
    used: frozenset[int] | None = None
    """A socket uses it. None if the daemon has not looked yet."""
    foreign: Mapping[int, str] = {}
    """Another host on the network uses it → its MAC address."""

    is_routine = True
