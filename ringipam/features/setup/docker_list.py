"""Lets the service read Docker's list of networks, without Docker's API. The package brings these units itself."""

import shlex
import sys
from collections.abc import Iterator
from pathlib import Path

from ringipam.features.setup import service
from ringipam.features.setup.files import Record, Step
from ringipam.features.setup.podman_api import HEADER
from ringipam.terminal.unit import TEMPLATE

SOCKET_UNIT, SERVICE_UNIT = "ringipam-docker.socket", "ringipam-docker@.service"
DROP_IN = service.DROP_IN.with_name("docker.conf")
PACKAGED_PYTHON = "/usr/lib/ringipam/bin/python"
"""The path of Python in the template."""


def providing(record: Record) -> Iterator[Step]:
    """Yield a step if a file is missing. The socket starts with the daemon."""
    if not service.has_systemd():
        return
    files = {
        service.UNIT.with_name(name): HEADER + _unit_text(name)
        for name in (SOCKET_UNIT, SERVICE_UNIT)
        if _installed(name) is None
    }
    main = _installed(service.NAME)
    if main is not None and SOCKET_UNIT not in main.read_text() and not DROP_IN.exists():  # an earlier release's unit
        files[DROP_IN] = f"{HEADER}[Unit]\nWants={SOCKET_UNIT}\n"

    def write() -> None:
        record.restart_is_due = True
        for path, text in files.items():
            record.write(path, text.encode())

    if files:
        yield Step(f"pass Docker's list of networks on to the daemon: write {', '.join(map(str, files))}", write)


def _installed(name: str) -> Path | None:
    places = (unit.with_name(name) for unit in (service.UNIT, *service.PACKAGED))
    return next((path for path in places if path.is_file()), None)


def _unit_text(name: str) -> str:
    return TEMPLATE.with_name(name).read_text().replace(PACKAGED_PYTHON, shlex.quote(sys.executable))
