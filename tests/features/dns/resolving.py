"""Asks DNS with `dig`, and runs an upstream server for the hosts of a test."""

import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from daemons import until
from lab import entering

from ringipam.kernel.addresses import add_address
from ringipam.kernel.namespaces import inside
from ringipam.kernel.netlink import Netlink

SERVER = "169.254.53.53"
OUTSIDE, OUTSIDE_ADDRESS = "www.example.org", "203.0.113.80"


def dig(run: Callable[..., str], *question: str) -> str:
    return run("dig", f"@{SERVER}", "+tries=1", "+time=5", *question)


def short(run: Callable[..., str], *question: str) -> list[str]:
    return sorted(dig(run, "+short", *question).split())


@contextmanager
def upstream(switch: str, address: str, log: Path, found: str = OUTSIDE_ADDRESS) -> Iterator[None]:
    """A dnsmasq on the switch knows one name, and logs every question."""
    with inside(switch, Netlink) as netlink:
        add_address(netlink, "br0", f"{address}/24")
    options = "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--log-queries", "--address=/#/"
    command = *entering(switch), "dnsmasq", *options, f"--host-record={OUTSIDE},{found}"
    command += f"--listen-address={address}", "--except-interface=lo", "--bind-interfaces"
    with log.open("w") as out, subprocess.Popen(command, stdout=out, stderr=out) as server:
        try:
            until("the upstream server runs", lambda: "started" in log.read_text())
            yield
        finally:
            server.kill()
