"""Warns while the configuration file would stop the daemon's next start, which may be at a boot that nobody watches.

The files are looked at for each `status`, so the warning is there right after an edit, and ends right after the next.
They are read only if they have changed, or had a problem. Nothing is applied: only SIGHUP does that.
"""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from ringipam.core.peer import Peer
from ringipam.errors import RequestError, RingIpamError
from ringipam.model.address import Cidr
from ringipam.model.config import Config
from ringipam.model.config_file import additions
from ringipam.model.text import read_bytes
from ringipam.node import tls
from ringipam.node.node import Node
from ringipam.server import access

Stamp = tuple[int, int, int]
Stamps = dict[Path, Stamp | None]


class NextStart:
    def __init__(self, node: Node, file: Path | None, load: Callable[[], Config]) -> None:
        """`load` reads the configuration as a start does, and raises RingIpamError."""
        self._node = node
        self._load = load
        self._file = file if file and file.is_file() else None  # a pipe can be read only once
        self._valid: Stamps | None = None
        """The files as they were when they last passed the check."""

    def warnings(self) -> list[str]:
        if self._file is None:
            return []
        stamps = _stamps(self._file)  # before they are read, so that no change is missed
        if stamps == self._valid:
            return []
        try:
            self._check(self._load())
        except RingIpamError as error:
            reason = _with_file(error, self._file)
            return [f"the configuration would stop the next start of the daemon: {reason}"]
        self._valid = stamps
        return []

    def _check(self, new: Config) -> None:
        """Check what a start checks once the settings are valid. Credentials in use have warnings of their own."""
        running = self._node.config
        for path in tls.files(new):
            if path not in tls.files(running):
                read_bytes(path, str(path))
        if access.files(new) != access.files(running):
            access.read_access(new)
        if new.data_dir != running.data_dir:
            return
        if new.name != running.name:
            raise RequestError(f"the data in {new.data_dir} belongs to {running.name}, not to {new.name}")
        for cidr in new.ranges:
            if cidr not in running.ranges and not self._fits_the_ring(cidr):
                raise RequestError(f"the ring does not manage {cidr}: take it out of iprange, or run `range add`")

    def _fits_the_ring(self, cidr: Cidr) -> bool:
        def fits(peer: Peer) -> bool:
            return not peer.state.possession.cluster or cidr in peer.state.ranges.all

        return self._node.may_hold(fits)


def _with_file(error: RingIpamError, file: Path) -> str:
    """Return the error in one line. The checks of values do not know from which file a value is."""
    line = " ".join(error.message.split())
    return line if str(file) in line else f"{line} (see {file})"


def _stamps(file: Path) -> Stamps:
    paths = [file]
    with suppress(OSError):  # `load` says what is wrong
        paths += additions(file).glob("*.toml")
    return {path: _stamp(path) for path in paths}


def _stamp(path: Path) -> Stamp | None:
    """Return the inode, the size, and the time of the last change of the content or the mode."""
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_ctime_ns
