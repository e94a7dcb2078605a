"""The command `routes --check`, which tests the way to each other host without a container, as `setup` does.

A container cannot always be used: a new cluster has none, and a daemon's pod in Kubernetes may not enter other pods.
"""

from argparse import Namespace
from collections.abc import Iterator
from contextlib import contextmanager

from ringipam import Client
from ringipam.errors import RequestError
from ringipam.model.lease import SETUP, with_helpers
from ringipam.model.names import names_text
from ringipam.model.paths import NO_PART
from ringipam.terminal.apart import kept_apart
from ringipam.terminal.arguments import client
from ringipam.terminal.output import print_json, print_rows
from ringipam.terminal.paths import Path, check_handshakes, check_paths, other_hosts

SILENT = "its daemon does not answer: see `ringipam peers`"


def check(options: Namespace) -> None:
    """Print the results. Raises RequestError unless the way to every host is open."""
    if str(options.socket).startswith(("http://", "https://")):
        raise RequestError("--check sends packets from the daemon's host: run it there, with the daemon's unix socket")
    daemon = client(options)
    if daemon.status()["cluster"] is None:
        raise RequestError("this host has no ring yet, so it knows no other host: see `ringipam status`")
    in_tunnels = daemon.tunnels()["state"] == "on"
    paths = _test(daemon, in_tunnels=in_tunnels)
    if options.json:
        print_json({"tunnels": in_tunnels, "paths": [path._asdict() for path in paths]})
    else:
        passing = "an encrypted tunnel leads there" if in_tunnels else "packets with addresses of the cluster pass"
        rows = [(path.host, f"{path.result}: {path.detail or passing}") for path in paths]
        print_rows(("HOST", "THE WAY FOR CONTAINERS"), rows, "there is no other host")
        for text in kept_apart(daemon):
            print(f"note: {text}")
    if doubtful := [path.host for path in paths if path.result != "ok" and path.detail != NO_PART]:
        raise RequestError(f"containers of this host may not reach those of {names_text(doubtful)}")


def _test(daemon: Client, *, in_tunnels: bool) -> list[Path]:
    """Return a result for each other member, also for those that cannot be reached."""
    if in_tunnels:
        paths = check_handshakes(daemon)
    else:
        with _leased_address(daemon) as source:
            paths = check_paths(daemon, source)
    members = other_hosts(daemon, daemon.tunnels()["hosts"] if in_tunnels else daemon.routes()["routes"])
    silent = members.keys() - {path.host for path in paths}
    return sorted([*paths, *(Path(host, "not tested", SILENT) for host in silent)])


@contextmanager
def _leased_address(daemon: Client) -> Iterator[int]:
    """Yield the address that `setup` has leased, or lease an address for the time of the block."""
    if held := daemon.lookup(SETUP):
        yield with_helpers(held)[0].at
        return
    lease = daemon.allocate(SETUP)
    try:
        yield with_helpers([lease])[0].at
    finally:
        daemon.release(lease)
