"""Copies the database into one file, also while a daemon is using it."""

import os
import shutil
import tempfile
from contextlib import suppress
from glob import iglob
from pathlib import Path

from ringipam.errors import StoreError
from ringipam.model.locations import DATABASE
from ringipam.node.store import schema
from ringipam.node.store.connection import ERRORS, opened, pragma
from ringipam.node.store.directory import LOG, refuse_foreign_log, sign_of
from ringipam.node.store.files import reporting, sync_directory


def back_up(directory: Path, file: Path) -> None:
    """Copy the database in `directory`, as of one commit, to a new `file` that only its owner can read.

    A deleted database is read from the files that its daemon still has open. Raises StoreError, and leaves no file
    behind, if `file` exists, if there is no ringipam database, or if reading or writing fails.
    """
    database = directory / DATABASE
    taken = StoreError(f"{file} exists already, and was not changed: choose another file")
    if os.path.lexists(file):
        raise taken
    deleted = _deleted_in_use(directory)
    if deleted and database.exists():
        raise StoreError(f"a daemon still uses a deleted {database}: move the new file away, then run this again")
    if deleted and LOG not in deleted.values():
        raise StoreError(f"{directory / LOG} was moved, and has the latest data: put it back, then run this again")
    if not deleted and not database.exists():
        raise StoreError(f"there is no database {database}: name its directory with --data-dir")
    with reporting(f"cannot read {database}"):
        refuse_foreign_log(directory)
    with reporting(f"cannot write {file}"):
        with tempfile.TemporaryDirectory(dir=file.absolute().parent, prefix=f".{file.name}.") as name:
            for source, path in deleted.items():
                database = Path(name) / "deleted" / DATABASE
                database.parent.mkdir(exist_ok=True)
                shutil.copyfile(source, database.with_name(path))
            copy = Path(name) / file.name
            _copy(database, copy)
            try:
                os.link(copy, file)  # unlike `rename`, `link` never replaces a file
            except FileExistsError:
                raise taken from None
        sync_directory(file.absolute().parent)


def _deleted_in_use(directory: Path) -> dict[str, str]:
    """Return where to read a deleted database and its log that a process still has open: path → original file name."""
    whole = _names_in(directory.resolve())
    sign = f"/{sign_of(directory)} (deleted)"
    for process in iglob("/proc/[0-9]*"):
        targets = {file: _target(file) for file in iglob(f"{process}/fd/*")}
        # The directory may have been moved since. With the shipped unit it is a mount, shown as / once it is detached.
        shown = next((Path(target).parent for target in targets.values() if target.endswith(sign)), None)
        names = whole if shown is None else whole | _names_in(shown)
        files = {file: names.get(target) for file, target in targets.items()}
        if DATABASE in files.values():
            return {file: name for file, name in files.items() if name}
    return {}


def _names_in(directory: Path) -> dict[str, str]:
    """Return how the kernel shows the files of a deleted database → their names."""
    database, log = (str(directory / name) for name in (DATABASE, LOG))
    return {f"{database} (deleted)": DATABASE, f"{log} (deleted)": LOG, log: LOG}


def _target(link: str) -> str:
    with suppress(OSError):  # the file was closed, or belongs to another user
        return str(Path(link).readlink())
    return ""


def _copy(database: Path, copy: Path) -> None:
    copy.touch(0o600, exist_ok=False)
    try:
        with opened(database) as source, opened(copy, "rw") as target:
            if not schema.is_ours(source):
                raise StoreError(f"{database} is not a ringipam database")
            source.backup(target)
            pragma(target, "journal_mode = DELETE")  # so that the copy is a single file
            if (verdict := pragma(target, "quick_check(1)")) != "ok":
                raise StoreError(f"{database} is damaged ({verdict}): see `ringipam check`")
    except ERRORS as error:
        raise StoreError(f"cannot copy {database}: {error}") from None
    with copy.open("rb") as written:
        os.fsync(written.fileno())
