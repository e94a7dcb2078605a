"""The kernel tells which addresses a container on several bridges has, before its engine does."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from daemons import until
from lab import Host, Lab, run

from ringipam.kernel.addresses import AddressTable
from ringipam.kernel.bridge_ports import BridgePorts
from ringipam.kernel.links import index_of
from ringipam.kernel.namespaces import inside
from ringipam.kernel.netlink import INTERFACES, Changes, Netlink
from ringipam.model.address import parse_address

pytestmark = pytest.mark.root

BRIDGES = {"back": "10.32.1", "front": "10.32.2", "other": "10.32.3"}
IN_BACK, IN_FRONT = parse_address("10.32.1.2"), parse_address("10.32.2.2")


class Site:
    """A host with three bridges. A second namespace is its container."""

    def __init__(self, host: Host, container: Host, ports: BridgePorts) -> None:
        self.host = host
        self.container = container
        self.ports = ports

    def connect(self, bridge: str) -> None:
        """In the order of Docker: both ends begin on the host."""
        commands = f"""
            link add to-{bridge} up master {bridge} type veth peer name in-{bridge}
            link set in-{bridge} netns {self.container.namespace}
        """
        run(*self.host.inside, "ip", "-batch", "-", input_text=commands)
        run(*self.container.inside, "ip", "address", "add", f"{BRIDGES[bridge]}.2/24", "dev", f"in-{bridge}")
        run(*self.container.inside, "ip", "link", "set", f"in-{bridge}", "up")

    def together(self) -> set[int]:
        self.ports.follow()
        return set(self.ports.together_with(IN_BACK, [index_of(self.ports, "back")]))


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with Lab(tmp_path, 2) as lab:
        host, container = lab.hosts
        for bridge, subnet in BRIDGES.items():
            run(*host.inside, "ip", "link", "add", bridge, "up", "type", "bridge")
            run(*host.inside, "ip", "address", "add", f"{subnet}.1/24", "dev", bridge)
        with (
            inside(host.namespace, Netlink) as netlink,
            inside(host.namespace, lambda: Changes(INTERFACES)) as changes,
            inside(host.namespace, lambda: BridgePorts(AddressTable(netlink, changes))) as ports,
        ):
            yield Site(host, container, ports)


def test_a_network_counts_from_its_connection_to_its_end(site: Site) -> None:
    site.connect("back")
    assert site.together() == set()

    site.connect("front")
    until("both networks are known", lambda: site.together() == {IN_BACK, IN_FRONT})

    run(*site.host.inside, "ip", "link", "delete", "to-front")
    assert site.together() == set()


def test_an_address_of_a_bridge_without_the_container_does_not_count(site: Site) -> None:
    site.connect("back")
    site.connect("front")
    run(*site.container.inside, "ip", "address", "add", "10.32.3.2/24", "dev", "in-back")

    assert site.together() == {IN_BACK, IN_FRONT}
