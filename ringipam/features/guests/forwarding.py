"""Remembers which interfaces forwarded nothing before the first guest, so that the host does not become their router.

The kernel has one switch for all interfaces. Like that switch, the note holds until the next boot.
"""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from msgspec import DecodeError, Struct, json

from ringipam.features.guests.table import Cards
from ringipam.kernel import guests, links
from ringipam.kernel.netlink import Netlink
from ringipam.node.boot_id import boot_id
from ringipam.node.store.files import replace_file

FILE = "guests-forwarding"
"""In the data directory."""
OF_CONTAINERS = "veth", "ringipam"
"""The names of these interfaces begin so. They are no way for other machines."""


class _Note(Struct):
    boot: str
    cards: dict[int, dict[str, bool]]


class Forwarding:
    def __init__(self, data_dir: Path) -> None:
        self._file = data_dir / FILE
        self.cards: dict[int, Cards] = {}
        """By family. It is a new object after each change."""
        with suppress(OSError, DecodeError):  # there is none, or it is damaged
            note = json.decode(self._file.read_bytes(), type=_Note)
            if note.boot == boot_id():
                self.cards = {family: cards for family, cards in note.cards.items() if guests.is_forwarding(family)}

    def note(self, families: Iterable[int]) -> None:
        """Call this before forwarding is switched on for these families. Blocks, and raises OSError."""
        cards = self.cards | {family: _idle_cards(family) for family in families}
        note = _Note(boot_id(), {family: dict(found) for family, found in cards.items()})
        replace_file(self._file, json.encode(note))
        self.cards = cards


def _idle_cards(family: int) -> Cards:
    with Netlink() as netlink:
        found = guests.all_links(netlink)
    return {link.name: link.kind == "bridge" for link in found if _is_idle_card(link.name, family)}


def _is_idle_card(name: str, family: int) -> bool:
    if (
        name.startswith(OF_CONTAINERS) or links.OF_ENGINES.fullmatch(name) or '"' in name
    ):  # nft has no way to quote that
        return False
    with suppress(FileNotFoundError):  # it has gone, or has no IPv4
        return family == 6 or Path("/proc/sys/net/ipv4/conf", name, "forwarding").read_text().strip() == "0"
    return True
