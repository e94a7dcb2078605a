"""Follows the veths on this host's bridges, to tell which addresses a container has.

A container's links are complete before its first process starts, while its engine reports them only afterwards. One
dump is followed by the kernel's notifications, so a question costs no dump of all links.
"""

import socket
from collections.abc import Collection, Iterable

from ringipam.kernel.addresses import AddressTable, addresses_in_namespace
from ringipam.kernel.links import DELETE_LINK, HEAD, links, read_link
from ringipam.kernel.netlink import LINKS, Changes, messages
from ringipam.model.address import to_address
from ringipam.model.kernel import Link


class BridgePorts(Changes):
    def __init__(self, table: AddressTable) -> None:
        super().__init__(LINKS)
        self._table = table
        self._is_read = False
        self._ports: dict[int, tuple[int, int]] = {}
        """The number of a veth → its bridge, and the namespace of its other end."""
        self._namespaces: dict[int, set[int]] = {}
        """A bridge → the namespaces on it."""
        self._bridges: dict[int, set[int]] = {}
        """The reverse."""
        self._addresses: dict[int, frozenset[int]] = {}
        """A namespace → its addresses. An engine sets them before the link has a carrier, which is notified."""

    def follow(self) -> bool:
        """Catch up with the kernel. Returns whether a port has changed. Raises OSError."""
        received = self._receive()
        if received is None or not self._is_read:
            self._read()
            return True
        has_changed = False
        for data in received:
            for kind, _, entry in messages(data):
                if HEAD.unpack_from(entry)[0] == socket.AF_UNSPEC:  # a bridge also reports its ports in its own family
                    has_changed |= self._note(read_link(entry), is_deleted=kind == DELETE_LINK)
        if has_changed:
            self._arrange()
        return has_changed

    def has_containers(self, bridges: Iterable[int]) -> bool:
        return any(bridge in self._namespaces for bridge in bridges)

    def together_with(self, address: int, bridges: Iterable[int]) -> Collection[int]:
        """Return the addresses of the container that has an address, if it is on several bridges. Raises OSError."""
        for bridge in bridges:
            for namespace in self._namespaces.get(bridge, ()):
                if len(self._bridges[namespace]) > 1 and address in (found := self._addresses_in(namespace)):
                    return found
        return ()

    def _addresses_in(self, namespace: int) -> frozenset[int]:
        """A container may be able to give itself any address, so only those of its bridges count."""
        if namespace not in self._addresses:
            own = (present.interface for present in self._table.read())
            spans = [interface.network[0].range for interface in own if interface.device in self._bridges[namespace]]
            found = addresses_in_namespace(self._table.netlink, namespace)
            inside = (address for address in found if any(address in span for span in spans))
            self._addresses[namespace] = frozenset(at for at in inside if not to_address(at).is_link_local)
        return self._addresses[namespace]

    def _read(self) -> None:
        self._is_read = False
        there = links(self._table.netlink)
        self._ports = {}
        self._addresses = {}
        for link in there:
            self._note(link, is_deleted=False)
        self._arrange()
        self._is_read = True

    def _note(self, link: Link, *, is_deleted: bool) -> bool:
        """Returns whether the link is or was a port."""
        before = self._ports.pop(link.number, None)
        if before is not None:
            self._addresses.pop(before[1], None)
        if is_deleted or link.kind != "veth" or not link.bridge or link.peer_netns_id is None:
            return before is not None
        self._ports[link.number] = link.bridge, link.peer_netns_id
        self._addresses.pop(link.peer_netns_id, None)
        return True

    def _arrange(self) -> None:
        self._namespaces = {}
        self._bridges = {}
        for bridge, namespace in self._ports.values():
            self._namespaces.setdefault(bridge, set()).add(namespace)
            self._bridges.setdefault(namespace, set()).add(bridge)
