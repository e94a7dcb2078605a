"""Reads and writes lengths of time, such as `1m30s`."""

import re

from ringipam.errors import RequestError
from ringipam.model.text import typed

HOUR_MS = 3_600_000
UNITS = {"ms": 1, "s": 1_000, "sec": 1_000, "m": 60_000, "min": 60_000, "h": HOUR_MS}
PART = r"([0-9]{1,9}(?:\.[0-9]{1,9})?) ?(ms|sec|s|min|m|h) ?"


def parse_ms(value: object) -> int:
    """Return the milliseconds of a text such as `90s` or `1h 30m`, or raise RequestError."""
    text = typed(str(value)).lower()
    if text == "0":
        return 0
    if not re.fullmatch(f"(?:{PART}){{1,4}}", text):
        raise RequestError(f'write a time with its unit, such as "200ms", "30s", "5m" or "1h30m", not {value!r:.40}')
    return round(sum(float(number) * UNITS[unit] for number, unit in re.findall(PART, text)))


def time_text(ms: int) -> str:
    """Format a time as `parse_ms` reads it. It is rounded to tenths of a second, and from a minute on to seconds."""
    if 0 < ms < 1_000:
        return f"{ms}ms"
    if ms < 60_000:
        return f"{round(ms / 1_000, 1):g}s"
    minutes, seconds = divmod(round(ms / 1_000), 60)
    return "".join(
        f"{number}{unit}" for number, unit in zip((*divmod(minutes, 60), seconds), "hms", strict=True) if number
    )
