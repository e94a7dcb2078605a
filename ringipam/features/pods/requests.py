"""The requests about kept addresses, and their answers."""

from typing import Annotated

from msgspec import Struct

from ringipam.api.fields import Time
from ringipam.api.leases import AllocateAll
from ringipam.api.request import Outer, Report, Request, about, served
from ringipam.features.pods.tables import OF_PODS
from ringipam.model.lease import Lease
from ringipam.model.plan import TABLES
from ringipam.model.text import typed

TABLES.update(OF_PODS)


class KeptAddressReport(Report):
    service: Annotated[str, about("`NAMESPACE/NAME` of the pod, or the name of the container.")]
    address: str
    network: str
    interface: str
    host: Annotated[str | None, about("The host that owns the address. While it is in use, the pod runs there.")]
    idle_since: Annotated[Time | None, about("null while it is in use. The end of a use shows within 10 s.")]
    until: Annotated[Time | None, about("When an idle address is given up.")]


class KeptReport(Report):
    kept: Annotated[list[KeptAddressReport], about("Sorted by service.")]


@served("GET /v1/kept", "kept", "read")
class ShowKept(Request[KeptReport], frozen=True):
    """List the addresses that are kept for pods, on all hosts."""

    is_routine = True


@served("DELETE /v1/kept", "forget_kept", "admin", once=True)
class ForgetKept(Request[KeptReport], frozen=True):
    """Stop keeping the addresses of a pod, and return them. No lease ends; the pod's next start gets new addresses.

    It raises NotFoundError if no address is kept for the pod.
    """

    service: Annotated[str, Outer("`NAMESPACE/NAME` of the pod, or the name of the container.", typed)]


class Chosen(Struct, frozen=True):
    verb: AllocateAll
    """What to ask for instead."""
    claimed: tuple[int, ...] = ()
    """The kept addresses that it claims."""
    service: str = ""
    """The name of the pod, if it keeps its addresses."""
    advice: str = ""
    """What to tell the pod if a lease of this host is in the way of a claim."""


class ChooseKept(Request[Chosen], frozen=True):
    """Turn the allocations of an ADD into claims, where the pod has kept addresses."""

    verb: AllocateAll

    is_routine = True

    @property
    def timeout_ms(self) -> int:
        return self.verb.timeout_ms


class NoteKept(Request[None], frozen=True):
    """Keep the addresses of these new leases, which a `Chosen` request has got."""

    leases: tuple[Lease, ...]

    is_routine = True
