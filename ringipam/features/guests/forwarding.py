"""Remembers which interfaces forwarded nothing before the first guest or pod, so that the host is not their router.

The kernel has one switch for all interfaces. Like that switch, the note holds until the next boot.
"""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from msgspec import DecodeError, Struct, json
from msgspec.structs import replace

from ringipam.host import PodNetwork
from ringipam.kernel import guests, links
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import Cidr
from ringipam.node.boot_id import boot_id
from ringipam.node.store.files import replace_file

FILE = "guests-forwarding"
"""In the data directory."""
OF_CONTAINERS = "veth", "ringipam"
"""The names of these interfaces begin so. They are no way for other machines."""
SWITCHES = {4: "/proc/sys/net/ipv4/conf/{}/forwarding", 6: "/proc/sys/net/ipv6/conf/{}/force_forwarding"}
"""They let one interface forward while the switch for all is off. IPv6 has one since Linux 6.17."""


class Note(Struct, frozen=True):
    boot: str = ""
    cards: dict[int, dict[str, bool]] = {}
    """By family."""
    pod_bridges: frozenset[str] = frozenset()
    by_routes: frozenset[Cidr] = frozenset()
    for_pods: frozenset[int] = frozenset()
    """The families whose forwarding a pod has switched on, and not a guest."""


class Forwarding:
    def __init__(self, data_dir: Path) -> None:
        self._file = data_dir / FILE
        self.note = Note()
        with suppress(OSError, DecodeError):  # there is none, or it is damaged
            note = json.decode(self._file.read_bytes(), type=Note)
            if note.boot == boot_id():
                cards = {family: cards for family, cards in note.cards.items() if guests.is_forwarding(family)}
                self.note = replace(note, cards=cards)

    def lacks(self, network: PodNetwork) -> bool:
        """Return whether the note must change before this network is wired. Raises OSError."""
        if switched_off(network.families):
            return True
        return bool(self.note.cards) and self._with(network) != self.note

    def add(self, network: PodNetwork, is_pod: bool) -> None:
        """Call this before the network is wired. Blocks, and raises OSError."""
        families = switched_off(network.families)
        cards = self.note.cards | {family: _idle_cards(family) for family in families}
        for_pods = self.note.for_pods.union(families) if is_pod else self.note.for_pods.difference(families)
        note = replace(self._with(network), boot=boot_id(), cards=cards, for_pods=for_pods)
        if note != self.note:
            replace_file(self._file, json.encode(note))
            self.note = note

    def _with(self, network: PodNetwork) -> Note:
        bridges = self.note.pod_bridges
        if network.bridge:
            bridges |= {network.bridge}
        return replace(self.note, pod_bridges=bridges, by_routes=self.note.by_routes.union(network.by_routes))


def switched_off(families: Iterable[int]) -> list[int]:
    return [family for family in families if not guests.is_forwarding(family)]


def _idle_cards(family: int) -> dict[str, bool]:
    with Netlink() as netlink:
        found = guests.all_links(netlink)
    return {link.name: link.kind == "bridge" for link in found if _is_idle_card(link.name, family)}


def _is_idle_card(name: str, family: int) -> bool:
    can_be_quoted = '"' not in name
    if name.startswith(OF_CONTAINERS) or links.OF_ENGINES.fullmatch(name) or not can_be_quoted:
        return False
    with suppress(FileNotFoundError):  # it has gone, or has no such switch
        return Path(SWITCHES[family].format(name)).read_text().strip() == "0"
    return True
