"""Checks the names of hosts, pools and tags."""

from __future__ import annotations

import re
from collections.abc import Sequence

from ringipam.errors import RequestError

NAME = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9_.-]{0,61}[A-Za-z0-9_])?")
TAGS_MAX = 16
"""Tags of one host."""


def check_name(what: str, text: str) -> str:
    """Return a valid name, or raise RequestError. `what` begins the error, such as "the name of a pool"."""
    if not NAME.fullmatch(str(text)):
        raise RequestError(f"{what} has 1 to 63 letters, digits, '-', '_' or '.': {text[:80]!r}")
    return text


def check_tags(tags: Sequence[str]) -> None:
    """Raise RequestError unless a host can have these tags."""
    for tag in tags:
        check_name("a tag", tag)
    if len(tags) > TAGS_MAX:
        raise RequestError(f"a host has at most {TAGS_MAX} tags, not {len(tags)}")
