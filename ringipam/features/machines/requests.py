"""The requests about machines and their DHCP servers, and their answers."""

from collections.abc import Mapping, Sequence
from typing import Annotated, NamedTuple, override

from msgspec import Struct

from ringipam.api.fields import AddressField, Switch, Timeout
from ringipam.api.leases import Leased
from ringipam.api.request import Outer, Report, Request, about, served
from ringipam.errors import RequestError
from ringipam.model.address import Cidr
from ringipam.model.lease import Lease, check_description
from ringipam.model.mac import check_mac
from ringipam.model.names import check_name
from ringipam.model.plan import Pool
from ringipam.model.text import typed


def _check_machine(text: str) -> str:
    return check_name("the name of a machine", typed(str(text)))


MachineName = Annotated[str, Outer(check=_check_machine, name="machine")]


class InterfaceReport(Report):
    mac: str
    addresses: list[str]


class MachineReport(Report):
    machine: str
    mac: str
    addresses: list[str]
    floating: Annotated[list[str], about("Addresses of users that it also uses.")]
    interfaces: Annotated[list[InterfaceReport], about("Which interface has which address, the first one first.")]
    description: str


class MachinesReport(Report):
    machines: list[MachineReport]
    servers: Annotated[dict[str, list[str]], about("Each host with a DHCP server, with the subnets that it serves.")]


@served("GET /v1/machines", "machines", "read")
class ShowMachines(Request[MachinesReport], frozen=True):
    """Return all machines, as in `ringipam machine list --json`."""

    name: Annotated[str, Outer("Only this machine.", lambda text: text and _check_machine(text), name="machine")] = ""

    is_routine = True


@served("PUT /v1/machines/{machine}", "add_machine", "admin")
class PutMachine(Request[None], frozen=True):
    """Add a machine, or change the MAC address of its first interface. Its addresses stay.

    It raises InUseError if the MAC address belongs to another machine.
    """

    name: MachineName
    mac: Annotated[str, Outer("A MAC address, such as 02:00:5e:10:00:01.", check_mac)]
    description: Annotated[
        str | None,
        Outer("A note for people. Without it, the machine keeps the one that it has.", check_description, str),
    ] = None


class Addressed(NamedTuple):
    """The lease of a machine."""

    lease: Lease
    unreached: tuple[str, ...]
    """Hosts with a DHCP server that cannot be reached. They learn of the lease later."""


def _check_pool(name: str) -> str:
    if not name:
        raise RequestError("name the pool of the address: pool")
    return name


@served("POST /v1/machines/{machine}/addresses", "machine_address", "allocate")
class AddressMachine(Request[Leased], frozen=True):
    """Allocate an address for the first interface of a machine, or for another one with `mac`.

    All DHCP servers that can be reached offer it before this returns. `unreached` names the others. If no server
    offers the address, it raises NotReadyError, and nothing is changed.
    """

    name: MachineName
    pool: Annotated[str, Outer("The name of a pool of the address plan.", _check_pool)]
    timeout_ms: Timeout
    mac: Annotated[
        str, Outer("Another interface than the first one. It need not be known.", check_mac, default=None)
    ] = ""

    @staticmethod
    @override
    def result(answer: Leased) -> Addressed:
        return Addressed(answer.lease, answer.unreached)


@served("POST /v1/machines/{machine}/floating", "attach", "allocate")
class AssociateMachine(Request[None], frozen=True):
    """Note that a machine uses the address of a user, which is then not released. `on=False` removes the note."""

    name: MachineName
    address: AddressField
    on: Switch = True

    @override
    def ends_a_use(self) -> bool:
        return not self.on


@served("DELETE /v1/machines/{machine}", "remove_machine", "admin", once=True)
class RemoveMachine(Request[None], frozen=True):
    """Release the addresses of a machine, and forget it. Switch it off first.

    It raises NotReadyError if a host with a DHCP server cannot be reached.
    """

    name: MachineName

    @override
    def ends_a_use(self) -> bool:
        return True


class DhcpChanges(Struct, frozen=True):
    number: int
    published: bool
    """Other hosts know of this server."""
    all: bool
    """The changes are everything that the server offers."""
    pools: Mapping[str, Pool]
    changes: Mapping[int, str]
    """Address → MAC address, or "" for none."""
    check: Mapping[int, str]
    """The same for the addresses that somebody waits for."""


class ServeDhcp(Request[DhcpChanges], frozen=True):
    """Get the next changes for the DHCP server of this host. Answered when there are any, or after some seconds."""

    networks: tuple[Cidr, ...]
    """The networks in which the server runs."""
    done: int
    """The number of the last answer, whose changes are carried out. 0 to get everything."""
    problems: Mapping[int, str] = {}
    """Addresses of that answer that the server does not offer as it should, and why."""
    has_server: bool = False
    """The daemon was launched with a server, even if that has no network at the moment."""

    is_routine = True


class Unseen(Struct, frozen=True):
    unseen: Sequence[int]
    """Some addresses that were not seen today."""


class NoteUse(Request[Unseen], frozen=True):
    """Note which addresses of users and machines answer on the network."""

    seen: frozenset[int]
    networks: tuple[Cidr, ...]
    """The networks on which this host can look."""
