"""Knows which DHCP servers may offer an address. The address's owner waits for them, even if it runs no server.

No two servers may offer one address to different interfaces (safety.md S30). The MAC address in the lease says which
interface has the address, and it changes in two steps:

    offered to A ── every server has stopped ──▶ offered to nobody ── confirmed ──▶ offered to B, or released

* Servers that cannot be reached must stop too, as they would go on offering the address beyond a partition. The owner
  checks this until the lease ends: a request can be late or come from a newcomer, and a server can begin meanwhile.
* The owner's own server offers an address only after other members have stored the lease. Otherwise a machine could
  boot with an address that is free again when this host is removed.
* Requests and answers carry the machine's document, and the owner chooses the MAC address. Otherwise a host that has
  missed a change of hardware would give the address back to the old hardware.
* `machine add` replaces only hardware whose lease its host knows. Otherwise a host that was down, or has an old disk,
  would give a running machine's address to other hardware.
* Two machines that got one name at the same time keep their addresses until an operator chooses between them. Otherwise
  the end of a partition would give one machine the address of the other.

A server's confirmation counts even if its host has not heard all members, and so may have a clone. Groups are stricter,
but with their rule no machine could be removed while any host is down.
"""

from collections.abc import Mapping

from ringipam.core.part import Part
from ringipam.core.wire.leases import ChangeLasting
from ringipam.errors import InUseError, RequestError
from ringipam.model.lease import ENDING, MAC_LABEL, MACHINE, Lease, machine_id, machine_of
from ringipam.model.mac import MAC

TOGETHER_MS = 10_000
"""How long all hosts must have been reachable before a new server begins. By then, this host knows all leases."""
FOR_OTHER_HARDWARE = {MAC_LABEL: "", ENDING: ""}
"""The first step of a change of hardware: all servers stop. Unlike in a release, it says that the lease stays."""


class Servers(Part):
    def of(self, lease: Lease) -> list[str]:
        """The hosts whose DHCP servers may offer an address, whether they can be reached or not."""
        if lease.class_ != MACHINE:
            return []
        found = (
            peer
            for peer, subnets in self.holders.machines.dhcp.items()
            if any(lease.at in subnet.range for subnet in subnets)
        )
        return [peer for peer in found if peer in self.members and not self.members.gone(peer)]

    def unreached(self, lease: Lease) -> list[str]:
        """The hosts whose servers may offer the address, and cannot be reached. They learn of a lease later."""
        return [peer for peer in self.of(lease) if peer != self.me and not self.members.reachable(peer)]

    def may_begin_here(self) -> bool:
        """Whether this host may tell the others of a new server.

        A host that does not know of the server could give away an address that the server offers. And the server could
        offer an address that was given away.
        """
        others = self.members.others()
        is_known = all(self.members.alive_ms(peer, self.effects.now) >= TOGETHER_MS for peer in others)
        return not others or (is_known and self.register.compared and not self.may_know_old_data())

    def may_know_old_data(self) -> bool:
        return self.possession.awaits_confirmed_owner()

    def is_served(self, lease: Lease) -> bool:
        """Whether an interface should get the address by DHCP."""
        pool = self.pools.all.get(self.pools.of(lease.at))
        return pool is not None and "dhcp" in pool.announce and bool(offered_mac(lease))

    def lacks_server(self, lease: Lease) -> bool:
        """Whether an interface should get the address by DHCP, but no host has a server for it."""
        return self.is_served(lease) and not self.of(lease)

    def check_mac(self, machine: str, mac: str) -> None:
        """Raise an error if an interface belongs to another machine."""
        owners = {machine_of(lease.id) for lease in self.register.of_mac(mac)}
        if (name := self.holders.machines.of_mac.get(mac)) is not None:
            owners.add(machine_id(name))
        if others := owners - {machine}:
            raise InUseError(f"{mac} belongs to the machine {min(others).partition(':')[2]}")

    def labels_for(self, lease: Lease, wanted: ChangeLasting) -> Mapping[str, str]:
        """Return the labels that another host wants, with the MAC address that the owner knows to be right (S30).

        Only the owner has the latest lease. Without a document of the machine, the sender's MAC address is accepted.
        """
        mac = self.holders.machines.mac_for(lease) or lease.hardware
        is_late = wanted.labels == FOR_OTHER_HARDWARE and lease.mac == mac  # servers would refuse the running machine
        is_checked = mac and wanted.machine and (is_late or wanted.labels.get(MAC_LABEL))
        return {**wanted.labels, MAC_LABEL: mac} if is_checked else wanted.labels

    def hardware(self, name: str) -> set[str]:
        """The MAC addresses of a machine name. There are several if operators gave the name twice without knowing."""
        leases = (
            lease for lease in self.register.of(machine_id(name)) if self.holders.machines.as_here(lease).id == lease.id
        )
        return self.holders.machines.macs_of(name).union(filter(None, map(self.holders.machines.mac_for, leases)))

    def is_contested(self, lease: Lease, before: Lease) -> bool:
        """Whether a lease has got other hardware during a request whose caller may mean the old hardware (S30)."""
        name = lease.id.removeprefix("machine:")
        return lease.hardware != before.hardware and before.hardware in self.holders.machines.macs_of(name)

    def check_unique(self, name: str) -> None:
        """Raise an error if two machines got one name at once. Nobody can tell which machine a request means (S30)."""
        macs = self.hardware(name)
        if len(macs) > 1:
            raise RequestError(
                f"the name {name} was given to {' and '.join(sorted(macs))} at the same time: switch one of them off,"
                f" and run `ringipam machine add {name} --mac MAC` for the other"
            )


def offered_mac(lease: Lease | None) -> str:
    """The interface that gets the address of a lease by DHCP, or ""."""
    mac = lease.mac if lease is not None and lease.class_ == MACHINE else ""
    return mac if MAC.fullmatch(mac) else ""
