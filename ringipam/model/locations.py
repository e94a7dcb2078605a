"""Where a daemon has its socket and its data, unless an option says otherwise."""

import os
from pathlib import Path

from ringipam.errors import RequestError

SOCKET_VARIABLE = "RINGIPAM_SOCKET"
SYSTEM_SOCKET = Path("/run/ringipam/ringipam.sock")
SYSTEM_DATA = Path("/var/lib/ringipam")
DATABASE = "ringipam.db"
"""File name in the data directory."""
DHCP_NOTE = "dhcp-hostsdir"
"""This file of the data directory names the directory in which the daemon has last written entries for dnsmasq."""


def default_data_dir() -> Path:
    if os.geteuid() == 0:
        return SYSTEM_DATA
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state") / "ringipam"


def socket_path(text: str) -> Path:
    """Return the path in `PATH` or `unix://PATH`, or raise RequestError. As in docker-py, the latter is absolute."""
    if not text.startswith("unix://"):
        return Path(text)
    if not (path := text.removeprefix("unix://").lstrip("/")):
        raise RequestError(f"{text} names no socket: write it like unix://{SYSTEM_SOCKET}")
    return Path("/", path)


def default_socket() -> Path:
    """Return the default of --socket."""
    if chosen := os.environ.get(SOCKET_VARIABLE):
        return socket_path(chosen)
    if os.geteuid() == 0:
        return SYSTEM_SOCKET
    return Path(os.environ.get("XDG_RUNTIME_DIR") or f"/tmp/ringipam-{os.geteuid()}") / "ringipam/ringipam.sock"
