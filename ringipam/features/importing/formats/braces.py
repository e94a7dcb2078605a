"""Parses configuration files with nested braces, as those of ISC dhcpd and keepalived."""

import re
from dataclasses import dataclass, field
from typing import NamedTuple

from ringipam.errors import RequestError
from ringipam.features.importing.formats.includes import Includes
from ringipam.features.importing.found import ROWS_MAX, TooLargeError

DEPTH_MAX = 32
STATEMENTS_MAX = 5 * ROWS_MAX
QUOTED = r""""(?:\\.|[^"\\\n])*+"|'(?:\\.|[^'\\\n])*+'"""
ESCAPE = re.compile(r"\\(?:([0-7]{1,3})|x([0-9a-fA-F]{1,2})|(.))", re.DOTALL)
CONTROLS = dict(zip("abEfnrtv", "\a\b\x1b\f\n\r\t\v", strict=True))
INCLUDE = re.compile("include[rmwba]?")


class Syntax(NamedTuple):
    end: str
    """What ends a statement."""
    token: re.Pattern[str]
    """Its first group is a word."""
    quoted: re.Pattern[str]


DHCPD = Syntax(";", re.compile(r'#.*|[{}\n;]|("(?:\\(?s:.)|[^"\\])*+"|[^\s{}"#;,]+)|"'), re.compile(r'(?s)\A".*'))
"""A text in double quotes is a word of its own, and can have several lines."""
KEEPALIVED = Syntax("\n", re.compile(rf"[#!].*|[{{}}\n]|((?:{QUOTED}|\$\{{\w+\}}|[^\s{{}}#!])++)"), re.compile(QUOTED))
"""A word can have parts in single or double quotes. A quote without a partner is a character, as in a password."""


@dataclass(slots=True)
class Statement:
    place: str
    words: list[str]
    block: list[Statement] = field(default_factory=list)

    def all(self, *start: str) -> list[Statement]:
        """Return the statements of its block that begin with these words."""
        return [statement for statement in self.block if tuple(statement.words[: len(start)]) == start]

    def value(self, *start: str) -> str:
        """Return the word after these in its block, or ""."""
        return next((word for statement in self.all(*start) for word in statement.words[len(start) :]), "")

    def word(self, index: int) -> str:
        return self.words[index] if index < len(self.words) else ""

    @property
    def is_include(self) -> bool:
        return bool(INCLUDE.fullmatch(self.word(0)) and self.word(1))


def parse(text: str, name: str, syntax: Syntax, includes: Includes) -> Statement:
    """Return a statement with the file as its block. Raises RequestError.

    The statements of an included file take the place of the `include`. It stays if no file is read for it.
    """
    top = _parse(text, name, syntax)
    _include(top, syntax, includes)
    return top


def _include(outer: Statement, syntax: Syntax, includes: Includes) -> None:
    block = []
    for statement in outer.block:
        if statement.is_include:
            files = [parse(*file, syntax, includes) for file in includes.read(statement.place, statement.word(1))]
            if files:
                block += [inner for file in files for inner in file.block]
            else:
                block.append(statement)
        else:
            _include(statement, syntax, includes)
            block.append(statement)
    outer.block = block


def _parse(text: str, name: str, syntax: Syntax) -> Statement:
    open_ = [Statement(name, [])]
    line = 1
    count = 0
    current: Statement | None = None
    for match in syntax.token.finditer(text):
        token = match[0]
        if token == "{":
            if not open_[-1].block or len(open_) > DEPTH_MAX:
                raise RequestError(f"{name}:{line}: unexpected {{")
            open_.append(open_[-1].block[-1])
        elif token == "}":
            open_.pop()
            if not open_:
                raise RequestError(f"{name}:{line}: unexpected }}")
        if token in ("{", "}", syntax.end):
            current = None
        elif match[1]:
            if current is None:
                current = Statement(f"{name}:{line}", [])
                open_[-1].block.append(current)
                count += 1
            word = syntax.quoted.sub(_unquoted, token)
            is_keyword = syntax is DHCPD and current.words in ([], ["hardware"], ["option"])  # it ignores their case
            current.words.append(word.lower() if is_keyword else word)
        elif token == '"':
            raise RequestError(f"{name}:{line}: a quote is not closed")
        line += token.count("\n")
        if count > STATEMENTS_MAX:
            raise TooLargeError(f"{name} has more than {STATEMENTS_MAX:,} statements: split it")
    if len(open_) > 1:
        raise RequestError(f"{open_[-1].place}: its {{ is not closed")
    return open_[0]


def _unquoted(quoted: re.Match[str]) -> str:
    return ESCAPE.sub(_unescaped, quoted[0][1:-1])


def _unescaped(escape: re.Match[str]) -> str:
    octal, hexadecimal, letter = escape.groups()
    if letter:
        return CONTROLS.get(letter, letter)
    return chr(int(octal, 8) if octal else int(hexadecimal, 16))
