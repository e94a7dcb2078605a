"""Reads tables as people keep them, as NetBox and phpIPAM export them, and as `ringipam list` does.

A sheet is a sequence of sections. Each begins with a row of column titles, except perhaps the first. A row with a
single cell is a heading; if it names a subnet, that counts.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import pairwise

from msgspec import DecodeError, json

from ringipam.errors import RequestError
from ringipam.features.importing.formats.columns import Columns, is_network, key_of, recognise, role_of
from ringipam.features.importing.formats.sheets import COLUMNS_MAX, Row, Sheet
from ringipam.features.importing.found import Choices, Entry, Found, Subnet, parse_host, parse_mask
from ringipam.model.address import Cidr, address_text, enclosing, parse_address, parse_interface, to_address
from ringipam.model.lease import (
    ACTIVE,
    ALSO_ON,
    BLOCK,
    LASTING,
    MAC_LABEL,
    ROLE,
    SHARED_GATEWAY,
    STATE,
    STATIC,
    TICKET,
    VIA,
    check_labels,
    machine_of,
    spare_pool,
)
from ringipam.model.mac import check_mac
from ringipam.terminal.output import unquoted_cell

ADDRESS = re.compile(
    r"[0-9]+\.[0-9]+\.[0-9]+|[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:]*[0-9a-fA-F]{3}|[0-9a-fA-F:]{0,34}::"
    r"|([0-9a-fA-F]{1,4}:){7}"
)
"""Finds what may be meant as an address."""
SPOILT = re.compile(r"[0-9][0-9.,/:E+ -]{5,}|#[A-Z/0]+[!?]|#N/A|[0-9]{1,2}[-. ]+[A-Za-z]{3}")
"""What a spreadsheet makes of an address: a number, a date or an error."""
UNSPLIT = re.compile(r"[0-9]+\.[0-9]+\.[0-9]+\.[1-9][0-9]*(/[0-9]+)?[\s,;|]+[^\W\d]")
"""The beginning of a row that has another separator than the others."""
CIDR = re.compile(r"[0-9a-fA-F.:]{3,45}/[0-9]{1,3}")
FREE = ("free", "available", "unused", "unassigned", "frei")
EXPORTED = ("id", "address", "prefixlen", "class", "host", "labels")
"""Columns of `ringipam list --csv`."""


def read(sheets: Iterable[Sheet], found: Found, choices: Choices) -> None:
    understood = set()
    for sheet in sheets:
        before = len(found.entries), len(found.subnets), len(found.problems)
        for (line, titles), rows in (table for section in _sections(sheet.rows) for table in _side_by_side(*section)):
            keys = list(map(key_of, titles))
            if {"id", "address", "prefixlen"} <= set(keys) and {"class", "host", "labels"} & set(keys):
                if missing := [key for key in EXPORTED if key not in keys]:
                    raise RequestError(f"{sheet.place}{line}: a list of leases needs its column {missing[0]}")
                found.format = "a list of leases"
                for number, row in rows:
                    cells = dict.fromkeys(keys, "") | dict(zip(keys, map(unquoted_cell, row), strict=False))
                    found.attempt(f"{sheet.place}{number}", _read_lease, f"{sheet.place}{number}", cells, found)
            elif rows:
                columns = _Section(sheet.place, (line, titles), rows, found, choices).read()
                if columns and columns not in understood:
                    understood.add(columns)
                    found.note(f"{sheet.place}{rows[0][0]}", f"the columns are {columns}")
        if understood and sheet.rows and before == (len(found.entries), len(found.subnets), len(found.problems)):
            found.note(sheet.place.rstrip(":"), "there is no address in it")


def _sections(rows: Sequence[Row]) -> Iterator[tuple[Row, list[Row]]]:
    titles: Row = (0, [])
    body: list[Row] = []
    has_data = False
    for at, row in enumerate(rows):
        cells = row[1]
        if any(map(ADDRESS.search, cells)):
            has_data |= _is_wide(row)
        elif _are_titles(cells, is_first=not (has_data or titles[1])) and (
            _is_wide(row) or not any(map(_is_wide, rows[at + 1 : at + 4]))  # "IP addresses" can be a heading
        ):
            yield titles, body
            titles, body = row, []
            continue
        body.append(row)
    yield titles, body


def _is_wide(row: Row) -> bool:
    return len(row[1]) - row[1].count("") > 1


def _side_by_side(titles: Row, rows: list[Row]) -> Iterator[tuple[Row, list[Row]]]:
    """Yield a section as it is, or as several if its titles repeat. Columns keep their letters."""
    keys = list(map(key_of, titles[1]))
    first = next(filter(None, keys), None)
    spans = list(pairwise([*(at for at, key in enumerate(keys) if key == first), COLUMNS_MAX]))
    if len(spans) < 2 or len({tuple(filter(None, keys[start:end])) for start, end in spans}) > 1:
        yield titles, rows
        return
    for start, end in spans:
        own = [(number, [""] * start + row[start:end]) for number, row in (titles, *rows) if any(row[start:end])]
        yield own[0], own[1:]


def _are_titles(cells: list[str], *, is_first: bool) -> bool:
    roles = [role_of(cell) for cell in cells if cell]
    if "address" in roles or ("prefix" in roles and sum(map(bool, roles)) > 1):
        return True
    return is_first and len(roles) > 1


class _Section:
    def __init__(self, sheet: str, titles: Row, rows: list[Row], found: Found, choices: Choices) -> None:
        self._sheet, self._rows, self._found, self._choices = sheet, rows, found, choices
        self._top, self._columns = f"{sheet}{titles[0] or rows[0][0]}", Columns(titles[1])
        self._has_names = False

    def read(self) -> str:
        """Read all rows. Returns how the columns were understood; "" if there are only headings."""
        titles, found = self._columns.titles, self._found
        data = [row for _, row in self._rows if (titles or any(map(ADDRESS.search, row))) and not _is_heading(row)]
        if data:
            self._columns = recognise(titles, data, f"{self._sheet}{self._rows[0][0]}", self._choices)
            self._has_names = any(self._columns.cells(role, row) for row in data for role in ("name", "mac", "note"))
            self._check_titles()
        for number, row in self._rows:
            place = f"{self._sheet}{number}"
            found.attempt(place, self._read_heading if _is_heading(row) else self._read_row, place, row)
            if self._choices.unnamed == "?":
                self._ask_about(place, row)
        is_of_addresses = self._columns.roles.get("address") or self._columns.roles.get("prefix")
        return str(self._columns) if is_of_addresses else ""

    def _check_titles(self) -> None:
        columns = self._columns
        for title in filter(SPOILT.fullmatch, columns.cells("address", columns.titles)):
            self._found.problem(self._top, f"neither an IP address nor the title of a column: {title[:80]!r}")
        for title in map(columns.title, columns.further):
            advice = f"import the file again with --column address={shlex.quote(title)}"
            advice += " --column mac=none" if columns.roles.get("mac") else ""
            self._found.note(self._top, f"the addresses in the column {title} are not taken over: {advice}")
        for at, cell in columns.strays.items():
            advice = "if that is in use in the cluster's ranges, it needs a row of its own"
            self._found.note(self._top, f"the column {columns.title(at)} is left out, such as {cell[:80]!r}: {advice}")

    def _ask_about(self, place: str, row: list[str]) -> None:
        """Asked outside of `attempt`, as a missing answer ends the import."""
        question = f"{place}: is an address without a name or a note used or free"
        self._choices.unnamed = self._choices.ask(question, "--unnamed", ("used", "free"))
        self._found.attempt(place, self._read_row, place, row)

    def _read_heading(self, place: str, row: list[str]) -> None:
        text = " ".join(filter(None, row))
        if not text.startswith("#") and (match := CIDR.search(text)):
            with suppress(RequestError):
                if is_network(*(named := parse_interface(match[0]))):
                    rest = (text[: match.start()] + text[match.end() :]).strip(" -:–")
                    self._add_subnet(Subnet(place, enclosing(*named), rest))
                    return
        if SPOILT.fullmatch(text) and self._columns.cells("address", row):
            raise RequestError(f"not an IP address: {text[:80]!r}")
        if UNSPLIT.match(text) and self._columns.roles.get("address"):
            raise RequestError(f"{text[:80]!r} is a single cell: separate it like the other rows")
        if ADDRESS.search(text):
            self._found.note(place, f"taken for a heading or a comment: {text[:80]!r}")

    def _add_subnet(self, subnet: Subnet) -> None:
        self._found.wants_pools = True
        if not self._found.subnets or self._found.subnets[-1][1:] != subnet[1:]:
            self._found.subnets.append(subnet)

    def _read_row(self, place: str, row: list[str]) -> None:
        cells, found = self._columns.cells, self._found
        texts = [text for cell in cells("address", row) for text in _several(cell)]
        name, note, status = " ".join(cells("name", row)), "; ".join(cells("note", row)), cells("status", row)
        prefix_len, subnet = _prefix_of(cells("prefix", row))
        routers = [parse_host(one.partition("%")[0])[0] for one in cells("gateway", row) if ADDRESS.match(one)]
        found.routers += [(place, router) for router in routers]
        gateway = next((address_text(router) for router in routers if not to_address(router).is_link_local), "")
        if not texts:
            self._read_without_address(place, row, Subnet(place, subnet, note or name, gateway) if subnet else None)
            return
        if self._columns.titles and len(row) > len(self._columns.titles):
            self._note_untitled(place, row)
        mac = next(map(check_mac, cells("mac", row)), "")
        is_free = any(one.casefold() in FREE for one in status) or (not mac and (name or note).casefold() in FREE)
        for address, own_len in list(map(parse_host, texts)):
            length = _length(address, own_len, prefix_len, subnet, is_alone=len(texts) == 1)
            if length is not None and is_network(address, length):
                self._add_subnet(Subnet(place, enclosing(address, length), note or name, gateway))
            elif is_free or (self._has_names and not (name or note or mac or status) and not self._is_used()):
                if self._choices.unnamed != "?":
                    found.note(place, f"{address_text(address)} is free")
            else:
                if gateway and length is not None:
                    self._add_subnet(Subnet(place, enclosing(address, length), "", gateway))
                found.wants_pools = True
                found.add(Entry(place, address, length, name, mac, note))

    def _note_untitled(self, place: str, row: list[str]) -> None:
        used = {*self._columns.further, *(at for found in self._columns.roles.values() for at in found)}
        if rest := " ".join(row[at] for at in range(len(self._columns.titles), len(row)) if row[at] and at not in used):
            advice = "if a cell contains the separator, put it in quotes"
            self._found.note(place, f"{rest[:80]!r} is left out, as its column has no title; {advice}")

    def _is_used(self) -> bool:
        self._choices.unnamed = self._choices.unnamed or "?"
        return self._choices.unnamed == "used"

    def _read_without_address(self, place: str, row: list[str], subnet: Subnet | None) -> None:
        if subnet and not self._columns.roles.get("address"):
            self._add_subnet(subnet)
        elif stray := next(filter(ADDRESS.search, self._others(row)), ""):
            raise RequestError(f"{stray[:80]!r} is not in the column of the addresses: --column address=… names that")
        elif self._columns.roles.get("address"):
            self._found.note(place, "the row has no address")

    def _others(self, row: list[str]) -> Iterator[str]:
        roles = self._columns.roles
        known = {at for role in ("prefix", "gateway", "mac", "other") for at in roles.get(role, ())}
        return (cell for at, cell in enumerate(row) if at not in known)


def _is_heading(row: list[str]) -> bool:
    """Whether a row is a comment, or has one cell that is not just the address of a host."""
    cells = list(filter(None, row))
    if cells[0].startswith("#") and not cells[0][1:].isdecimal() and not cells[0].endswith(("!", "?", "N/A")):
        return True
    if len(cells) > 1:
        return False
    with suppress(RequestError):
        return is_network(*parse_host(cells[0]))
    return not re.fullmatch(r"[0-9./ ,-]*[0-9]\.[0-9]+\.[0-9]+\.[0-9./ ,-]*", cells[0])


def _several(cell: str) -> list[str]:
    parts = [part for part in re.split(r"[\s,;]+", cell) if part]
    return parts if parts[1:] and all(map(ADDRESS.match, parts)) else [cell]


def _prefix_of(cells: list[str]) -> tuple[int | None, Cidr | None]:
    """Return the prefix length that these cells tell, and the subnet if they tell that too."""
    lens, start = set(), None
    for cell in cells:
        if ADDRESS.match(cell) and not cell.startswith("255."):
            start, length = parse_host(cell)
            lens |= {length} if length is not None else set()
        else:
            lens.add(parse_mask(cell))
    if len(lens) > 1:
        raise RequestError(f"these name different prefix lengths: {', '.join(cells)}")
    if not lens:
        return None, None
    length = lens.pop()
    return length, None if start is None else enclosing(*parse_interface(f"{address_text(start)}/{length}"))


def _length(address: int, own: int | None, of_row: int | None, subnet: Cidr | None, *, is_alone: bool) -> int | None:
    """Return the prefix length of an address. A row with addresses of both families tells it for one of them."""
    is_ipv4 = Cidr(address, 0).family == 4
    if of_row is None or (not is_alone and is_ipv4 != (of_row <= 32)):
        return own
    if subnet is not None and address not in subnet.range:
        raise RequestError(f"{address_text(address)} does not lie inside {subnet}")
    if own not in (None, of_row) or (is_ipv4 and of_row > 32) or (of_row == 0 and own is None):
        raise RequestError(f"the prefix length {of_row} does not fit {address_text(address)}{f'/{own}' if own else ''}")
    return of_row


def _read_lease(place: str, cells: dict[str, str], found: Found) -> None:
    holder, class_ = cells["id"], cells["class"]
    try:
        labels = check_labels(json.decode(cells["labels"] or "{}"))
    except (DecodeError, RecursionError):
        raise RequestError(f"the labels are not JSON: {cells['labels'][:80]!r}") from None
    if spare_pool(holder) and labels.get(STATE) == ACTIVE:
        if class_ == BLOCK:
            block = f"{cells['address']}/{cells['prefixlen']}"
            raise RequestError(f"services use the spare block {block}: claim each address in use on {cells['host']}")
        raise RequestError(f"a service uses the spare address {cells['address']}: claim it on {cells['host']}")
    if class_ == "group" or spare_pool(holder):
        found.note(place, f"{holder} gets its address from the address plan")
        return
    if not holder or class_ not in (*LASTING, STATIC, BLOCK, "container"):
        raise RequestError(f"not the id and class of a lease: {holder[:80]!r}, {class_[:80]!r}")
    if TICKET in labels or ALSO_ON in labels:
        raise RequestError(f"{cells['address']} is unique by routes: only its container can ask for it")
    address = parse_address(cells["address"])
    _, prefix_len = parse_interface(f"{address_text(address)}/{parse_mask(cells['prefixlen'])}")
    mac = check_mac(labels[MAC_LABEL]) if machine_of(holder) and labels.get(MAC_LABEL) else ""
    is_bound = class_ in (BLOCK, "container") or (VIA in labels and labels.get(ROLE) != SHARED_GATEWAY)
    host = cells["host"] if is_bound else ""
    claimed_on = cells["host"] if class_ == STATIC and VIA not in labels else ""
    class_ = STATIC if class_ in LASTING else class_  # the id tells that
    entry = Entry(place, address, prefix_len, mac=mac, id=holder, class_=class_, labels=labels)
    entry.host, entry.claimed_on = host, claimed_on
    found.add(entry)
