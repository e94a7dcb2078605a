"""Turns the tables of a Markdown page into rows of plain texts."""

import io
import re
from collections.abc import Iterator

DASHES = re.compile(r"(?m)^(?=.*\|)[ \t]*+\|?(?:[ \t]*+:?-++:?[ \t]*+(?:\||$))++[ \t]*+$")
"""The line below the titles."""
LABEL = re.compile(r"(?:[-*+] )?([\w ()/-]{1,30}: .*)")
MARKUP = (
    (re.compile(r"<br ?/?>", re.IGNORECASE), " "),
    (re.compile(r"!?\[([^][]*)\]\([^()]*\)"), r"\1"),
    (re.compile(r"(?<!\\)(\*\*|`+|</?(code|b|strong)>)"), ""),
    (re.compile(r"^([*_]+)([^*_].*?)\1$"), r"\2"),
    (re.compile(r"\\([!-/:-@\[-`{-~])"), r"\1"),
)


def has_table(text: str) -> bool:
    return bool(DASHES.search(text[:1_000_000]) and title_lines(text[:1_000_000]))


def title_lines(text: str) -> frozenset[int]:
    """Return the first lines of tables that have dashes below them. Dashes further down only separate rows."""
    titles = set()
    count = 0
    for number, line in enumerate(io.StringIO(text), 1):
        if "|" not in line:
            count = 0
        elif not DASHES.match(line):
            count += 1
        elif count == 1:
            titles.add(number - 1)
    return frozenset(titles)


def rows(text: str) -> Iterator[tuple[int, list[str]]]:
    """Yield each line with its cells. A heading or `Subnet: 10.0.0.0/24` is one cell. Other text becomes a comment."""
    is_code = False
    for number, line in enumerate(map(str.strip, io.StringIO(text)), 1):
        is_code ^= line.startswith(("```", "~~~"))
        if "|" in line and not line.startswith("#") and (not is_code or line.startswith("|")):
            if not DASHES.match(line):
                yield number, [_plain(cell.strip()) for cell in re.split(r"(?<!\\)\|", line.removeprefix("|"))]
        elif line.startswith("#") and not is_code:
            yield number, [_plain(line.strip("# "))]
        elif not is_code and (label := LABEL.fullmatch(_plain(line))):
            yield number, [label[1]]
        elif line:
            yield number, [f"# {line} #"]


def _plain(cell: str) -> str:
    if not re.search(r"[<\[*`_\\]", cell):
        return cell
    for markup, instead in MARKUP:
        cell = markup.sub(instead, cell)
    return cell
