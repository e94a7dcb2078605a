"""Times and durations as text."""

from datetime import UTC, datetime
from functools import lru_cache

SILENT_S = 60
"""A member that was not heard for so long is unlikely to answer a command in time."""
DEAD_S = 300
"""After so long, `remove-peer --dead` names it."""


@lru_cache(maxsize=1024)
def parse_time(text: str) -> datetime:
    """Parse a time as `time_text` formats it; raises ValueError."""
    when = datetime.fromisoformat(text)
    if when.tzinfo is not UTC:
        raise ValueError(f"not a time in UTC: {text!r}")
    return when


@lru_cache(maxsize=64)
def time_text(at: datetime) -> str:
    """Format a UTC time as in RFC 3339. Cached, as leases made in the same second share it."""
    return at.strftime("%Y-%m-%dT%H:%M:%SZ")


def age_text(seconds: float) -> str:
    """Format a duration in its largest unit."""
    for unit, length in (("d", 86_400), ("h", 3_600), ("min", 60)):
        if seconds >= length:
            return f"{seconds / length:.0f} {unit}"
    return f"{seconds:.0f} s"
