"""The request that stores a lease which is unique by routes."""

from collections.abc import Mapping

from msgspec import Struct

from ringipam.api.leases import ClaimAddress, Leased
from ringipam.api.request import Request
from ringipam.errors import InUseError
from ringipam.model.lease import VIA


class LeaseChecked(Struct, frozen=True):
    is_searching: bool
    """The network is still being asked for strangers, or the members whether this host's data is current."""
    silent: tuple[str, ...] = ()
    """The hosts that had the address of a claim too, and have not answered."""


class ContestedError(InUseError):
    """A member has the address of a claim too. Either lease may be the one that has to give way."""


class RecordLease(Request[Leased | LeaseChecked], frozen=True):
    """Store a lease of an address that this host has by its routes, not by the ring."""

    lease: str
    """Give this lease the class and labels, if it still exists. "" for a new one."""

    id: str
    address: int
    prefix_len: int
    class_: str
    labels: Mapping[str, str]
    is_named: bool = False
    """The holder asks for just this address."""
    is_new: bool = True
    """The holder does not use the address yet."""
    dry_run: bool = False
    """Only check a new lease, or that no member has the address of a stored one. Answered with `LeaseChecked`."""
    was_off: bool = False
    """This host takes the address of a stored lease again, after a time in which others could get it."""


def is_on_container(claim: ClaimAddress | RecordLease) -> bool:
    """Whether a runtime has found the address on a container of this host."""
    return not claim.is_new and VIA in claim.labels
