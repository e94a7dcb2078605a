"""The files of a host, and the record of what `setup` has made, which is all that `uninstall` removes."""

from __future__ import annotations

import hashlib
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

from ringipam.errors import RequestError
from ringipam.node.store.files import replace_file, reporting

DIRECTORY = Path("/etc/ringipam")
CONFIG = DIRECTORY / "ringipam.toml"
PASSWORD = DIRECTORY / "password"
RECORD = DIRECTORY / "made-by-setup.json"
HOLDER = "setup"
"""The id that gets the first address."""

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
            if not DIRECTORY.exists():
                self.made.append("directory")
                DIRECTORY.mkdir()
                DIRECTORY.chmod(0o755)
            self.made = [*dict.fromkeys([*self.made, thing])]
            replace_file(RECORD, msgspec.json.encode(self) + b"\n", 0o644)
            make()

        return Step(text, run)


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
