"""Reads /etc/hosts."""

import io
import re
from collections.abc import Iterator
from itertools import islice

from ringipam.features.importing.found import Choices, Entry, Found
from ringipam.model.address import parse_address, to_address

LINE = re.compile(r"([0-9.]{7,15}|[0-9a-fA-F]*:[0-9a-fA-F:.]+(%\w+)?)(\s+(?=[\w.-]*[A-Za-z])[\w.-]+)+")
MAC = re.compile(r"[0-9a-fA-F]{1,2}(-[0-9a-fA-F]{1,2}){5}")
FURTHER = "only the first name of an address is taken over"


def _lines(text: str, name: str) -> Iterator[tuple[str, str, str]]:
    """Yield the place, the content and the comment of each line that has content."""
    for number, line in enumerate(io.StringIO(text), 1):
        content, _, comment = line.partition("#")
        if content.strip():
            yield f"{name}:{number}", content.strip(), comment.strip()


def is_hosts(text: str) -> bool:
    """Whether a text has no titles, and nearly only lines with an address and names."""
    lines = [content for _, content, _ in islice(_lines(text, ""), 200)]
    fitting = [bool(LINE.fullmatch(line)) and not any(map(MAC.fullmatch, line.split()[1:])) for line in lines]
    return bool(fitting) and fitting[0] and sum(fitting) >= 0.75 * len(fitting)


def read(text: str, name: str, found: Found, _: Choices) -> None:
    found.wants_pools = True
    if aliased := read_lines(text, name, set(), found):
        found.note(aliased, "the line has several names. If these are columns, use --format table")


def read_lines(text: str, name: str, seen: set[int], found: Found) -> str:
    """Add the addresses that were not `seen` before. Returns the place of the first that has several names."""
    aliased = ""
    for place, content, comment in _lines(text, name):
        before = len(found.entries)
        words = content.split()
        found.attempt(place, _read_line, place, words, comment, seen, found)
        if not aliased and len(words) > 2 and len(found.entries) > before:
            aliased = place
    return aliased


def _read_line(place: str, words: list[str], comment: str, seen: set[int], found: Found) -> None:
    address = parse_address(words[0].partition("%")[0])
    ip = to_address(address)
    is_special = ip.is_loopback or ip.is_multicast or ip.is_unspecified or ip.is_link_local or ip.is_reserved
    if is_special:
        found.skip(place, "loopback, multicast and other special addresses are left out")
        return
    if address in seen or len(words) > 2:
        found.skip(place, FURTHER)
    if address not in seen:
        seen.add(address)
        found.add(Entry(place, address, None, "".join(words[1:2]), description=comment))
