"""Finds the members that track the same connections as this host. It does no I/O."""

from collections import defaultdict
from collections.abc import Collection, Iterable
from contextlib import suppress

from ringipam.core.documents.told import told
from ringipam.core.peer import Peer
from ringipam.errors import RequestError
from ringipam.host import Routing
from ringipam.host.addresses import KIND, TOLD_MAX, version_of_hosts
from ringipam.model.address import parse_address


class FarEnds:
    def __init__(self) -> None:
        self._hosts: dict[int, set[str]] = {}
        """An address → the members that have it on an interface."""
        self._hosts_for: object = None

    def members(
        self, peer: Peer, routing: Routing, swept: Collection[int], connections: Iterable[Collection[int]]
    ) -> dict[str, set[int]]:
        """Return the swept addresses with which each other member has connections. Each is given by its addresses."""
        if self._hosts_for != (inputs := (peer.state, version_of_hosts(peer), routing)):
            self._hosts_for = inputs
            self._hosts = _hosts(peer, routing)
        partners: dict[int, set[int]] = defaultdict(set)
        for connection in connections:
            own = [address for address in connection if address in swept]
            for address in connection:
                if address not in swept:
                    partners[address].update(own)
        strays = [(span, member.peer) for member in peer.state.members.present() for span in member.strays]
        others = set(peer.state.members.others())
        found: dict[str, set[int]] = defaultdict(set)
        for address, own_addresses in partners.items():
            users = self._hosts.get(address) or {member for span, member in strays if address in span}
            users = users or {peer.state.possession.ring.at(address).owner}
            if len(users) == 1:  # an address that many hosts have, as that of docker0, leads to none of the others
                for member in users & others:
                    found[member] |= own_addresses
        return dict(found)


def not_leased(peer: Peer, addresses: Iterable[int]) -> set[int]:
    """Leave out the addresses that have a holder on this host again. A late sweep would end its connections."""

    def is_leased(address: int) -> bool:
        return any(lease.span.size == 1 for lease in peer.state.holders.leases_within(address, address + 1))

    return {address for address in addresses if not is_leased(address)}


def _hosts(peer: Peer, routing: Routing) -> dict[int, set[str]]:
    hosts: dict[int, set[str]] = defaultdict(set)
    words = told(peer.state, KIND)
    for member in peer.state.members.present():
        addresses = [*member.next_hops, *routing.addresses.get(member.address, ())]
        if member.tunnel:
            addresses += member.tunnel.addresses
        for word in words.get(member.peer, [])[:TOLD_MAX]:
            with suppress(RequestError):
                addresses.append(parse_address(word))
        for address in addresses:
            hosts[address].add(member.peer)
    return dict(hosts)
