"""Parses configuration files with nested braces, as those of ISC dhcpd and keepalived."""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from ringipam.errors import RequestError
from ringipam.features.importing.found import ROWS_MAX, TooLargeError

DEPTH_MAX = 32
STATEMENTS_MAX = 5 * ROWS_MAX


@dataclass(slots=True)
class Statement:
    place: str
    words: list[str]
    block: list[Statement] = field(default_factory=list)

    def all(self, *start: str) -> list[Statement]:
        """Return the statements of its block that begin with these words."""
        return [one for one in self.block if tuple(one.words[: len(start)]) == start]

    def value(self, *start: str) -> str:
        """Return the word after these in its block, or ""."""
        return next((word for one in self.all(*start) for word in one.words[len(start) :]), "")

    def word(self, index: int) -> str:
        return self.words[index] if index < len(self.words) else ""


def parse(text: str, name: str, *, end: str, comment: str) -> Statement:
    """Return a statement with the file as its block. `end` ends statements. Raises RequestError."""
    semicolon = ";," if end == ";" else ""
    quoted, bare = r'"(?:\\.|[^"\\\n])*+"', rf'(?:\$\{{\w+\}}|[^\s{{}}"{comment}{semicolon}])++'
    tokens = re.finditer(rf"{quoted}|[{comment}].*|[{{}}\n{semicolon}]|{bare}", text)
    open_, line, count = [Statement(name, [])], 1, 0
    current: Statement | None = None
    for token in (match[0] for match in tokens):
        line += token == "\n"
        if token == "{":
            if not open_[-1].block or len(open_) > DEPTH_MAX:
                raise RequestError(f"{name}:{line}: unexpected {{")
            open_.append(open_[-1].block[-1])
        elif token == "}":
            open_.pop()
            if not open_:
                raise RequestError(f"{name}:{line}: unexpected }}")
        if token in ("{", "}", end):
            current = None
        elif token[0] not in f"\n,{comment}":
            if current is None:
                current = Statement(f"{name}:{line}", [])
                open_[-1].block.append(current)
                count += 1
            word = token[1:-1].replace('\\"', '"') if token[0] == '"' else token
            is_keyword = end == ";" and current.words in ([], ["hardware"], ["option"])  # dhcpd ignores their case
            current.words.append(word.lower() if is_keyword else word)
        if count > STATEMENTS_MAX:
            raise TooLargeError(f"{name} has more than {STATEMENTS_MAX:,} statements: split it")
    if open_[1:]:
        raise RequestError(f"{open_[-1].place}: its {{ is not closed")
    return open_[0]
