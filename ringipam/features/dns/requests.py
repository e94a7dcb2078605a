"""The requests about names, and their answers."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Annotated, Protocol

from msgspec import Struct

from ringipam.api.request import Outer, Report, Request, about, served
from ringipam.errors import RequestError
from ringipam.model.address import Address, Range, parse_listed
from ringipam.model.endpoint import Endpoint
from ringipam.model.text import typed


class DnsRecordReport(Report):
    name: Annotated[str, about("Without the domain.")]
    address: str
    host: Annotated[str, about("The host that has the address; empty for users, machines and groups.")]
    reachable: Annotated[bool, about("If false, the record is used only while no other host has the name.")]
    healthy: Annotated[bool, about("If false, the record is used only while no healthy container has the name.")]


class NamesReport(Report):
    domain: Annotated[str | None, about("null if this host runs without --dns. It then shows no records.")]
    server: Annotated[str | None, about("Where it answers, as HOST:PORT.")]
    records: Annotated[list[DnsRecordReport], about("Sorted by name.")]
    only_local_servers: Annotated[
        list[str], about("The host's name servers, if all run on the host. It then gets no outside names from ours.")
    ]
    docker_api: Annotated[str | None, about("The socket at which the daemon reads Docker's names, if it does.")]


def _limit(limit: int) -> int:
    if limit < 0:
        raise RequestError(f"a limit is 0 or more, not {limit}")
    return limit


@served("GET /v1/dns", "dns_names", "read")
class ShowNames(Request[NamesReport], frozen=True):
    """Show the names for which this host's DNS server answers."""

    text: Annotated[str, Outer("Only names that contain this, in any letter case.", typed)] = ""
    address: Annotated[int | None, Outer("Only those of this address.", parse_listed, str, also=Address)] = None
    own: Annotated[bool, Outer("Only those of this host, and of users, machines and groups.")] = False
    limit: Annotated[int, Outer("At most so many records; 0 for all.", _limit)] = 0

    is_routine = True


class Lookups(Protocol):
    """The names that an asker finds, as they are now. Nothing is returned for what is not known."""

    @property
    def is_complete(self) -> bool:
        """False in the first seconds after a start, until the other hosts and the engines have told their names."""

    def addresses(self, name: str) -> Iterable[int]: ...

    def is_hidden(self, name: str) -> bool:
        """For a name without addresses: whether an empty record hides other records of that name."""

    def name(self, address: int) -> str:
        """Return the one name for a reverse look-up: the host name if there is one, and an alias last."""

    def has_below(self, name: str) -> bool:
        """Whether another name ends with this one, as `api.shop` does with `shop`."""


class AllLookups(Lookups, Protocol):
    """By itself, it has the names for a container of the cluster that is in no network."""

    def seen_from(
        self,
        address: int,
        *,
        is_host: bool,
        together: Collection[int] = (),
        is_closed_guest: bool = False,
        is_neighbour: bool = False,
    ) -> Lookups:
        """Return the names for the asker with this address. Askers that find the same names get equal objects.

        `together` has further addresses of the asker. An address beyond the ranges counts as masqueraded, unless the
        asker is a *neighbour*: a machine in a subnet of this host.
        """


class Served(Struct, frozen=True):
    lookups: AllLookups
    """The server reads it directly, as a request would wait for commits."""


class ServeNames(Request[Served], frozen=True):
    """Collect the names of all hosts from now on."""

    domain: str
    server: str = ""
    docker_api: str | None = None
    only_local_servers: Callable[[], list[str]] = list
    unrouted: Callable[[], Sequence[Range]] = tuple


class AwaitNamesWanted(Request[None], frozen=True):
    """Answer once a host asks for the names of this one, or once none does any more."""

    is_wanted: bool


class NameContainers(Request[None], frozen=True):
    """Tell the names that container engines have for each address. Only those of leased addresses are published."""

    endpoints: Mapping[int, Endpoint]

    is_routine = True


class ChangeNames(Request[None], frozen=True):
    """Add a name to the label `dns` of leases, or remove one."""

    id: str | None
    """None for all leases."""
    address: int | None
    domain: str
    name: str
    """Without the domain. To remove all names, ""."""
    is_added: bool

    is_routine = True
