"""MAC addresses, as people and programs write them."""

import re

from ringipam.errors import RequestError
from ringipam.model.text import typed

MAC = re.compile(r"[0-9a-f]{2}(:[0-9a-f]{2}){5}")
MAC_SPELLINGS = (
    r"[0-9a-f]{1,2}([:. -])[0-9a-f]{1,2}(\1[0-9a-f]{1,2}){4}"  # bytes, which some programs print without a leading zero
    r"|[0-9a-f]{4}([:.-][0-9a-f]{4}){2}|[0-9a-f]{6}[:-]?[0-9a-f]{6}"
)


def check_mac(mac: str) -> str:
    """Return a MAC address in lower case and with colons, however it is written, or raise RequestError."""
    found = str(mac)
    if not MAC.fullmatch(found) and (match := re.fullmatch(MAC_SPELLINGS, typed(found).lower())):
        digits = "".join(part.zfill(2) for part in re.split("[:. -]", match[0]))
        found = bytes.fromhex(digits).hex(":")
    # No interface has the address of a group, which has an odd first byte, or only zeros.
    if not MAC.fullmatch(found) or int(found[1], 16) % 2 or not found.strip("0:"):
        raise RequestError(f"{mac!r} is no MAC address of an interface: write it like 02:00:5e:10:00:01")
    return found
