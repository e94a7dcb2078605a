"""Puts a number and its noun together for a message."""

from collections.abc import Callable


def count_text(count: int, singular: str, plural: str = "", *, number: Callable[[int], str] = str) -> str:
    """Return "1 address" or "2 addresses". `number` formats the count.

    Give the `plural` if it is irregular, or if a verb follows: `count_text(2, "lease is", "leases are")`.
    """
    plural = plural or singular + ("es" if singular.endswith("s") else "s")
    return f"{number(count)} {singular if count == 1 else plural}"
