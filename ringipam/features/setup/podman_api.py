"""Lets the service read Podman's API, for the names of its containers.

Only root may enter the directory of Podman's own socket. So the service gets a second socket, at which systemd starts
Podman on demand. Podman's own units stay as they are.
"""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

from ringipam.features.setup import service
from ringipam.features.setup.files import Record, Step

SOCKET = Path("/run/ringipam-podman.sock")
SOCKET_UNIT, SERVICE_UNIT = (service.UNIT.with_name(f"ringipam-podman.{kind}") for kind in ("socket", "service"))
DROP_IN = service.DROP_IN.with_name("podman.conf")
HEADER = "# Written by `ringipam setup`, and removed by `uninstall`.\n"


def granting(record: Record, podman: str) -> Step:
    files = {
        SOCKET_UNIT: "[Unit]\nDescription=Podman's API for ringipam\n\n"
        f"[Socket]\nListenStream={SOCKET}\nSocketMode=0660\nSocketGroup={service.USER}\nRemoveOnStop=yes\n",
        SERVICE_UNIT: f"[Unit]\nDescription=Podman's API for ringipam\nRequires={SOCKET_UNIT.name}\n"
        f"After={SOCKET_UNIT.name}\nStartLimitIntervalSec=0\n\n"
        f"[Service]\nType=exec\nDelegate=yes\nKillMode=process\nExecStart={podman} system service\n",
        DROP_IN: f"[Unit]\nWants={SOCKET_UNIT.name}\nAfter={SOCKET_UNIT.name}\n",
    }

    def write() -> None:
        for path, text in files.items():
            record.write(path, (HEADER + text).encode())

    return Step(f"open Podman's API to the daemon, which equals root on this host: write {SOCKET_UNIT}", write)


def closing(record: Record) -> Iterator[Step]:
    """The record names the files, which are removed after this."""
    if str(SOCKET_UNIT) in record.files and SERVICE_UNIT.exists() and service.has_systemd():
        stop = partial(service.run, "systemctl", "stop", SOCKET_UNIT.name, SERVICE_UNIT.name)
        yield Step(f"close Podman's API at {SOCKET}", stop)
