"""A lease stays while a veth leads to a namespace with its address, although no process or mount shows that."""

import json
import socket
from pathlib import Path

import pytest
from lab import Host, Lab, leases_of, run

from ringipam.kernel.addresses import addresses_behind_veths
from ringipam.kernel.namespaces import inside, remove_namespace
from ringipam.model.address import parse_address

pytestmark = pytest.mark.root


def cni(host: Host, command: str, netns: str, *, is_done: bool = True) -> str:
    env = {"CNI_COMMAND": command, "CNI_CONTAINERID": "c1", "CNI_NETNS": netns, "CNI_IFNAME": "eth0", "CNI_PATH": "/"}
    conf = {"cniVersion": "1.1.0", "name": "net", "ipam": {"type": "ringipam"}, "cni.dev/valid-attachments": []}
    body = "".join(f"{name}={value}\0" for name, value in env.items()) + "\0" + json.dumps(conf)
    status, text = host.http("POST", "/v1/cni", body)
    assert (status == 200) == is_done, text
    return text


def test_the_addresses_behind_veths_are_found_also_if_down_and_not_those_of_the_host(tmp_path: Path) -> None:
    with Lab(tmp_path, 1) as lab:
        (host,) = lab.hosts
        host.start_container("10.1.243.2/24", "fd00:243::2/64")
        host.start_container("10.1.243.3/24")
        run(*host.inside, "ip", "link", "set", "veth1", "down")

        found = inside(host.namespace, addresses_behind_veths)

    asked = "10.1.243.2", "fd00:243::2", "10.1.243.3", host.address
    assert [parse_address(address) in found for address in asked] == [True, True, True, False]


def test_an_address_that_only_a_socket_keeps_up_is_neither_released_nor_given_to_the_next_container(
    tmp_path: Path,
) -> None:
    with Lab(tmp_path, 1, "10.1.242.0/24") as lab:
        (host,) = lab.hosts
        host.launch()
        name = host.start_container(json.loads(cni(host, "ADD", "/nowhere"))["ips"][0]["address"])

        with inside(name, socket.socket):
            remove_namespace(name)
            cni(host, "DEL", "")
            cni(host, "GC", "")
            assert json.loads(cni(host, "ADD", "/nowhere/else", is_done=False))["code"] == 101
            assert "c1" in {lease["id"] for lease in leases_of(host)}

        cni(host, "DEL", "")
        assert "c1" not in {lease["id"] for lease in leases_of(host)}
