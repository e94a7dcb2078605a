"""The label that says which addresses of a spare address or block somebody has marked as used.

"by hand" alone marks the lease as a whole: a single address, or a block in release 0.2, which noted no more.
Otherwise bits follow, in base64, so that 1,024 addresses fit.
"""

from base64 import b64decode, b64encode

BY_HAND = "by hand"
WHOLE, FIRST = 1, 2
"""The bit of the whole lease, and that of the first address of a block. Those of the other addresses follow."""


def bits_of(mark: str) -> int:
    """Return the bits of what is marked."""
    listed = mark.partition(f"{BY_HAND} ")[2]
    try:
        return int.from_bytes(b64decode(listed)) if listed else int(bool(mark))
    except ValueError:  # earlier releases let users choose this label
        return WHOLE


def mark_of(bits: int) -> str:
    if bits <= WHOLE:
        return BY_HAND if bits else ""
    return f"{BY_HAND} {b64encode(bits.to_bytes((bits.bit_length() + 7) // 8)).decode()}"
