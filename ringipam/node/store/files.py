"""Reads and writes small files as a whole, and reports why a file cannot be used."""

import errno
import os
import stat
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from ringipam.errors import StoreError


@contextmanager
def reporting(what: str) -> Iterator[None]:
    """Turn an OSError into a StoreError that begins with `what`."""
    try:
        yield
    except OSError as error:
        raise StoreError(f"{what}: {(error.strerror or str(error)).lower()}") from None


def sync_directory(path: Path) -> None:
    """Sync a directory, so that files created or renamed in it survive a power failure."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def replace_file(path: Path, content: bytes, mode: int = 0o600, *, only_new: bool = False) -> None:
    """Replace a file atomically. Even after a power failure, `path` has either the old or the new content.

    With `only_new`, an existing file stays, and FileExistsError is raised.
    """
    descriptor, name = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}-")
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            os.fchmod(descriptor, mode)
            os.fsync(descriptor)
        if only_new:
            os.link(name, path)
            os.unlink(name)
        else:
            os.replace(name, path)
    except BaseException:
        with suppress(OSError):
            os.unlink(name)
        raise
    sync_directory(path.parent)


def read_file(path: str | Path, size_max: int, flags: int = 0) -> bytes:
    """Return the content of a regular file.

    Raises OSError, with EINVAL if `path` is not a regular file of at most `size_max` bytes.
    """
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | flags)  # opening a pipe must not block
    try:
        status = os.fstat(descriptor)
        if not stat.S_ISREG(status.st_mode) or status.st_size > size_max:
            raise OSError(errno.EINVAL, f"not a file of at most {size_max} bytes")
        return os.read(descriptor, size_max)
    finally:
        os.close(descriptor)
