"""Warns if this host has put the address of a router on one of its interfaces.

CNI refuses such a gateway (core/unleased/gateways.py). Docker's driver cannot: it is not told whether a network is a
bridge, which takes its gateway, or macvlan, which only points to it.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

from ringipam.kernel.addresses import AddressTable, Interface
from ringipam.kernel.links import link_name
from ringipam.model.address import address_text, to_address


def warnings(table: AddressTable, next_hops: Mapping[int, int], planned: Iterable[int]) -> list[str]:
    with suppress(OSError):  # an interface has gone, or there is a shortage
        interfaces = [present.interface for present in table.read() if not present.tag]
        return [
            f"this host has the address of its router, {address_text(taken.address)}, on"
            f" {link_name(table.netlink, taken.device)}: remove that network of containers, and create it with another"
            " gateway, or with macvlan"
            for taken in taken_routers(interfaces, next_hops, planned)
        ]
    return []


def taken_routers(
    interfaces: Sequence[Interface], next_hops: Mapping[int, int], planned: Iterable[int]
) -> list[Interface]:
    """Return the addresses of this host that belong to a router behind another interface, each once.

    `next_hops` has the device of each next hop, and `planned` are the routers of the address plan. A host that has the
    address on the router's own network is that router.
    """
    own = {interface.address: interface for interface in interfaces}
    uplinks = {(router, device) for router, device in next_hops.items() if router in own}
    for router in own.keys() & planned:
        uplinks.update((router, card.device) for card in interfaces if _is_beside(card, router))
    on_devices = {(interface.address, interface.device) for interface in interfaces}
    taken = {router for router, _ in uplinks - on_devices if not to_address(router).is_link_local}
    return [own[router] for router in sorted(taken)]


def _is_beside(card: Interface, router: int) -> bool:
    network, _ = card.network
    return router in network.range
