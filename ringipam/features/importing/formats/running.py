"""Finds the running containers of this host by their addresses, and labels their leases as a CNI ADD would."""

import socket
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from ringipam.kernel.addresses import present_addresses
from ringipam.kernel.namespaces import NAMED, inside
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.shortage import process_directories
from ringipam.model.attachment import BOOT, INTERFACE, NETNS, NETNS_ID, NETWORK, SEEN_FROM, SET
from ringipam.model.lease import LABEL_LENGTH_MAX, VIA
from ringipam.node.boot_id import BOOT_ID, boot_id

USUAL_INTERFACE = "eth0"


class Sighting(NamedTuple):
    """An address in a network namespace."""

    namespace: str
    path: str
    """Where a runtime has mounted the namespace; "" if that is not certain."""
    interface: str
    prefix_len: int


class Running:
    """The addresses in all other network namespaces. Only root sees them."""

    def __init__(self) -> None:
        self._boot = boot_id(BOOT_ID)
        self._processes = _identity(Path("/proc/self/ns/pid"))
        self._seen: dict[int, list[Sighting]] = {}
        own = _identity(Path("/proc/thread-self/ns/net"))
        paths: dict[str, list[Path]] = {}
        for path in (*NAMED.glob("*"), *(process / "ns/net" for process in process_directories())):
            paths.setdefault(_identity(path), []).append(path)
        for namespace, same in paths.items():
            if namespace not in ("", own):
                named = [str(path) for path in same if path.parent == NAMED]
                with suppress(OSError):  # it has ended
                    for address, interface, prefix_len in inside(same[0], _addresses):
                        sighting = Sighting(namespace, named[0] if len(named) == 1 else "", interface, prefix_len)
                        self._seen.setdefault(address, []).append(sighting)

    def at(self, address: int) -> Sighting | None:
        """Return where an address is, unless it is nowhere or in several namespaces."""
        sightings = self._seen.get(address, [])
        return sightings[0] if len(sightings) == 1 else None

    def has(self, address: int) -> bool:
        return address in self._seen

    def labels(self, address: int, network: str, interface: str, set_: int) -> dict[str, str]:
        """Return the labels by which DEL, GC and the check for lost containers find a lease."""
        seen = self.at(address)
        labels = {BOOT: self._boot}
        if seen is not None:
            labels |= {NETNS_ID: seen.namespace, NETNS: seen.path, SEEN_FROM: self._processes}
        interface = interface or (seen.interface if seen else USUAL_INTERFACE)
        fitting = {key: text for key, text in labels.items() if text and len(key + text) <= LABEL_LENGTH_MAX}
        return {VIA: "cni", NETWORK: network, INTERFACE: interface, SET: str(set_), **fitting}


def _identity(path: Path) -> str:
    try:
        status = path.stat()
    except OSError:
        return ""
    return f"{status.st_dev}:{status.st_ino}"


def _addresses() -> list[tuple[int, str, int]]:
    names = dict(socket.if_nameindex())
    with Netlink() as netlink:
        present = [assigned.interface for assigned in present_addresses(netlink)]
    return [(address, names.get(device, ""), prefix_len) for device, address, prefix_len in present]
