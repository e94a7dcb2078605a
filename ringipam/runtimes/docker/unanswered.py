"""Remembers which lease a release of Docker has ended, until Docker has the answer (safety.md S22).

A release names only an address. If the daemon ends before it answers, Docker repeats the release, and by then the next
container can have the address. So each release has an empty file beside the plugin's socket while it is carried out.
The next process reads from the file's name which lease the repetition means.

The files are not synced: a machine that crashes takes Docker with it. They do not expire, as a daemon that is paused
reads a repetition late. If none comes, the next lease of the address stays, like one that Docker has forgotten.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import trio

from ringipam.errors import RequestError
from ringipam.log import get_logger
from ringipam.model.address import address_text, parse_address

_log = get_logger(__name__)


class UnansweredReleases:
    def __init__(self, socket: Path | None) -> None:
        """Without a socket, nothing is remembered."""
        self._directory = socket.parent if socket is not None else None
        self._prefix = f"{socket.name}.releasing." if socket is not None else ""

    def read(self) -> dict[int, str]:
        """Return the releases that earlier processes have not answered: address → the number of the lease."""
        if self._directory is None:
            return {}
        found: dict[int, str] = {}
        for file in self._directory.glob("*@*"):
            if file.name.startswith(self._prefix):
                address, _, number = file.name.removeprefix(self._prefix).partition("@")
                with suppress(RequestError):
                    found[parse_address(address)] = number
        return found

    @contextmanager
    def noted(self, address: int, number: str) -> Iterator[None]:
        """Note a release of this lease, if there is one. Nothing may be awaited between the block and the answer."""
        if self._directory is None or not number:
            yield
            return
        file = self._directory / f"{self._prefix}{address_text(address)}@{number}"
        try:
            file.touch(0o600)
        except OSError as error:  # Docker would not repeat a release that is refused
            _log.info("the release of %s is not noted in %s: %s", address_text(address), file.parent, error.strerror)
        try:
            yield
        except Exception:  # Docker is told the error, unlike a cancellation
            _remove_after_answer(file)
            raise
        _remove_after_answer(file)


def _remove_after_answer(file: Path) -> None:
    """The current task sends the answer before any other one runs."""

    def remove() -> None:
        with suppress(OSError):
            file.unlink()

    trio.lowlevel.current_trio_token().run_sync_soon(remove)
