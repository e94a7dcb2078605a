"""What `import` decides from the answers of a daemon, before it changes anything."""

import json
from datetime import UTC, datetime
from ipaddress import ip_address, ip_network
from pathlib import Path
from unittest.mock import MagicMock

import pytest

from ringipam import Lease
from ringipam.api.leases import Copied, LeaseList
from ringipam.features.importing.changes import Changes, decide
from ringipam.features.importing.formats import read
from ringipam.features.importing.found import Choices
from ringipam.features.importing.transfer import look_at


def test_a_lease_that_was_restored_here_cannot_have_been_released_elsewhere() -> None:
    """Its address belongs to the former peer, which is silent like h2."""
    address, subnet = ip_address("10.32.0.1"), ip_network("10.32.0.0/12")
    lease = Lease("1", "ours", address, 12, subnet, "container", "h1", datetime.now(UTC))
    daemon = MagicMock(name="the daemon of h1")
    daemon.status.return_value = {"peer": {"name": "h1"}, "peers": {"alive": 1, "dead": 2}, "ranges": [], "subnet": ""}
    daemon.perform.return_value = LeaseList((lease,), ("h2",), (Copied("h1", 9),))
    daemon.ring.return_value = {"tokens": [{"first": "10.32.0.0", "owner": "h1.0a1b2c3d4e5f"}]}
    daemon.leases.return_value = [lease]

    assert look_at(daemon, []).doubts == {}


def decided(file: Path, text: str, *leases: Lease, **pools: dict) -> Changes:
    """What an import on h1 would do in a cluster with these leases."""
    file.write_text(text)
    daemon, choices, ranges = MagicMock(name="the daemon of h1"), Choices(MagicMock()), [{"range": "10.32.0.0/12"}]
    daemon.status.return_value = {"peer": {"name": "h1"}, "peers": {"alive": 0}, "ranges": ranges, "subnet": ""}
    daemon.plan.return_value = {"plan": {"pool": pools}, "version": ""}
    daemon.perform.return_value = LeaseList(leases)
    return decide(read(str(file), None, choices), look_at(daemon, []), choices)


def test_a_machine_is_not_there_already_if_other_hardware_has_its_lease(tmp_path: Path) -> None:
    address, subnet, labels = ip_address("10.32.0.1"), ip_network("10.32.0.0/12"), {"mac": "02:00:5e:10:00:01"}
    lease = Lease("1", "machine:m1", address, 12, subnet, "machine", "h1", datetime.now(UTC), labels)

    changes = decided(tmp_path / "file", "name,address,mac\nm1,10.32.0.1/12,02:00:5e:10:00:02", lease)

    assert "is in use by 02:00:5e:10:00:01" in changes.problems[0].text


@pytest.mark.parametrize(
    ("more", "gateway"),
    [
        ({}, "10.35.0.1"),
        ({"IPRange": "10.35.0.69/26"}, "10.35.0.64"),
        ({"AuxiliaryAddresses": {"r": "10.35.0.1"}}, None),
    ],
)
def test_a_gateway_that_docker_does_not_show_is_kept(tmp_path: Path, more: dict, gateway: str | None) -> None:
    network = {"Name": "shop", "IPAM": {"Driver": "default", "Config": [{"Subnet": "10.35.0.0/24", **more}]}}

    [pool] = decided(tmp_path / "file", json.dumps([network])).pools.values()

    assert pool.get("gateway") == gateway


def test_the_silent_owner_of_an_ipv6_address_is_found() -> None:
    lease = Lease("1", "printer", ip_address("fd00::1"), 64, ip_network("fd00::/64"), "static", "h2", datetime.now(UTC))
    daemon = MagicMock(name="the daemon of h1")
    daemon.status.return_value = {"peer": {"name": "h1"}, "peers": {"alive": 1, "dead": 2}, "ranges": [], "subnet": ""}
    daemon.perform.return_value = LeaseList((lease,), ("h2", "h3"))
    tokens = [{"first": "10.32.0.0", "owner": "h1.0a1b2c3d4e5f"}, {"first": "fd00::", "owner": "h2.0a1b2c3d4e5f"}]
    daemon.ring.return_value = {"tokens": tokens}

    assert "may have been released on h2" in look_at(daemon, []).doubts["1"]


def test_the_containers_of_a_docker_network_have_a_label_for_reconcile(tmp_path: Path) -> None:
    network = {"Name": "shop", "IPAM": {"Config": [{"Subnet": "10.35.0.0/24"}]}}
    containers = {"Containers": {"a" * 64: {"IPv4Address": "10.35.0.2/24"}}}

    [step] = decided(tmp_path / "file", json.dumps([network | containers])).steps

    assert step.claim.labels == {"docker-network": "shop"}


@pytest.mark.parametrize("keeps", [{}, {"managed": False}, {"exclude": ["10.32.0.16/29"]}])
def test_a_subnet_whose_addresses_a_larger_pool_issues_is_named(tmp_path: Path, keeps: dict) -> None:
    text = "Prefix,Description\n10.32.0.16/29,VPN clients"

    changes = decided(tmp_path / "file", text, lan={"cidr": "10.32.0.0/24", **keeps})

    assert ("the pool lan issues it" in str(changes.notes)) == (not keeps)
