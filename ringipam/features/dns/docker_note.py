"""What `connect-docker` tells the daemon, which may not be allowed to read Docker's own file."""

import os
from contextlib import suppress
from pathlib import Path

import msgspec

from ringipam.errors import RequestError
from ringipam.features.dns.dockerd import CONFIG, copy_of, read_settings

NOTE = CONFIG.with_name("ringipam-dns.json")


class Note(msgspec.Struct):
    file: str = str(CONFIG)
    former: list[str] = []
    """The name servers that Docker had before."""
    copied: list[str] = []
    """The name servers and search domains that were taken from this host."""
    networks: list[str] = []
    """The networks that cannot reach our server, and of which the operator was told."""
    wants_second: bool | None = None
    """False after `--no-second-server`."""


def read_note(file: Path | None = None) -> Note | None:
    """Return None unless Docker is connected. Release 0.4 writes no note, and removes none."""
    note = None
    with suppress(OSError, msgspec.DecodeError):
        note = msgspec.json.decode(NOTE.read_bytes(), type=Note)
    file = file or (Path(note.file) if note else CONFIG)
    if not os.path.exists(copy_of(file)):
        return None
    with suppress(RequestError):
        return note or Note(str(file), read_settings(copy_of(file)).get("dns") or [])
    return Note(str(file))
