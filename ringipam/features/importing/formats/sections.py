"""Finds the tables in a sheet.

A table begins with a row of column titles, except perhaps the first. A row with a single cell is a heading. A title
block, with rows such as `Network: | 10.41.0.0/24`, is turned into headings.
"""

import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from itertools import pairwise
from typing import NamedTuple

from ringipam.errors import RequestError
from ringipam.features.importing.formats.cells import ADDRESS, is_network
from ringipam.features.importing.formats.sheets import COLUMNS_MAX, Row, Sheet
from ringipam.features.importing.formats.titles import key_of, meanings_of, role_of
from ringipam.features.importing.found import parse_host

BLOCK_ROWS_MAX = 30
NETWORK = re.compile(r"255\.|[0-9.]+\.0(?![0-9.])|[0-9a-fA-F.:]*/[0-9]")
"""The beginning of a subnet or a mask."""
LABEL = re.compile(r"(ip |dhcp |address )?(range|pool|scope|bereich)|dhcp( start| end)?", re.IGNORECASE)
"""Labels of a title block that are no known titles of columns."""


class Table(NamedTuple):
    sheet: str
    """Names a row if its number is appended."""
    line: int
    """Of the titles; 0 if there are none."""
    titles: list[str]
    rows: list[Row]
    """With headings."""
    data: list[list[str]]
    """The cells of the other rows."""
    width: int
    shift: int
    """How many columns it stands to the right of a table with the same titles."""

    @property
    def place(self) -> str:
        return f"{self.sheet}{self.rows[0][0] if self.rows else self.line}"


def tables_of(sheet: Sheet, named: Collection[str]) -> Iterator[Table]:
    """`named` are the titles that the operator has given, in lower case."""
    sections = list(_sections(sheet, named))
    for at, (titles, rows) in enumerate(sections, 1):
        start = _start_of_block(titles[1], rows, is_followed=at < len(sections))
        rows[start:] = [heading for row in rows[start:] for heading in _as_headings(row)]
        for shift, (line, cells), own in _side_by_side(titles, rows):
            data = [row for _, row in own if (cells or any(map(ADDRESS.search, row))) and not is_heading(row)]
            width = max(map(len, (cells, *data)))
            yield Table(sheet.place, line, [" ".join(cell.split()) for cell in cells], own, data, width, shift)


def _sections(sheet: Sheet, named: Collection[str]) -> Iterator[tuple[Row, list[Row]]]:
    titles: Row = (0, [])
    body: list[Row] = []
    has_data = False
    for at, row in enumerate(sheet.rows):
        number, cells = row
        has_address = any(map(ADDRESS.search, cells))
        if has_address and number in sheet.title_lines:  # Markdown needs a first row, even without titles
            yield titles, body
            titles = (0, [])
            body = []
        if not has_address and (
            _begins_table(row, sheet.rows[at + 1 : at + 4], named)
            or number in sheet.title_lines
            or cells == titles[1]
            or (_is_wide(row) and not (has_data or titles[1] or _has_colon(cells)))
        ):
            yield titles, body
            titles = row
            body = []
        elif _has_colon(cells) and (_is_label(cells) if has_address else not titles[1]):
            body += _as_headings(row)
        else:
            has_data |= has_address and _is_wide(row)
            body.append(row)
    yield titles, body


def _is_wide(row: Row) -> bool:
    return len(row[1]) - row[1].count("") > 1


def _begins_table(row: Row, below: list[Row], named: Collection[str]) -> bool:
    """Whether a row has known titles. A device can have "TCP/IP" or "Network" in a cell, but no addresses below."""
    cells = row[1]
    if not _is_wide(row) and any(map(_is_wide, below)):  # "IP addresses" is a heading
        return False
    if any(
        meanings_of(cell).get("address") == key_of(cell) or " ".join(cell.casefold().split()) in named for cell in cells
    ):
        return True
    columns = _of_addresses(cells)
    return any(
        ADDRESS.search(lower[at]) or lower[at].lstrip("/").isdecimal()
        for _, lower in below
        for at in columns
        if len(lower) > at
    )


def _of_addresses(titles: list[str]) -> list[int]:
    """Return the columns whose titles say that they have the addresses or the subnets of a table."""
    has_several = sum(map(bool, map(role_of, titles))) > 1 and not _has_colon(titles)
    roles = {"address", "prefix"} if has_several else {"address"}
    return [at for at, title in enumerate(titles) if not roles.isdisjoint(meanings_of(title))]


def _first(cells: list[str]) -> str:
    return next(filter(None, cells))


def _has_colon(cells: list[str]) -> bool:
    return _first(cells).endswith(":") and not _first(cells).endswith("::")


def _is_label(cells: list[str]) -> bool:
    """Whether the first cell names a setting of a subnet."""
    first = _first(cells).rstrip(": ")
    return role_of(first) in ("prefix", "gateway", "service", "network") or bool(LABEL.fullmatch(first))


def _start_of_block(titles: list[str], rows: list[Row], *, is_followed: bool) -> int:
    """Return where a title block without colons begins. "Gateway" by itself can be the name of a device."""
    start = len(rows)
    for _, cells in reversed(rows[-BLOCK_ROWS_MAX:]):
        is_pair = len(cells) - cells.count("") <= 2 or sum(map(bool, map(role_of, cells))) > 1
        if any(map(ADDRESS.search, cells)) and not (is_heading(cells) or (is_pair and _is_label(cells))):
            break
        start -= 1
    networks = [at for at in range(start, len(rows)) if _names_network(rows[at][1])]
    if networks and start == 0 and not _of_addresses(titles):
        return 0
    return networks[0] if networks and is_followed else len(rows)


def _names_network(cells: list[str]) -> bool:
    """A device can be named "Network" too."""
    label, _, value = ": ".join(filter(None, cells)).partition(": ")
    return role_of(label) == "prefix" and bool(NETWORK.match(value))


def _as_headings(row: Row) -> Iterator[Row]:
    """Yield a heading for each label of a row with its values."""
    cells = list(filter(None, row[1]))
    starts = [0, *(at for at in range(2, len(cells)) if _has_colon(cells[at:]) or _is_label(cells[at:]))]
    for start, end in pairwise([*starts, len(cells)]):
        label, *values = cells[start:end]
        yield row[0], [f"{label.rstrip(': ')}: {' '.join(values)}" if values else label]


def _side_by_side(titles: Row, rows: list[Row]) -> Iterator[tuple[int, Row, list[Row]]]:
    """Yield a section as it is, or as several if its titles repeat. Columns keep their letters."""
    keys = list(map(key_of, titles[1]))
    first = next(filter(None, keys), None)
    spans = list(pairwise([*(at for at, key in enumerate(keys) if key == first), COLUMNS_MAX]))
    if len(spans) < 2 or len({tuple(filter(None, keys[start:end])) for start, end in spans}) > 1:
        yield 0, titles, rows
        return
    for start, end in spans:
        left = start if start > spans[0][0] else 0
        own = [(number, [""] * left + row[left:end]) for number, row in (titles, *rows) if any(row[left:end])]
        yield start - spans[0][0], own[0], own[1:]


def is_heading(row: list[str]) -> bool:
    """Whether a row is a comment, or has one cell that is not just the address of a host."""
    cells = list(filter(None, row))
    if cells[0].startswith("#") and not cells[0][1:].isdecimal() and not cells[0].endswith(("!", "?", "N/A")):
        return True
    if len(cells) > 1:
        return False
    with suppress(RequestError):
        return is_network(*parse_host(cells[0]))
    return not re.fullmatch(r"[0-9./ ,-]*[0-9]\.[0-9]+\.[0-9]+\.[0-9./ ,-]*", cells[0])
