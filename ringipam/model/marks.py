"""The label that says which addresses of a spare address or block somebody has marked as used.

It is "by hand" if only the first is marked. Otherwise a bit for each address follows, in base64, so that 1,024 fit.
"""

from base64 import b64decode, b64encode

BY_HAND = "by hand"


def bits_of(mark: str) -> int:
    """Return the marked addresses. The lowest bit is the first address."""
    listed = mark.partition(f"{BY_HAND} ")[2]
    try:
        return int.from_bytes(b64decode(listed)) if listed else int(bool(mark))
    except ValueError:  # earlier releases let users choose this label
        return 1


def mark_of(bits: int) -> str:
    if bits <= 1:
        return BY_HAND if bits else ""
    return f"{BY_HAND} {b64encode(bits.to_bytes((bits.bit_length() + 7) // 8)).decode()}"
