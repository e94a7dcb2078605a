"""Knows the machines, and the subnets in which hosts serve them by DHCP, from the shared documents."""

from ringipam.core.documents.kinds import DHCP, MACHINES
from ringipam.core.documents.shared import SharedDocuments
from ringipam.core.durable import PutDocument
from ringipam.core.effects import Effects
from ringipam.core.wire.gossip import DocumentVersion
from ringipam.errors import RequestError
from ringipam.model.address import Cidr
from ringipam.model.lease import FIRST_MAC, Lease, machine_of
from ringipam.model.mac import MAC
from ringipam.model.machine import Machine, as_device


class KnownMachines:
    def __init__(self, me: str, shared: SharedDocuments, effects: Effects) -> None:
        self._me = me
        self._machines = shared.of(MACHINES)
        self._servers = shared.of(DHCP)
        self._effects = effects
        self.by_name: dict[str, Machine] = {}
        self._spellings: dict[str, tuple[str, ...]] = {}
        """Name in lower case → the names of present and former machines that are not in lower case."""
        self.of_mac: dict[str, str] = {}
        """MAC address of a first interface → its machine."""
        self.dhcp: dict[str, tuple[Cidr, ...]] = {}
        """Each host with a DHCP server → the subnets that it serves."""
        self._machines.follow(self._read_machine)
        self._servers.follow(self._read_server)

    def named(self, text: str) -> str:
        """Return the name of the machine that differs from `text` in case at most, or else `text`.

        Raises RequestError if several machines match, and none is spelled exactly like `text`.
        """
        lower = text.lower()
        found = sorted(name for name in (lower, *self._spellings.get(lower, ())) if name in self.by_name)
        if text in found or not found:
            return text
        if len(found) > 1:
            raise RequestError(f"{text} may be the machine {' or '.join(found)}: name one of them")
        return found[0]

    def mac_of(self, holder: str) -> str:
        """Return the MAC address of the interface of a machine that holds a lease, or "" if it is not known."""
        name = machine_of(holder)
        if not name or name == holder:
            machine = self.by_name.get(name.removeprefix("machine:"))
            return machine.mac if machine else ""
        mac = holder.removeprefix(f"{name}@")
        return mac if MAC.fullmatch(mac) else ""

    def mac_for(self, lease: Lease) -> str:
        """Like `mac_of`, but old hardware keeps its address until an operator has knowingly replaced it (S30)."""
        mac = lease.hardware
        name = lease.id.removeprefix("machine:")
        replaced = self.by_name[name].old_macs if name in self.by_name else None
        is_unknown = bool(mac) and replaced is not None and mac not in replaced
        keeps = is_unknown or mac in self.macs_of(name) or self.as_here(lease).id != lease.id
        return mac if keeps else self.mac_of(lease.id)

    def of_machine(self, lease: Lease) -> tuple[DocumentVersion, ...]:
        """Return the versions of the document from which `mac_for` takes the MAC address of a lease, if any."""
        name = machine_of(lease.id).removeprefix("machine:")
        return self._machines.versions(name) if name else ()

    def macs_of(self, name: str) -> set[str]:
        """Return the MAC address of a machine, or several addresses if two machines got the name at the same time."""
        found = map(MACHINES.value, self._machines.rivals(name))
        return {machine.mac for machine in found if machine is not None}

    def as_here(self, lease: Lease, brought: str = "") -> Lease:
        """Return what the lease of a machine from another ring becomes, once a machine has its name in this ring.

        If the machine in this ring is other hardware, the brought machine becomes a device: it keeps the address,
        without DHCP (S36). `brought` is the MAC address of the first machine that has a lease with this name, as that
        machine may have no document.
        """
        first = lease.first_mac
        if not first or (not (here := self.mac_of(machine_of(lease.id))) and brought in ("", first)):
            return lease
        if first == here:
            return lease.changed({FIRST_MAC: ""})
        return as_device(lease)

    def using(self, address: int) -> list[str]:
        """Return the machines that use an address of a user."""
        return sorted(name for name, machine in self.by_name.items() if address in machine.floating)

    def pass_server_on(self, successor: str) -> None:
        """Store the subnets of this host's DHCP server for the host's next peer.

        The server goes on serving them until it is told otherwise (S30).
        """
        if content := self._servers.text(self._me):
            name = DHCP.name(successor)
            self._effects.change(PutDocument(name, (DocumentVersion(name, 1, self._me, content, ()),)))

    @property
    def has_former_server(self) -> bool:
        """Whether the DHCP server of this host may still offer what a former peer has told it."""
        return any(version.writer != self._me for version in self._servers.versions(self._me))

    def _read_machine(self, name: str) -> None:
        former = self.by_name.pop(name, None)
        if former is not None and self.of_mac.get(former.mac) == name:
            del self.of_mac[former.mac]
        machine = self._machines.get(name)
        if machine is None:
            return
        self.by_name[name] = machine
        self.of_mac[machine.mac] = name
        if (lower := name.lower()) != name and name not in self._spellings.get(lower, ()):
            self._spellings[lower] = (*self._spellings.get(lower, ()), name)

    def _read_server(self, peer: str) -> None:
        self.dhcp[peer] = self._servers.get(peer) or ()
        if not self._servers.versions(peer):  # it is forgotten
            del self.dhcp[peer]
