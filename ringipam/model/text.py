"""Reads text as people save it: with a byte order mark, as UTF-16, with any line ends, with invisible characters.

The locale plays no part, so a file means the same on every host.
"""

__lazy_modules__ = ["difflib", "tomllib"]

import json
import re
import sys
import tomllib
from collections.abc import Collection, Sequence
from difflib import get_close_matches
from pathlib import Path

from ringipam.errors import RequestError

FILE_SIZE_MAX = 64 << 20
SPACES = re.compile("[\u00a0\u2000-\u200a\u202f\u205f\u3000]")
INVISIBLE = re.compile("[\u00ad\u200b\u200e\u200f\u202a-\u202e\u2060\ufeff]")
"""Soft hyphens, spaces without width, marks of direction and of byte order. They come along with what is pasted."""


def read_text(path: str | Path, name: str = "") -> str:
    """Return the text of a file as `decode` does, or raise RequestError. Errors call it `name`, or by its path."""
    name = name or str(path)
    return decode(read_bytes(path, name), name)


def read_argument(path: str, name: str) -> str:
    """Return the text of a file that a command was given, where `-` is standard input; raises RequestError."""
    if path != "-":
        return read_text(path, name)
    return decode(_limited(sys.stdin.buffer.read(FILE_SIZE_MAX + 1), name), name)


def read_bytes(path: str | Path, name: str) -> bytes:
    """Return the content of a file, or raise RequestError."""
    try:
        with open(path, "rb") as file:
            return _limited(file.read(FILE_SIZE_MAX + 1), name)
    except OSError as error:
        raise RequestError(f"cannot read {name}: {error.strerror}") from None
    except ValueError:
        raise RequestError(f"cannot read {name}: that is not a valid path") from None


def _limited(data: bytes, name: str) -> bytes:
    if len(data) > FILE_SIZE_MAX:
        raise RequestError(f"cannot read {name}: it is larger than {FILE_SIZE_MAX >> 20} MB")
    return data


def decode(data: bytes, name: str) -> str:
    """Return text with `\\n` as line end, plain spaces and nothing invisible, or raise RequestError about `name`."""
    text = _decode_exactly(data, name).replace("\r\n", "\n").replace("\r", "\n")
    if "\0" in text:
        raise RequestError(f"cannot read {name}: it is not text")
    return plain(text)


def _decode_exactly(data: bytes, name: str) -> str:
    """Return the characters of UTF-8, UTF-16 or UTF-32 as they are, or raise RequestError about `name`.

    Without a byte order mark, UTF-16 and UTF-32 must begin with a Latin character. Other encodings cannot be told
    apart, so they are refused.
    """
    try:
        return data.decode(json.detect_encoding(data))
    except UnicodeDecodeError as error:
        line = error.object[: error.start].decode(error.encoding, "replace").count("\n") + 1
        encoding = error.encoding.upper()
        raise RequestError(f"cannot read {name}: line {line} is not text in {encoding}: save it as UTF-8") from None


def plain(text: str) -> str:
    """Return text with plain spaces in place of non-breaking ones, and without invisible characters."""
    return text if text.isascii() else INVISIBLE.sub("", SPACES.sub(" ", text))


def typed(text: str) -> str:
    """Return a word that somebody has typed or pasted, without the spaces around it."""
    return plain(text).strip()


def probably_meant(key: str, known: Collection[str]) -> str:
    """Return advice for somebody who has written an unknown key."""
    close = get_close_matches(key.lower(), known, 1)
    return f"did you mean `{close[0]}`?" if close else f"known are {', '.join(sorted(known))}"


def toml_problem(text: str, error: ValueError) -> str:
    """Return the parser's error, or the name of a key that is set twice, which the parser does not tell."""
    place = re.fullmatch(r"Cannot overwrite a value \(at (?:line (\d+), column \d+|end of document)\)", str(error))
    if place is None:
        return str(error)
    lines = text.split("\n")
    number = int(place[1] or len(lines))
    key = re.match(r"\s*([\w-]+)\s*=", lines[number - 1])
    return f"`{key[1]}` is set twice, again in line {number}" if key else str(error)


def place_in_toml(text: str, name: str, keys: Sequence[str]) -> str:
    """Return `name` with the line of a key in valid TOML, if that can be found. `keys` lead to it from the top."""
    # The parser keeps no lines. So the key gets the number of its line as a suffix, wherever it occurs.
    word = re.compile(rf"(?<![\w-]){re.escape(keys[-1])}(?![\w-])")
    lines = (word.sub(rf"\g<0>--{number}", line) for number, line in enumerate(text.split("\n"), 1))
    try:
        table = tomllib.loads("\n".join(lines))
        for key in keys[:-1]:
            table = table[key]
        number = next(key.removeprefix(f"{keys[-1]}--") for key in table if key.startswith(f"{keys[-1]}--"))
    except ValueError, LookupError, TypeError, StopIteration:
        return name
    return f"{name}, line {number}"
