"""Turns CSV, Markdown, XLSX and XLS into rows of texts, within limits."""

__lazy_modules__ = ["defusedxml.ElementTree", "openpyxl", "openpyxl.utils", "openpyxl.xml.constants", "xlrd"]

import csv
import io
import posixpath
import re
import warnings
import zipfile
from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import datetime
from itertools import islice, pairwise
from typing import Any, NamedTuple

import xlrd
from defusedxml.ElementTree import fromstring
from openpyxl import load_workbook
from openpyxl.utils import range_boundaries
from openpyxl.xml.constants import XLSM, XLSX, XLTM, XLTX
from tqdm import tqdm

from ringipam.errors import RequestError
from ringipam.features.importing.formats import markdown
from ringipam.features.importing.found import ROWS_MAX, TooLargeError
from ringipam.model.text import typed

ZIP = b"PK\x03\x04"
OLE = bytes.fromhex("d0cf11e0")
UNPACKED_MAX = 128 << 20
RATIO_MAX = 100
"""Sheets shrink to about a tenth."""
COLUMNS_MAX = 200
CELLS_MAX = 4_000_000
LAST_ROW = 1 << 20
SEPARATORS = "\t;,|"
SAMPLED = 200
EXPORT_START = "lease,id,address,prefix_len,"
"""How `list --csv` begins. Nothing is guessed about such a file, as its labels can look like anything."""
RULE = re.compile(r"(?m)^(?=.*(?:---|===|─|═))[-=+|:;, \t─-╿]++$")
"""A line that is drawn between rows."""
MERGED_CELLS = re.compile(rb'mergeCell ref="([A-Z]+[0-9]+:[A-Z]+[0-9]+)"')
RELATIONSHIP_ID = "{http://schemas.openxmlformats.org/officeDocument/2006/relationships}id"

Row = tuple[int, list[str]]
"""A line's number and its cells."""


class Sheet(NamedTuple):
    place: str
    """Names a row if its number is appended."""
    rows: list[Row]
    """Without empty ones."""
    title_lines: frozenset[int] = frozenset()
    """The lines that the format marks as titles of columns."""


def is_workbook(data: bytes) -> bool:
    return data.startswith((ZIP, OLE))


def of_text(text: str, name: str) -> Sheet:
    """Read values that are separated by tabs, semicolons, commas, bars or spaces. Raises RequestError."""
    if text.startswith(EXPORT_START):
        return Sheet(f"{name}:", _kept(_separated(text, ",", name), name))
    if markdown.has_table(text):
        return Sheet(f"{name}:", _kept(markdown.rows(text), name), markdown.title_lines(text))
    text = re.sub("[│║┃]", "|", RULE.sub("", text))
    hint = re.match(r'"?sep=(.)"?\n', text)  # Excel's hint
    separator = hint[1] if hint else _separator(text)
    rows = _separated(text, separator, name) if separator else _aligned(text)
    if hint:
        rows = islice(rows, 1, None)
    return Sheet(f"{name}:", _kept(rows, name))


def _separator(text: str) -> str:
    """Return the separator that gives most lines the same number of cells; "" if spaces do that better."""
    head = [line for line in text[:100_000].split("\n") if line.strip() and not line.startswith("#")][:SAMPLED]
    lines = re.sub(r'"[^"]*"', "", "\n".join(head)).split("\n")

    def evenness(separator: str) -> tuple[int, int]:
        counts = Counter(line.count(separator) for line in lines if separator in line)
        return max(((times, count) for count, times in counts.items()), default=(0, 0))

    best = max(SEPARATORS, key=lambda separator: evenness(separator)[0])
    having = sum(best in line for line in lines)
    spaced = sum(bool(re.search(r"\S  +\S|^[0-9.]{7,}(/[0-9]+)? ", line)) and best not in line for line in lines)
    return best if having > spaced else ""


def _separated(text: str, separator: str, name: str) -> Iterator[Row]:
    reader = csv.reader(io.StringIO(text), delimiter=separator, skipinitialspace=True)
    line = 1
    try:
        for cells in reader:
            # A quote that is never closed would swallow the following rows without a trace.
            if reader.line_num > line and any(_has_rows(cell, separator, len(cells)) for cell in cells):
                raise RequestError(f"{name}:{line}: a quote is not closed")
            yield line, cells
            line = reader.line_num + 1
    except csv.Error as error:
        raise RequestError(f"{name}:{line}: {error}") from None


def _has_rows(cell: str, separator: str, width: int) -> bool:
    later = cell.split("\n")[1:]
    return any(line.count(separator) >= max(1, width - 1) and re.search(r"\d\.\d+\.\d|::", line) for line in later)


def _aligned(text: str) -> Iterator[Row]:
    """An empty cell shows only by the position of the next one, so short lines are compared with a full one."""
    further_words = r"(?: \S+)*" if re.search(r"\S  +\S", text[:100_000]) else ""
    cell = re.compile(r'"[^"]*"(?!\S)|\S+' + further_words)
    head = (line for line in islice(io.StringIO(text), SAMPLED) if not line.startswith("#"))
    full = max(([match.start() for match in cell.finditer(line.expandtabs())] for line in head), key=len, default=[])
    for number, line in enumerate(io.StringIO(text), 1):
        cells = cell.findall(line)
        wide = line.expandtabs().rstrip()
        if 1 < len(cells) < len(full) and {match.start() for match in cell.finditer(wide)} <= set(full):
            cuts = [0, *(at for at in full[1:] if at < len(wide)), len(wide)]
            if all(wide[at - 1] == " " for at in cuts[1:-1]):
                cells = [wide[start:end].strip() for start, end in pairwise(cuts)]
        yield number, [content.strip('"') for content in cells]


def _kept(rows: Iterable[Row], name: str) -> list[Row]:
    kept = []
    count = 0
    for number, cells in tqdm(rows, desc="reading", unit=" rows", disable=None, leave=False, delay=0.5):
        row = [typed(cell) for cell in cells[:COLUMNS_MAX]]
        while row and not row[-1]:
            row.pop()
        if row:
            kept.append((number, row))
            count += len(row)
        if len(kept) > ROWS_MAX or count > CELLS_MAX:
            raise TooLargeError(f"{name} has more than {ROWS_MAX:,} rows or {CELLS_MAX:,} cells: split it")
    return kept


def of_workbook(data: bytes, name: str) -> Iterator[Sheet]:
    """Yield the sheets of a workbook. A cell that is merged downwards counts in each of its rows."""
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # about styles and extensions
            sheets = list(_of_xlsx(data, name) if data.startswith(ZIP) else _of_xls(data, name))
    except RequestError:
        raise
    except Exception as error:  # the libraries raise whatever a damaged file leads to
        raise RequestError(f"cannot read {name} as a workbook ({error!s:.100}): save it as XLSX or CSV") from None
    yield from sheets


def _of_xlsx(data: bytes, name: str) -> Iterator[Sheet]:
    archive = zipfile.ZipFile(io.BytesIO(data))
    size = sum(part.file_size for part in archive.infolist())  # no more than that is ever unpacked
    if size > min(UNPACKED_MAX, max(RATIO_MAX * len(data), 4 << 20)):
        raise TooLargeError(f"{name} unpacks to {size >> 20} MB, which is too much: save it as CSV, or split it")
    sheets: list[Any] = load_workbook(io.BytesIO(data), read_only=True, data_only=True, keep_links=False).worksheets
    sheet_files = _sheet_files(archive)
    count = 0
    for sheet in sheets:
        sheet.reset_dimensions()  # some programs write wrong ones
        values = enumerate(islice(sheet.iter_rows(values_only=True), LAST_ROW), 1)
        rows = _kept(((number, list(map(_text, row[:COLUMNS_MAX]))) for number, row in values if row), name)
        if (count := count + len(rows)) > ROWS_MAX:
            raise TooLargeError(f"{name} has more than {ROWS_MAX:,} rows: split it")
        # openpyxl tells merged cells only if it loads a whole sheet, which takes ten times the memory.
        merged = MERGED_CELLS.findall(archive.read(sheet_files[sheet.title]))
        bounds: list[Any] = [range_boundaries(cells.decode()) for cells in merged]
        _fill(rows, ((top, bottom, left - 1) for left, top, _, bottom in bounds))
        yield Sheet(f"{name}:{sheet.title}:", rows)


def _sheet_files(archive: zipfile.ZipFile) -> dict[str, str]:
    """Return the file of each sheet in an XLSX archive, by the sheet's title. openpyxl does not tell it."""
    workbook = "xl/workbook.xml"
    for part in fromstring(archive.read("[Content_Types].xml")).iterfind("{*}Override"):
        if part.get("ContentType") in (XLSX, XLSM, XLTX, XLTM):
            workbook = part.get("PartName").removeprefix("/")
    folder, workbook_name = posixpath.split(workbook)
    relationships = fromstring(archive.read(posixpath.join(folder, "_rels", f"{workbook_name}.rels")))
    targets = {relationship.get("Id"): relationship.get("Target") for relationship in relationships}
    files = {}
    for sheet in fromstring(archive.read(workbook)).iterfind("{*}sheets/{*}sheet"):
        if target := targets.get(sheet.get(RELATIONSHIP_ID)):
            path = posixpath.join(folder, target)  # a target is absolute, or relative to the workbook
            files[sheet.get("name")] = posixpath.normpath(path).removeprefix("/")
    return files


def _of_xls(data: bytes, name: str) -> Iterator[Sheet]:
    book = xlrd.open_workbook(
        file_contents=data,
        logfile=io.StringIO(),
        formatting_info=True,
        ragged_rows=True,
        ignore_workbook_corruption=True,
    )
    for sheet in book.sheets():
        rows = _kept(((at + 1, list(map(_text, sheet.row_values(at)))) for at in range(sheet.nrows)), name)
        _fill(rows, ((top + 1, bottom, left) for top, bottom, left, _ in sheet.merged_cells))
        yield Sheet(f"{name}:{sheet.name}:", rows)


def _text(value: object) -> str:
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    if isinstance(value, datetime):
        return str(value).removesuffix(" 00:00:00")
    return "" if value is None else str(value)


def _fill(rows: list[Row], merged: Iterable[tuple[int, int, int]]) -> None:
    """Copy cells downwards. Each of `merged` is the first and the last row, and the index of the column."""
    by_number = dict(rows)
    below = ((top, number, column) for top, bottom, column in merged for number in range(top + 1, bottom + 1))
    for top, number, column in islice(below, CELLS_MAX):
        if (cells := by_number.get(number)) is not None and column < len(by_number.get(top, ())):
            cells += [""] * (column + 1 - len(cells))
            cells[column] = by_number[top][column]
