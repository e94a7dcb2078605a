"""Tells a lack of file descriptors or memory from the absence of what was looked for.

A process that has ended uses no address. One whose files cannot be opened just now may use any. So a search for users
of addresses skips only the first kind of error, and its caller changes nothing after the second.
"""

import errno
import resource
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ringipam.errors import NotReadyError

SHORTAGES = errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM
OPEN_FILES = 4096
"""The limit in the systemd unit. Clients of the API alone can use up the usual 1,024."""


def allow_more_files() -> None:
    """Raise this process's limit of open files to `OPEN_FILES`, as far as the hard limit allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with unless_short():  # a security policy may forbid it
        resource.prlimit(0, resource.RLIMIT_NOFILE, (max(soft, min(OPEN_FILES, hard)), hard))


@contextmanager
def unless_short() -> Iterator[None]:
    """Suppress an OSError of the block, unless it is a shortage."""
    try:
        yield
    except OSError as error:
        if error.errno in SHORTAGES:
            raise


def refusal(error: OSError) -> NotReadyError:
    """Return the answer to a request that has met a shortage."""
    return NotReadyError(f"the daemon is short of resources ({error.strerror}): repeat the request")


def process_directories(proc: Path = Path("/proc")) -> list[Path]:
    """Return the directory of each visible process. Raises OSError in a shortage, which `Path.glob` can hide."""
    with unless_short():
        return [path for path in proc.iterdir() if path.name.isdecimal()]
    return []
