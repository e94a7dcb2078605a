"""host-local, one of the CNI plugins. It starts a process per request, and has a file for each address in use."""

import ipaddress
import os
from pathlib import Path

DIRECTORIES = os.environ.get("CNI_PATH", "/usr/lib/cni:/opt/cni/bin")
"""The directories that are searched for the plugin. CNI runtimes use the same variable."""


def program() -> Path | None:
    """Return the path of the installed plugin, or None."""
    found = (Path(directory) / "host-local" for directory in DIRECTORIES.split(":"))
    return next((path for path in found if path.exists()), None)


def missing() -> str:
    """Return why host-local cannot be measured; "" if it can."""
    return "" if program() else f"no host-local in {DIRECTORIES} (apt-get install containernetworking-plugins)"


def ipam(directory: Path, network: str, subnet: str, leases: int) -> dict[str, object]:
    """Return a configuration with this number of addresses in use, with the same files that host-local creates."""
    held = directory / network
    held.mkdir(parents=True)
    first = ipaddress.ip_network(subnet)[2]
    for number in range(leases):
        (held / str(first + number)).write_text(f"filled-{number}\r\neth0")
    (held / "last_reserved_ip.0").write_text(str(first + max(leases - 1, 0)))
    return {"type": "host-local", "ranges": [[{"subnet": subnet}]], "dataDir": str(directory)}
