"""Tells what the text of a cell is."""

import re
from collections.abc import Callable

from ringipam.errors import RequestError
from ringipam.features.importing.found import parse_host, parse_mask
from ringipam.model.address import Cidr, address_text, enclosing, parse_interface
from ringipam.model.mac import check_mac

EMPTY = frozenset(("", "-", "--", "---", "–", "—", "n/a", "N/A"))
ADDRESS = re.compile(
    r"[0-9]+\.[0-9]+\.[0-9]+|[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:]*[0-9a-fA-F]{3}|[0-9a-fA-F:]{0,34}::"
    r"|([0-9a-fA-F]{1,4}:){7}"
)
"""Finds what may be meant as an address."""
SPOILT = re.compile(r"[0-9][0-9.,/:E+ -]{5,}|#[A-Z/0]+[!?]|#N/A|[0-9]{1,2}[-. ]+[A-Za-z]{3}")
"""What a spreadsheet makes of an address: a number, a date or an error."""
RANGE = re.compile(r"((?:[0-9]+\.){3})([0-9]+) *(?:[-–—~]|to|bis) *((?:[0-9]+\.){3}|\.|)([0-9]+)(/[0-9]+)?")
FREE = re.compile(
    r"\W*(free|available|unused|unassigned|unallocated|not ?(in use|used|assigned)|vacant|empty"
    r"|frei|verfügbar|unbenutzt|ungenutzt|unbelegt)\W*",
    re.IGNORECASE,
)
YES = ("yes", "y", "x", "true", "ja", "wahr", "1", "✓")
NO = ("no", "n", "false", "nein", "falsch")


def passes(parse: Callable[[str], object], cell: str) -> bool:
    try:
        parse(cell)
    except RequestError:
        return False
    return True


def without_remark(cell: str) -> str:
    """Return `10.0.0.5` for `10.0.0.5 (eth0)`. A remark with another address stays."""
    return re.sub(r"\([^().:]*\)", "", cell).strip()


def is_answer(cell: str) -> bool:
    return cell.casefold() in (*YES, *NO)


def is_start(cell: str) -> bool:
    """Whether a cell about a subnet has an address, and not only a mask or a length."""
    return bool(ADDRESS.match(cell)) and not cell.startswith("255.")


def is_address(cell: str) -> bool:
    return passes(parse_host, cell)


def is_mac(cell: str) -> bool:
    return passes(check_mac, cell) and not cell.isdecimal()  # that can be a serial number


def is_prefix(cell: str) -> bool:
    return is_address(cell) or passes(parse_mask, cell)


def is_sure_prefix(cell: str) -> bool:
    """A plain 24 can be a VLAN."""
    return (cell.startswith(("/", "255.")) and passes(parse_mask, cell)) or (is_address(cell) and not is_host(cell))


def is_host(cell: str) -> bool:
    return is_address(cell) and not cell.startswith("255.") and not is_network(*parse_host(cell))


def is_network(address: int, prefix_len: int | None) -> bool:
    """Whether this names a subnet, and no host in one."""
    if prefix_len is None:
        return False
    subnet = enclosing(address, prefix_len)
    return subnet.start == address and subnet.size > 2


def is_word(cell: str) -> bool:
    """Whether a cell stands in for a value, as "DHCP", "unknown" or "10.0.0.x" do, and is no damaged one."""
    if re.search(r"\.([xX]+|[*?]+)(/[0-9]+)?$", cell):
        return True
    is_numeric = re.search(r"[0-9][.,:-][0-9]|^[./]?[0-9]", cell) or ADDRESS.search(cell) or SPOILT.fullmatch(cell)
    return not is_numeric and not re.match("[0-9a-fA-F]{2}[:-]?[0-9a-fA-F]{2}[.:-]?[0-9a-fA-F]{2}", cell)


def is_text(cell: str) -> bool:
    """Whether a cell says something of a holder. A number can count the rows."""
    return (bool(re.search(r"[^\d\s.,:/+%-]", cell)) and cell.casefold() not in NO) or is_host(cell)


def prefix_of(cells: list[str]) -> tuple[int | None, Cidr | None]:
    """Return the prefix length that these cells tell, and the subnet if they tell that too. Raises RequestError."""
    lens = set()
    start = None
    for cell in cells:
        if is_start(cell):
            start, length = parse_host(cell)
            if length is not None:
                lens.add(length)
        elif not is_word(cell):
            lens.add(parse_mask(re.sub(r" *\(.*\)$", "", cell)))
    if len(lens) > 1:
        raise RequestError(f"these name different prefix lengths: {', '.join(cells)}")
    if not lens:
        return None, None
    length = lens.pop()
    if start is None:
        return length, None
    return length, enclosing(*parse_interface(f"{address_text(start)}/{length}"))
