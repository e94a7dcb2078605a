"""Keeps this host's own addresses on the tunnel's interface: one leased address of each family.

Other hosts accept from this host only the addresses that it owns. So its packets to containers need such a source.

    lease ──▶ put on the interface ──▶ take off the interface ──▶ release

The leases stay while the interface is missing, so a new interface gets the same addresses.
"""

from collections.abc import Sequence
from contextlib import suppress

from ringipam.api.leases import Allocate, Leases
from ringipam.errors import NoSpaceError, OutOfRangeError, RingIpamError
from ringipam.features.routes.requests import ReleaseTunnelAddress
from ringipam.host.upkeep import answer_to
from ringipam.kernel.addresses import delete_address, present_addresses, put_own_address
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import Cidr, Range, family_of, to_address
from ringipam.model.lease import STATIC, TUNNEL, VIA, Lease, is_tunnel_address
from ringipam.server.routes import Asker

TIMEOUT_MS = 5_000
PLACES_MAX = 4
"""How many places of a family are tried."""

Places = Sequence[tuple[Cidr, Range]]


class OwnAddresses:
    def __init__(self, asker: Asker, netlink: Netlink) -> None:
        self._asker = asker
        self._netlink = netlink
        self.present: tuple[int, ...] = ()
        self.problem = ""
        """Why the last `keep` has failed."""

    async def keep(self, device: int, places: Places) -> None:
        """Give the interface an address of each family in `places`, and no other. `device` is 0 if there is none."""
        try:
            await self._keep(device, places)
            self.problem = ""
        except (OSError, RingIpamError) as error:
            self.problem = str(error)

    async def _keep(self, device: int, places: Places) -> None:
        leases = await self._leases()
        fitting = (lease for lease in leases if any(lease.at in span for _, span in places))
        kept = {lease.block.family: lease for lease in fitting}
        self._put(device, [lease.at for lease in kept.values()] if device else [])
        for lease in leases:
            if lease not in kept.values():
                await self._asker.ask(ReleaseTunnelAddress(lease.lease))
        if not device:
            return
        for family in sorted({whole.family for whole, _ in places} - kept.keys()):
            lease = await self._lease([place for place in places if place[0].family == family][:PLACES_MAX])
            self._put(device, [*self.present, lease.at])

    async def are_leased(self) -> bool:
        with suppress(RingIpamError):  # the disk fails, or the node is shutting down
            return bool(await self._leases())
        return False

    async def _leases(self) -> list[Lease]:
        return list(filter(is_tunnel_address, (await answer_to(self._asker, Leases(TUNNEL, own=True))).leases))

    def _put(self, device: int, addresses: Sequence[int]) -> None:
        there = {}
        if device:
            for present in present_addresses(self._netlink):
                interface = present.interface
                if interface.device == device and not _is_the_kernels(interface.address):
                    there[interface.address] = interface
        for address in there.keys() - {*addresses}:
            delete_address(self._netlink, *there[address])
        for address in {*addresses} - there.keys():
            put_own_address(self._netlink, device, address)
        self.present = tuple(sorted(addresses, key=family_of))

    async def _lease(self, places: Places) -> Lease:
        verbs = [
            Allocate(TUNNEL, whole, TIMEOUT_MS, STATIC, {VIA: TUNNEL}, span, same=(VIA,)) for whole, span in places
        ]
        for verb in verbs[:-1]:
            with suppress(NoSpaceError, OutOfRangeError):
                return (await answer_to(self._asker, verb)).lease
        return (await answer_to(self._asker, verbs[-1])).lease


def _is_the_kernels(address: int) -> bool:
    return family_of(address) == 6 and to_address(address).is_link_local
