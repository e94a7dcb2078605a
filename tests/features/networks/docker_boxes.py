"""Hosts with a real Docker that has its usual firewall rules, and their containers as boxes."""

import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from boxes import WAIT_S, Box

sys.path.insert(0, str(Path(__file__).parents[2] / "docker"))

from daemons import answer, until
from dockerlab import IMAGE, CommandError, DockerLab, Host, missing, run, speak
from lab import RINGIPAM

__all__ = ["IMAGE", "CommandError", "DockerLab", "Host", "run", "speak"]

LACKING = missing() or ", ".join(name for name in ("dig", "iptables", "nft", "ping") if not shutil.which(name))
MARKS = [pytest.mark.feature("routes", "dns"), pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}")]
Pair = tuple[Host, Host]


@contextmanager
def docker_hosts(second: Path | None = None) -> Iterator[Pair]:
    """Two hosts with DNS. `second` is the source of another release for h2."""
    with DockerLab(2, "10.32.0.0/16") as lab:
        h1, h2 = lab.hosts
        if second is not None:
            h2.program = "env", f"PYTHONPATH={second}", *RINGIPAM
        (lab.directory / "resolv.conf").touch()
        for host in lab.hosts:
            host.enter("mount", "--bind", str(lab.directory / "resolv.conf"), "/etc/resolv.conf")
            host.options = "--dns", "--watch", "none", "--init", "seed=h1,h2"
            host.start_ringipam(wait=False)
        for host in lab.hosts:
            host.start_docker(is_plain=True)
            host.import_image()
        for host in lab.hosts:
            until(f"{host.name} answers", host.answers, 60)
        answer(h1, "POST", "/v1/prime", "{}")
        for host in lab.hosts:
            until(f"{host.name} has met the other", lambda one=host: view(one, "status")["peers"]["alive"], 60)
        until("both know the whole ring", lambda: view(h1, "ring") == view(h2, "ring"), 60)
        yield h1, h2


def view(host: Host, name: str):
    return speak(str(host.socket), "GET", f"/v1/{name}")[1]


def ringipam(host: Host, *arguments: str) -> str:
    """Run a command of the host's release."""
    return run(*host.inside(*host.program, *arguments, "--socket", str(host.socket)))


def await_network(host: Host, name: str) -> None:
    until(f"{host.name} knows {name}", lambda: name in view(host, "plan")["plan"].get("pool", {}), WAIT_S)


def start(host: Host, name: str, *networks: str, options: tuple[str, ...] = ()) -> Box:
    first, *further = networks
    host.docker("create", "--name", name, "--stop-signal", "KILL", "--network", first, *options, IMAGE, "sleep", "3600")
    for network in further:
        host.docker("network", "connect", network, name)
    host.docker("start", name)
    pid = host.docker("inspect", "-f", "{{.State.Pid}}", name)
    return Box(name, host.inside("nsenter", "-t", pid, "-n"), [host.address(name, network) for network in networks])


def box_of(host: Host) -> Box:
    return Box(host.name, host.inside(), [f"192.168.78.{host.number}"])
