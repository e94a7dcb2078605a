"""Says how long and how large the files of a log may be, and deletes the rest.

The ended leases (past.py) and the audit log follow this rule, each in a directory of its own. A log begins a new file
after each start, each day, and when its file is large. Before that, it calls `delete_old`.
"""

from collections.abc import Iterable
from datetime import datetime, timedelta
from pathlib import Path

KEPT_DAYS = 30
FILE_SIZE_MAX = 32 << 20
SIZE_MAX = 256 << 20
"""The size of all files of a log. If lines come all the time, less than 30 days fit."""


def delete_old(newest_first: Iterable[tuple[str, Path]], now: datetime) -> None:
    """Make room for a new file. Each file comes with the day of its lines, such as 2026-03-01. Raises OSError."""
    oldest = f"{now - timedelta(days=KEPT_DAYS):%Y-%m-%d}"
    size = FILE_SIZE_MAX  # of the new file
    for day, path in newest_first:
        size += path.stat().st_size
        if day < oldest or size > SIZE_MAX:
            path.unlink()
