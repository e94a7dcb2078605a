"""The kernel's routes tell which prefixes a host reaches without ringipam."""

from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest
from daemons import until
from lab import Lab, run

from ringipam.host.paths import OtherPaths
from ringipam.kernel.addresses import AddressTable
from ringipam.kernel.links import links, set_down
from ringipam.kernel.namespaces import inside
from ringipam.kernel.netlink import INTERFACES, Changes, Netlink
from ringipam.kernel.prefixes import read_paths

pytestmark = pytest.mark.root

COMMANDS = """
link add card up type veth peer name switch
link set switch up
address add 10.32.10.1/24 dev card
route add fd00:10::/32 dev card
route add 10.64.0.0/16 via 10.32.10.254
route add 10.65.0.0/16 via 10.32.10.254 table 52
route add default via 10.32.10.254
route add 0.0.0.0/1 via 10.32.10.254
route add 10.32.7.7/32 dev card
route add unreachable 10.66.0.0/16
route add 10.96.1.0/24 via 10.32.10.2 proto 201 metric 6783
route add 10.96.1.0/24 via 10.32.10.2 proto bird metric 32
"""


@pytest.fixture(scope="module")
def paths(tmp_path_factory: pytest.TempPathFactory) -> dict[str, tuple[str, str]]:
    """Prefix → its reason and its device."""
    with Lab(tmp_path_factory.mktemp("paths"), 1) as lab:
        (host,) = lab.hosts
        run(*host.inside, "ip", "-batch", "-", input_text=COMMANDS)
        with inside(host.namespace, Netlink) as netlink:
            return {str(path.prefix): (path.reason, path.device) for path in read_paths(netlink)}


def test_the_networks_of_a_card_are_paths_in_both_families(paths: dict) -> None:
    assert paths["10.32.10.0/24"] == paths["fd00:10::/32"] == ("card", "card")


def test_a_route_through_a_router_is_a_path_in_any_table(paths: dict) -> None:
    assert paths["10.64.0.0/16"] == paths["10.65.0.0/16"] == ("router", "card")


def test_a_bridge_of_veths_leads_to_no_other_machine(paths: dict) -> None:
    assert paths["192.168.77.0/24"] == ("bridge", "br0")


@pytest.mark.parametrize("prefix", ["0.0.0.0/0", "0.0.0.0/1", "10.32.7.7/32", "10.66.0.0/16", "fe80::/64"])
def test_a_route_that_names_no_network_of_devices_is_no_path(paths: dict, prefix: str) -> None:
    assert prefix not in paths


def test_a_route_of_ours_that_a_routing_daemon_brings_back_is_no_path(paths: dict) -> None:
    assert "10.96.1.0/24" not in paths


def test_a_path_ends_when_its_link_goes_down(tmp_path: Path) -> None:
    """The kernel gives no notice of the routes that it deletes then."""
    with Lab(tmp_path, 1) as lab:
        (host,) = lab.hosts
        run(*host.inside, "ip", "-batch", "-", input_text=COMMANDS)
        with (
            inside(host.namespace, Netlink) as netlink,
            inside(host.namespace, partial(Changes, INTERFACES)) as changes,
        ):
            until("the card runs", lambda: any(link.name == "card" and link.is_running for link in links(netlink)))
            followed = OtherPaths(AddressTable(netlink, changes), Mock())
            assert {path.device for path in followed.read(links(netlink))} == {"br0", "card"}

            set_down(netlink, "card")

            assert {path.device for path in followed.read(links(netlink))} == {"br0"}
