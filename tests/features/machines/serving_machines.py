"""Real hosts that serve machines by DHCP."""

from collections.abc import Sequence

import warm
from daemons import until
from lab import RINGIPAM, Host, Lab, run

POOL = "192.168.77.128/25"
PLAN = f"""
[pool.metal]
cidr = "{POOL}"
announce = ["dhcp"]
gateway = "192.168.77.129"
dns = ["192.168.77.1"]
"""


def machine(host: Host, action: str, *arguments: str) -> str:
    return run(*RINGIPAM, "machine", action, "--socket", str(host.socket), *arguments).strip()


def refusal(host: Host, *arguments: str) -> str:
    command = *RINGIPAM, *arguments, "--socket", str(host.socket)
    done = warm.run(command)
    assert done.returncode == 1, done
    assert done.stderr.count("\n") == 1, done.stderr
    return done.stderr


def serve(lab: Lab, servers: Sequence[Host], *options: str) -> None:
    """Launch all hosts, some of them with a DHCP server, and wait until these serve the pool."""
    for host in lab.hosts:
        host.launch(*(("--dhcp", "own") if host in servers else ()), *options, *lab.peers_of(host), wait=False)
    for host in lab.hosts:
        until(f"{host.name} answers: {host.log}", host.answers, 60)
    lab.hosts[0].cli("prime")
    plan = lab.hosts[0].directory / "plan"
    plan.write_text(PLAN)
    lab.hosts[0].cli("apply", str(plan), "--yes")
    for host in servers:
        until(f"{host.name} serves {POOL}", lambda host=host: POOL in serving(host), 60)  # type: ignore[misc]


def serving(host: Host) -> list[str]:
    found: list[str] = host.view("machines")["servers"].get(host.name, [])
    return found


def address_of(host: Host, name: str, *options: str) -> str:
    return machine(host, "address", name, "--pool", "metal", *options).partition("/")[0]


def warns_of(host: Host, *addresses: str) -> bool:
    warnings = host.view("status")["warnings"]
    return any(all(address in warning for address in addresses) for warning in warnings)
