"""Keeps two machines apart that come from different rings and have the same name (safety.md S36).

The machine that is in this ring first keeps the name. The other machine, its *namesake*, keeps its addresses as a
device, unless a MAC address shows that both are the same hardware. The programs of the namesake may still use the old
name. So requests for that name are refused until an operator has seen the clash.
"""

import shlex
from typing import override

from ringipam.core.part import Part
from ringipam.errors import InUseError
from ringipam.model.lease import BROUGHT_GATEWAY, Lease, machine_of
from ringipam.model.machine import as_device, former_machine

WARNED_MAX = 20


class MachineNameClashes(Part):
    def as_here(self, lease: Lease) -> Lease:
        """Return what a lease from another ring becomes. Machines of several rings can have one name."""
        namesakes = self.register.of_all(machine_of(lease.id), held=True) if lease.first_mac else ()
        return self.holders.machines.as_here(lease, next(filter(None, map(_machine_mac, namesakes)), ""))

    def as_brought(self, lease: Lease) -> Lease:
        """Like `as_here`, before a lease enters this ring.

        If the hardware is unknown in either ring, two machines of one name are not taken to be the same.
        """
        name = machine_of(lease.id)
        if self.holders.is_pool_gateway(lease.at):
            lease = lease.changed({BROUGHT_GATEWAY: "1"})
        here = self.holders.machines.mac_of(name)
        if lease.first_mac and not here and self._has_unknown_namesake(lease):
            return as_device(lease)
        here = here or next(
            (namesake.first_mac for namesake in self.register.of_all(name, held=True) if namesake.first_mac), ""
        )
        if lease.first_mac or not here:
            return self.as_here(lease)
        if lease.id != name and (self.holders.machines.mac_of(lease.id) == here or self.register.of(lease.id)):
            return lease  # that machine has this interface
        return as_device(lease)

    def _has_unknown_namesake(self, brought: Lease) -> bool:
        """Whether this ring has leases under the name of a machine, and nothing shows that it is the same hardware."""
        known = self.register.of_all(machine_of(brought.id), held=True)
        is_same = (
            lease.lease == brought.lease or brought.first_mac in (lease.first_mac, lease.hardware) for lease in known
        )
        return bool(known) and not any(is_same)

    def check_one_meaning(self, holder: str) -> None:
        """Raise an error if a request may mean a machine that has become a device.

        The request would get or free the address of the machine that has kept the name.
        """
        if addresses := self.register.renamed.get(machine_of(holder)):
            raise InUseError(_two_meanings(self.register.changes[min(addresses)].lease))

    @override
    def warnings(self) -> list[str]:
        found = sorted(address for addresses in self.register.renamed.values() for address in addresses)
        return [_two_meanings(self.register.changes[address].lease) for address in found[:WARNED_MAX]]


def _machine_mac(lease: Lease) -> str:
    """The MAC address by which the machine of a lease is known, or "". A further interface does not tell it."""
    if lease.first_mac:
        return lease.first_mac
    return lease.mac if lease.id == machine_of(lease.id) else ""


def _two_meanings(device: Lease) -> str:
    return (
        f"{former_machine(device)} can also mean a machine from another ring, which is now the device {device.id}."
        f" Once nothing asks for that device by its old name, run `ringipam claim {shlex.quote(device.id)}"
        f" {device.interface}`"
    )
