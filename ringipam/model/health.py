"""The health check and the hooks of a group of addresses, as its document contains them.

All hosts share the document, so it only commands. What a name runs is in each host's own configuration:
otherwise every member could run programs on all others.
"""

from typing import Annotated, Literal
from urllib.parse import urlsplit

from msgspec import Meta, Struct

from ringipam.errors import RequestError
from ringipam.model.names import check_name

Seconds = Annotated[float, Meta(ge=0.1, le=3600)]
Times = Annotated[int, Meta(ge=1, le=100)]
Event = Literal["going_up", "up", "going_down", "down"]
"""A field of `Hooks`."""


class Check(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Decides whether a host may have the addresses. Has either `command` or `http`."""

    command: str = ""
    """A name in `[commands]` of each host's configuration. A healthy host's command exits with status 0."""
    http: str = ""
    """An http:// or https:// address that answers with a status from 200 to 299. Any certificate will do."""
    interval_s: Seconds = 1.0
    timeout_s: Seconds = 2.0
    rise: Times = 2
    """A host is healthy after so many successes in a row."""
    fall: Times = 3
    """It is no longer healthy after so many failures in a row."""

    def __post_init__(self) -> None:
        if bool(self.command) == bool(self.http):
            raise ValueError("a check has either command or http")
        if self.command:
            _check_command(self.command)
        elif not _is_http(self.http):
            raise ValueError(f"not an address of the form http://HOST:PORT/PATH: {self.http[:80]!r}")


class Hooks(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Commands that run when a group moves, as names in `[commands]` of each host's configuration."""

    going_up: str = ""
    """The host is about to add the addresses. It does not wait for the command."""
    up: str = ""
    """The addresses are up."""
    going_down: str = ""
    down: str = ""

    def __post_init__(self) -> None:
        for name in (self.going_up, self.up, self.going_down, self.down):
            if name:
                _check_command(name)


def _check_command(name: str) -> None:
    try:
        check_name("the name of a command", name)
    except RequestError as error:
        raise ValueError(f"{error}. Its command line belongs in [commands] of each host's configuration") from None


def _is_http(text: str) -> bool:
    try:
        parts = urlsplit(text)
        has_scheme_and_port = parts.scheme in ("http", "https") and parts.port != 0
        (parts.hostname or "").encode("idna")
    except ValueError:  # not a port, or not the name of a host
        return False
    is_clean = text.isascii() and text.isprintable() and " " not in text
    return has_scheme_and_port and is_clean and bool(parts.hostname) and "@" not in parts.netloc
