"""Beside a real Docker, whose policy drops forwarded packets, a container on a veth of its own gets out."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pytest
from daemons import until
from dockerlab import CommandError, DockerLab, Host, missing, run

from ringipam.kernel.namespaces import add_namespace, remove_namespace

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.skipif(bool(missing()), reason=f"needs {missing()}")]

OUTSIDE = "198.51.100.2"


@contextmanager
def behind(host: Host, device: str, net: str) -> Iterator[str]:
    """A namespace with the address `net`.2, which the host reaches by `device`."""
    name = f"{host.namespace}-{device}"
    script = f"""
        ip -n {host.namespace} link add {device} up type veth peer eth0 netns {name}
        ip -n {host.namespace} address add {net}.1/24 dev {device}; ip -n {name} address add {net}.2/24 dev eth0
        ip -n {name} link set eth0 up; ip -n {name} route add default via {net}.1"""
    add_namespace(name)
    try:
        run("sh", "-ec", script)
        yield name
    finally:
        remove_namespace(name)


def pings(namespace: str, address: str) -> bool:
    with suppress(CommandError):
        run("ip", "netns", "exec", namespace, "ping", "-c1", "-W1", address)
        return True
    return False


def test_a_cni_container_gets_out_but_not_to_containers_of_docker_or_past_docker_user() -> None:
    with DockerLab(1) as lab:
        (host,) = lab.start("--iptables=true", "--ip-forward=true", "--ip-masq=true")
        host.docker("network", "create", "own")
        neighbour = host.container("neighbour", "own")
        with behind(host, "veth0", "10.32.9") as pod, behind(host, "wan0", "198.51.100") as outside:
            host.enter("iptables", "-w", "-P", "FORWARD", "ACCEPT")
            until("all are connected", lambda: pings(pod, OUTSIDE) and pings(pod, neighbour), 60)

            host.enter("iptables", "-w", "-P", "FORWARD", "DROP")  # as Docker does, unless the host forwarded before

            until("the container gets only out", lambda: pings(pod, OUTSIDE) and not pings(pod, neighbour), 60)
            assert pings(pod, OUTSIDE)
            assert not pings(outside, "10.32.9.2")
            host.enter("iptables", "-w", "-I", "DOCKER-USER", "-d", OUTSIDE, "-j", "DROP")
            assert not pings(pod, OUTSIDE)
