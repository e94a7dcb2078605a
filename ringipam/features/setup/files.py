"""The files of a host, and the record of what `setup` has made, which is all that `uninstall` removes."""

import hashlib
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

from ringipam.core import keys
from ringipam.core.durable import Stored
from ringipam.core.wire.members import Standing
from ringipam.errors import RequestError
from ringipam.node.store.files import replace_file, reporting

DIRECTORY = Path("/etc/ringipam")
CONFIG = DIRECTORY / "ringipam.toml"
PASSWORD = DIRECTORY / "password"
RECORD = DIRECTORY / "made-by-setup.json"

Thing = Literal["directory", "user", "password", "config", "unit", "service", "log"]


class Step(NamedTuple):
    """One change to this host."""

    text: str
    run: Callable[[], object]


class Record(msgspec.Struct):
    made: list[Thing] = []
    config_sha256: str = ""
    has_settings: bool = False
    """The configuration has settings that the data does not store, so it stays as long as that does."""
    # What connects the host (connections.py) has fields of its own, as release 0.3 refuses unknown things in `made`.
    files: dict[str, str] = {}
    """Path → the digest of what was written."""
    directories: list[str] = []
    docker_group: str = ""
    """The group that the service's user was added to."""
    has_cni: bool = False
    advertised: list[str] = []
    """The interfaces whose `accept_ra` was raised."""
    restart_is_due: bool = False
    """The daemon has not been started since its settings or its groups were changed."""

    @classmethod
    def read(cls) -> Record:
        try:
            return msgspec.json.decode(RECORD.read_bytes(), type=cls)
        except FileNotFoundError:
            return cls()
        except (OSError, msgspec.DecodeError) as error:
            raise RequestError(f"cannot read {RECORD}: {error}") from None

    def making(self, thing: Thing, text: str, make: Callable[[], object]) -> Step:
        """Return a step that is recorded before it is done, so that an interrupted setup can be undone."""

        def run() -> None:
            self.made = [*dict.fromkeys([*self.made, thing])]
            self.save()
            make()

        return Step(text, run)

    def write(self, path: Path, content: bytes, mode: int = 0o644) -> None:
        """Record a file and the directories that it needs, and make them."""
        missing = [parent for parent in reversed(path.parents) if not parent.exists()]
        self.files[str(path)] = digest(content)
        self.directories = [*dict.fromkeys([*self.directories, *map(str, missing)])]
        self.save()
        for directory in missing:
            _make_directory(directory)
        replace_file(path, content, mode)

    def save(self) -> None:
        if not DIRECTORY.exists():
            self.made.append("directory")
            _make_directory(DIRECTORY)
        replace_file(RECORD, msgspec.json.encode(self) + b"\n", 0o644)


def _make_directory(path: Path) -> None:
    path.mkdir()
    path.chmod(0o755)  # whatever the umask is


def has_left(stored: Stored) -> bool:
    """Whether this is the data of a host that has left its ring, and so has no leases."""
    me = stored.members.get(stored.meta.get(keys.PEER.name, ""))
    return me is not None and me.standing is Standing.LEFT and not stored.leases


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def carry_out(step: Step) -> None:
    """Raises RingIpamError."""
    with reporting(f"cannot {step.text}"):
        step.run()


@contextmanager
def alone_as_root(command: str) -> Iterator[None]:
    """Keep other runs of `setup` and `uninstall` out. Raises RequestError."""
    if os.geteuid() != 0:
        raise RequestError(f"only root can do this: run `sudo ringipam {command}`")
    with socket.socket(socket.AF_UNIX) as lock:
        try:
            lock.bind("\0ringipam-setup")  # unlike a lock file, it leaves nothing behind
        except OSError:
            raise RequestError("another `ringipam setup` or `uninstall` is running on this host") from None
        with reporting(f"{command} failed"):
            yield
