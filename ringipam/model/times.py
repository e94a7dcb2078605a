"""Times and durations: their limits, and their text."""

import re
from datetime import UTC, datetime
from functools import lru_cache

from ringipam.errors import RequestError
from ringipam.model.arguments import check_up_to

SILENT_S = 60
"""A member that was not heard for so long is unlikely to answer a command in time."""
DEAD_S = 300
"""After so long, `remove-peer --dead` names it."""
TIMEOUT_S = 30.0
"""Default timeout of a request."""
TIMEOUT_S_MAX = 3600.0
"""Maximum timeout of a request."""
OLDER_THAN_S = 60.0
"""Default minimum age of the leases that `reconcile` releases."""
OLDER_THAN_S_MAX = 366 * 86_400.0
UNITS_S = {"s": 1, "m": 60, "h": 3_600, "d": 86_400}


def check_timeout(seconds: float) -> float:
    """Return a valid timeout, or raise RequestError."""
    if not 0 < seconds <= TIMEOUT_S_MAX:
        raise RequestError(f"a timeout is above 0 and at most {TIMEOUT_S_MAX:.0f} seconds, not {seconds}")
    return seconds


def check_age(seconds: float) -> float:
    """Return a valid minimum age for `reconcile`, or raise RequestError."""
    return check_up_to("an age", seconds, OLDER_THAN_S_MAX)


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


@lru_cache(maxsize=1)
def timestamp_text(seconds: float) -> str:
    """Like `time_text`, for the seconds since 1970."""
    return time_text(datetime.fromtimestamp(seconds, UTC))


def duration_s(text: str) -> int:
    """Return the seconds of a duration such as `90d`, or 0 if it is invalid."""
    match = re.fullmatch("([0-9]{1,9}) ?([smhd])", text)
    return int(match[1]) * UNITS_S[match[2]] if match else 0


def age_text(seconds: float) -> str:
    """Format a duration in its largest unit."""
    for unit, length in (("d", 86_400), ("h", 3_600), ("min", 60)):
        if seconds >= length:
            return f"{seconds / length:.0f} {unit}"
    return f"{seconds:.0f} s"
