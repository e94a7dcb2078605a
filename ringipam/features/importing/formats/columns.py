"""Finds out what the columns of a table mean: by the operator's word, by their titles, or by their content."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from ringipam.errors import RequestError
from ringipam.features.importing.found import Choices, parse_host, parse_mask
from ringipam.model.address import enclosing, family_of
from ringipam.model.mac import check_mac

TITLES = {
    "address": r"(host|static|fixed|primary)?(ip|ipv[46]|ip[46])(addr|address|addresses|adresse)?"
    r"|addr|address|adresse(ip)?",
    "prefix": r"(sub)?(net|netz)(work|werk)?(mask|maske|address)?|mask|maske|prefix(len|length)?|cidr|len|length|bits",
    "mac": r"(mac|hw|hardware|ethernet|physical)(addr|address|adresse)|mac|ether",
    "note": r"description|desc|notes?|comments?|remarks?|purpose|beschreibung|bemerkung|kommentar|notiz",
    "status": r"(ip)?(status|state)",
    "gateway": r"(default)?(gateway|gw|router)",
    "other": r"dns(servers?)?[12]?|nameservers?|broadcast|nat(inside|outside)|vlan(id)?|vrf|id|port|tenant|role"
    r"|assigned|owner|location|site|room|rack|interface",
}
"""Role → its titles, in lower case and with letters and digits only. Columns of the last role are never used."""
NAME_TITLES = ("hostname", "dnsname", "fqdn", "name", "host", "devicename", "servername", "machine", "server", "device")
"""The first that a table has counts: for phpIPAM, a device is the switch."""
NAME = re.compile(r"(?=.*[A-Za-z])[\w.-]+")
MAY_BE_ADDRESS = re.compile(r"(?!0\.)([0-9]{1,3}\.){3}|[0-9a-fA-F]{4}:")
SAMPLED = 500
NONE = "none"
EMPTY = frozenset(("", "-", "--", "---", "–", "—", "n/a", "N/A"))
NETWORK = re.compile(r"(sub)?(net|netz)(work|werk)?")
"""Below these titles, a number can be a prefix length or a VLAN."""


@dataclass
class Columns:
    """The indexes of the columns, by role."""

    titles: list[str]
    roles: dict[str, list[int]] = field(default_factory=dict)
    further: list[int] = field(default_factory=list)
    """Columns of addresses that have no role."""
    strays: dict[int, str] = field(default_factory=dict)
    """Other columns without a role → an address in them. Few servers may have a second one, or several share it."""

    def cells(self, role: str, row: Sequence[str]) -> list[str]:
        """Return the cells of a role that are not empty."""
        return [row[at] for at in self.roles.get(role, ()) if at < len(row) and row[at] not in EMPTY]

    def title(self, at: int) -> str:
        """Return the title of a column, or its letter if that does not tell it from others."""
        is_own = at < len(self.titles) and self.titles[at] and self.titles.count(self.titles[at]) == 1
        return self.titles[at] if is_own else _letter(at)

    def __str__(self) -> str:
        used = ((role, found) for role, found in self.roles.items() if found and role != "other")
        return ", ".join(f"{role} = {' and '.join(map(self.title, found))}" for role, found in used)


def key_of(title: str) -> str:
    return re.sub(r"\(.*\)|[\W_]", "", title.casefold())


def role_of(title: str) -> str:
    key = key_of(title)
    return "name" if key in NAME_TITLES else next((role for role, one in TITLES.items() if re.fullmatch(one, key)), "")


def recognise(titles: list[str], rows: Sequence[list[str]], place: str, choices: Choices) -> Columns:
    """Return the columns of these rows. Asks if there is a doubt, which may raise RequestError."""
    columns, width = Columns(titles), max(len(titles), *map(len, rows))
    sample = rows[:: len(rows) // SAMPLED + 1]
    values = [[row[at] for row in sample if at < len(row) and row[at] not in EMPTY] for at in range(width)]
    told = {role: _named(columns, width, text, place) for role, text in choices.columns.items()}
    free = [at for at in range(width) if not any(at in found for found in told.values())]
    by_role: dict[str, list[int]] = {}
    for at in free:
        by_role.setdefault(role_of(titles[at]) if at < len(titles) else "", []).append(at)
    unknown = by_role.pop("", [])
    columns.roles = roles = by_role | told
    if "name" not in told and roles.get("name", [])[1:]:
        roles["name"] = [min(roles["name"], key=lambda at: (not values[at], NAME_TITLES.index(key_of(titles[at]))))]
    # "Address" can be a street, and "Network" a name.
    for role, test in (("address", _is_address), ("prefix", _is_prefix)):
        if role not in told:
            roles[role] = [at for at in roles.get(role, ()) if not values[at] or _some(test, values[at])]
    contents = _contents(has_titles=bool(titles))
    if not roles["address"] and "address" not in told and not any(contents["address"](values[at]) for at in unknown):
        roles["address"] = [at for at in roles["prefix"] if _most(_is_host, values[at])]  # "CIDR"
        roles["prefix"] = [at for at in roles["prefix"] if at not in roles["address"]]
    numbered = [at for at in roles["prefix"] if _most(str.isdecimal, values[at])]
    may_be_vlan = any(NETWORK.fullmatch(key_of(columns.title(at))) for at in numbered)
    for role, fits in contents.items():
        if role not in told and not roles.get(role):
            roles[role] = [at for at in unknown if values[at] and fits(values[at])]
            unknown = [at for at in unknown if at not in roles[role]]
        if role not in told and (may_be_vlan if role == "prefix" else _is_in_doubt(role, values, roles[role])):
            answers = [*map(columns.title, roles[role]), NONE]
            answer = choices.ask(f"{place}: which column has the {role}", f"--column {role}=COLUMN", answers)
            roles[role] = _named(columns, width, answer, place)
    used = {at for found in roles.values() for at in found}
    columns.further = [at for at in range(width) if at not in used and contents["address"](values[at])]
    rest = (at for at in range(len(titles)) if at not in used and at not in columns.further)
    columns.strays = {at: host for at in rest if (host := _first_host(rows, at))}
    return columns


def _first_host(rows: Sequence[list[str]], at: int) -> str:
    cells = dict.fromkeys(row[at] for row in rows if at < len(row))
    return next(filter(_is_host, filter(MAY_BE_ADDRESS.match, cells)), "")


def _contents(*, has_titles: bool) -> dict[str, Callable[[list[str]], bool]]:
    """Role → whether the cells of a column without a known title look like it."""
    return {
        "mac": lambda cells: _most(_is_mac, cells),
        "prefix": lambda cells: _most(_is_sure_prefix, cells),
        "address": lambda cells: _most(_is_host, cells) and _are_distinct(cells),
        "name": lambda cells: _most(NAME.fullmatch, cells) and _are_distinct(cells),
        "note": lambda cells: not has_titles and any(" " in cell and re.search(r"[^\W\d]{2}", cell) for cell in cells),
    }


def _is_in_doubt(role: str, values: list[list[str]], candidates: list[int]) -> bool:
    columns = [values[at] for at in candidates]
    if role == "address":  # one for IPv4 and one for IPv6 are both meant
        families = [{family_of(parse_host(cell)[0]) for cell in cells if _is_address(cell)} for cells in columns]
        return sum(map(len, families)) > len(set().union(*families))
    return role in ("name", "mac") and len(columns) > 1


def _named(columns: Columns, width: int, text: str, place: str) -> list[int]:
    titled = [at for at, title in enumerate(columns.titles) if title.casefold() == text.casefold()]
    found = titled[:1] or [at for at in range(width) if _letter(at) == text.upper()]
    if not found and text != NONE:
        raise RequestError(f"{place}: there is no column {text}, only {', '.join(map(columns.title, range(width)))}")
    return found


def _letter(at: int) -> str:
    return (_letter(at // 26 - 1) if at >= 26 else "") + chr(ord("A") + at % 26)


def _most(test: Callable[[str], object], cells: list[str]) -> bool:
    return 2 * sum(bool(test(cell)) for cell in cells) > len(cells)


def _some(test: Callable[[str], object], cells: list[str]) -> bool:
    return any(test(cell) or re.fullmatch(r"[0-9.,/: -]+", cell) for cell in cells)  # also what a spreadsheet spoils


def _are_distinct(cells: list[str]) -> bool:
    return 2 * len(set(cells)) > len(cells)


def _passes(parse: Callable[[str], object], cell: str) -> bool:
    try:
        parse(cell)
    except RequestError:
        return False
    return True


def _is_address(cell: str) -> bool:
    return _passes(parse_host, cell)


def _is_mac(cell: str) -> bool:
    return _passes(check_mac, cell) and not cell.isdecimal()  # that can be a serial number


def _is_prefix(cell: str) -> bool:
    return _is_address(cell) or _passes(parse_mask, cell)


def _is_sure_prefix(cell: str) -> bool:
    """A plain 24 can be a VLAN."""
    return (cell.startswith(("/", "255.")) and _passes(parse_mask, cell)) or (_is_address(cell) and not _is_host(cell))


def _is_host(cell: str) -> bool:
    return _is_address(cell) and not cell.startswith("255.") and not is_network(*parse_host(cell))


def is_network(address: int, prefix_len: int | None) -> bool:
    """Whether this names a subnet, and no host in one."""
    if prefix_len is None:
        return False
    subnet = enclosing(address, prefix_len)
    return subnet.start == address and subnet.size > 2
