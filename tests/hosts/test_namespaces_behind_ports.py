"""A lease stays while a veth leads to a namespace with its address, although no process or mount shows that."""

from __future__ import annotations

import json
import socket
from pathlib import Path

import pytest
from lab import Host, Lab, leases_of, run

from ringipam.kernel.addresses import addresses_behind
from ringipam.kernel.links import index_of
from ringipam.kernel.namespaces import inside, remove_namespace
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import parse_address

pytestmark = pytest.mark.root


def cni(host: Host, command: str, netns: str) -> str:
    env = {"CNI_COMMAND": command, "CNI_CONTAINERID": "c1", "CNI_NETNS": netns, "CNI_IFNAME": "eth0", "CNI_PATH": "/"}
    conf = {"cniVersion": "1.0.0", "name": "net", "type": "bridge", "ipam": {"type": "ringipam"}}
    body = "".join(f"{name}={value}\0" for name, value in env.items()) + "\0" + json.dumps(conf)
    status, text = host.http("POST", "/v1/cni", body)
    assert status == 200, text
    return text


def test_the_addresses_behind_running_ports_are_found_and_not_those_of_the_host(tmp_path: Path) -> None:
    with Lab(tmp_path, 1) as lab:
        (host,) = lab.hosts
        host.start_container("10.1.243.2/24", "fd00:243::2/64")
        host.start_container("10.1.243.3/24")
        run(*host.inside, "ip", "link", "set", "veth1", "down")

        with inside(host.namespace, Netlink) as netlink:
            found, port = addresses_behind(netlink), index_of(netlink, "veth0")

    asked = "10.1.243.2", "fd00:243::2", "10.1.243.3", host.address
    assert [found.get(parse_address(address)) for address in asked] == [port, port, None, None]


def test_a_del_without_a_namespace_keeps_an_address_that_only_a_socket_keeps_up(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, "10.1.242.0/24") as lab:
        (host,) = lab.hosts
        host.launch()
        name = host.start_container(json.loads(cni(host, "ADD", "/nowhere"))["ips"][0]["address"])

        with inside(name, socket.socket):
            remove_namespace(name)
            cni(host, "DEL", "")
            assert "c1" in {lease["id"] for lease in leases_of(host)}

        cni(host, "DEL", "")
        assert "c1" not in {lease["id"] for lease in leases_of(host)}
