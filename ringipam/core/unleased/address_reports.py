"""Writes and reads the shared document in which a host reports the addresses that it needs itself.

The document maps each use (`OWN`, `TALKS`, ...) to its addresses. Other hosts read these texts, so they never change.
"""

from collections.abc import Iterable, Mapping

from msgspec import DecodeError, ValidationError, json

from ringipam.core.ring.intervals import to_ranges
from ringipam.errors import RequestError
from ringipam.model.address import address_text, parse_address

OWN = "its own address"
TALKS = "an address that it talks to"
FOUND = "a device that answered"
"""The address of something without a lease that this host has found on its network."""
HAD = "an address that it had"
"""The interface may be down, or the host in repair. Only a request that names the address gets it."""
USED = "an address that it used"
"""Like `HAD`, for a next hop, a name server, or a `LOST` address. The host cannot take it back as a gateway."""
LOST = "its own address, without its lease"
"""A service or container of the host has the address. It counts as `OWN`, but is not shared as a gateway."""
BRIDGE = "the gateway on its bridge"
"""A leased gateway. The report counts once the host leaves or is removed, as the bridge outlives the lease."""
LENT = "an address that it has for a user, machine or device"
"""The address is on an interface. It counts as `OWN` on every host that knows that the lease has ended, as the host
with the address may hear of the end last."""
OFFERED = "the address of a machine in its former ring"
"""The machine may have the address by DHCP, even after its removal, and no pool of this ring says so (S38)."""
LEASED = "leased"
"""A machine has the address, and so has a container or block of the host. These addresses are reported in a document of
their own (conflicts/disputes.py)."""
HAD_MS = 7 * 86_400_000
"""How long a `HAD` or `USED` address is kept for the host. The time starts again after a restart."""
LENGTH_MAX = 1_900
"""A document holds 2,000 characters."""
COUNT_MAX = 10_000


def write_needs(parts: Iterable[Mapping[int, str]]) -> str:
    """Return the text of the document. If not all addresses fit, the later parts are cut first."""
    found: dict[str, list[str]] = {}
    left = LENGTH_MAX
    for needs in parts:
        for use in sorted(set(needs.values())):
            for start, end in to_ranges(sorted(address for address in needs if needs[address] == use)):
                text = f"{address_text(start)}-{address_text(end - 1)}" if end - start > 1 else address_text(start)
                left -= len(text) + 1
                if use not in found:
                    left -= len(f'"{use}":"",')
                if left > 0:
                    found.setdefault(use, []).append(text)
    return json.encode({use: " ".join(texts) for use, texts in found.items()}).decode() if found else ""


def read_needs(content: str) -> dict[int, str]:
    """Return the addresses that a host needs itself, and what for."""
    if not content:
        return {}
    needs: dict[int, str] = {}
    try:
        for use, texts in json.decode(content, type=dict[str, str]).items():
            for text in texts.split():
                first, _, last = text.partition("-")
                start = parse_address(first)
                end = min(parse_address(last or first) + 1, start + COUNT_MAX - len(needs))
                needs |= dict.fromkeys(range(start, end), use)
    except DecodeError, ValidationError, RequestError:
        return {}
    return needs
