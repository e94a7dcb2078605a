"""The requests that prepare an import, and that rules.py answers."""

from typing import Annotated

from ringipam.api.request import Outer, Report, Request, about, served
from ringipam.model.address import Range


class ObstaclesReport(Report):
    own: Annotated[dict[str, str], about("Addresses that other hosts have by themselves, with their user.")]
    pools: Annotated[dict[str, str], about("Pools in which this host can claim nothing, with the reason.")]
    lasting: Annotated[str, about("Why no machine or user can get an address now. Empty if they can.")]
    keeps_copies: Annotated[bool, about("Whether the address of a device can outlive this host.")]
    has_others: Annotated[bool, about("Whether the cluster has other hosts, which confirm such leases.")]
    recovering: Annotated[bool, about("Whether this host may have had leases that it does not know now.")]
    devices: Annotated[list[str], about("The addresses of the devices that the host `devices_of` has claimed.")]
    withheld: Annotated[list[list[str]], about("First and last address of each span that the host keeps unleased.")]
    now: Annotated[int, about("The time with which this host dates a lease now, in seconds since 1970.")]
    offered: Annotated[list[str], about("The addresses that removed machines may still have by DHCP.")]


@served("GET /v1/import/obstacles", "import_obstacles", "read")
class ShowObstacles(Request[ObstaclesReport], frozen=True):
    """Return why this host would refuse claims of addresses that have no lease."""

    devices_of: Annotated[str, Outer("Also list the claims of this host that outlive it.")] = ""


class Gather(Request[None], frozen=True):
    """Try to become the owner of these ranges. The answer does not tell whether that has worked."""

    spans: tuple[Range, ...]


class Keep(Request[None], frozen=True):
    """Confirm the lease of a user, machine or device again, so that no earlier release ends it (safety.md S29)."""

    address: int
    lease: str
    timeout_ms: int
