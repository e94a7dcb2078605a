"""The configuration of Docker's daemon: its file `daemon.json`, and its flags."""

import json
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Any

from ringipam.errors import RequestError
from ringipam.kernel.shortage import process_directories
from ringipam.model.address import Cidr, enclosing, parse_interface
from ringipam.model.text import read_text

CONFIG = Path("/etc/docker/daemon.json")
OPTION_FILES = Path("/etc/default/docker"), Path("/etc/sysconfig/docker")
"""The services of Debian and Fedora read flags from these."""
UNITS = Path("/etc/systemd/system"), Path("/run/systemd/system"), Path("/usr/lib/systemd/system")
FLAG = re.compile(r"""(?<![^\s="'])(--[a-z0-9-]+|-b)(?:[= ]["']?([^\s"'-][^\s"']*))?""")
NO_API = (
    "Docker's containers have no names in DNS, as the daemon may not read Docker's API: run `ringipam setup"
    " --read-docker-api`, or start the daemon with --docker-api"
)

Settings = dict[str, Any]


def read_settings(path: Path) -> Settings:
    """Raises RequestError. A file that is missing or empty has no settings."""
    try:
        settings = json.loads((read_text(path) if os.path.exists(path) else "").strip() or "{}")
    except (ValueError, RecursionError) as error:
        raise RequestError(f"{path} is not JSON: {error}") from None
    if not isinstance(settings, dict):
        raise RequestError(f"{path} is not a JSON object")
    for key in "dns", "dns-search":
        values = settings.get(key) or []
        if not (isinstance(values, list) and all(isinstance(value, str) for value in values)):
            raise RequestError(f"{path}: {key} is not a list of strings")
    return settings


def copy_of(path: Path) -> Path:
    """Return the file with the former settings. It exists while the default bridge is connected."""
    return Path(f"{path}.before-ringipam")


def bridge_of(settings: Settings) -> Cidr | None:
    with suppress(RequestError):
        return enclosing(*parse_interface(str(settings.get("bip"))))
    return None


def running() -> list[str]:
    """Return the command lines of Docker's daemons in this network. One in a container has a bridge of its own."""
    found = []
    for process in process_directories():
        with suppress(OSError):  # it has ended
            words = (process / "cmdline").read_text(errors="replace").split("\0")
            if Path(words[0]).name == "dockerd" and (process / "ns/net").samefile("/proc/self/ns/net"):
                found.append(" ".join(words))
    return found


def flags() -> dict[str, tuple[str, str]]:
    """Return each flag with which Docker runs or will be started, with its value and where it is set."""
    texts = [("the command line of dockerd", line) for line in running()]
    units = [directory / "docker.service" for directory in UNITS]
    drop_ins = [path for unit in units for path in Path(f"{unit}.d").glob("*.conf")]
    for path in (*OPTION_FILES, *units, *drop_ins):
        with suppress(OSError):
            lines = path.read_text(errors="replace").splitlines()
            texts += [(str(path), line) for line in lines if not line.lstrip().startswith(("#", ";"))]
    return {flag: (value, where) for where, text in texts for flag, value in FLAG.findall(text)}
