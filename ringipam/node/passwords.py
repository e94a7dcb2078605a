"""Reads a password file.

A host whose key differs from the others' is locked out. So a file must give the same key under every locale and in
every release, and the rules here do not follow those for other text: nothing is tidied up, and whatever is valid UTF-8
is read as that. This includes a byte order mark, and the zero bytes of UTF-16 that has only ASCII and no mark.
"""

import codecs
import re
from contextlib import suppress
from pathlib import Path

from ringipam.errors import RequestError
from ringipam.log import get_logger
from ringipam.model.text import decode_exactly, read_bytes

_log = get_logger(__name__)

PASSWORDS_MAX = 4
MARKS = (codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE, codecs.BOM_UTF32_BE)
"""The mark of UTF-32-LE begins with that of UTF-16-LE."""
LATIN_1_TEXT = re.compile(rb"[\t\n\r\x20-\x7e\xa0-\xff]*")


def read_passwords(path: Path) -> list[bytes]:
    """Return the passwords in a file, one from each line. Raises RequestError."""
    name = f"--password-file {path}"
    data = read_bytes(path, name)
    if data.startswith(codecs.BOM_UTF8):
        _log.warning("%s begins with a byte order mark, which counts as a part of the password", path)
    passwords = [line.strip().encode() for line in _decode(data, name).splitlines() if line.strip()]
    if not passwords:
        raise RequestError(f"{name} is empty")
    if len(passwords) > PASSWORDS_MAX:
        raise RequestError(f"{name} holds {len(passwords)} passwords, one per line; the limit is {PASSWORDS_MAX}")
    return passwords


def _decode(data: bytes, name: str) -> str:
    with suppress(UnicodeDecodeError):
        return data.decode()
    if data.startswith(MARKS):
        return decode_exactly(data, name)
    # A password can begin with any character, so its first bytes do not show UTF-16. The zeros beside ASCII do.
    even, odd = data[:512:2], data[1:512:2]
    for high, low, mark in ((odd, even, codecs.BOM_UTF16_LE), (even, odd, codecs.BOM_UTF16_BE)):
        if high.count(0) > len(high) / 2 > low.count(0):
            return decode_exactly(mark + data, name)
    # Random bytes are refused, as a line end among them would leave a short password.
    if LATIN_1_TEXT.fullmatch(data):
        return data.decode("latin-1")
    raise RequestError(f"cannot read {name}: it is not text: save it as UTF-8")
