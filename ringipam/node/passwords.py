"""Reads a password file.

A host whose key differs from the others' is locked out. So a file must give the same key under every locale and in
every release, and the rules here do not follow those for other text: nothing is tidied up, and whatever is valid UTF-8
is read as that. This includes a byte order mark, and the zero bytes of UTF-16 that has only ASCII and no mark.
UTF-16 and UTF-32 are otherwise read only with a mark. No encoding is guessed.
"""

import codecs
from pathlib import Path

from ringipam.errors import RequestError
from ringipam.log import get_logger
from ringipam.model.text import read_bytes

_log = get_logger(__name__)

PASSWORDS_MAX = 4
ENCODINGS = {
    codecs.BOM_UTF32_LE: "utf-32",  # before UTF-16, as it begins with that mark
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
"""By their byte order marks. No valid UTF-8 begins with one of them."""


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
    encoding = next((encoding for mark, encoding in ENCODINGS.items() if data.startswith(mark)), "utf-8")
    try:
        return data.decode(encoding)
    except UnicodeDecodeError:
        advice = "save it as UTF-8 without a byte order mark"
        raise RequestError(f"cannot read {name}: it is not text in {encoding.upper()}: {advice}") from None
