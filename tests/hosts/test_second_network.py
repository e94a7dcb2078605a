"""A pool moves the default subnet of a running host: its bridge, Weave's ids and the commands follow the rule."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from lab import RINGIPAM, Host, Lab, run

pytestmark = pytest.mark.root

LOW, HIGH = "10.1.226.0/24", "10.1.227.0/24"


def cover(host: Host, cidr: str) -> None:
    status, text = host.http("PUT", "/v1/plan", json.dumps({"plan": {"pool": {"covering": {"cidr": cidr}}}}))
    assert status == 200, text


def add_range(host: Host, cidr: str) -> Any:
    return json.loads(run(*RINGIPAM, "range", "add", cidr, "--yes", "--json", "--socket", str(host.socket)))


def add(host: Host, container: str, **main: object) -> str:
    env = {"CNI_COMMAND": "ADD", "CNI_CONTAINERID": container, "CNI_NETNS": "/nowhere", "CNI_IFNAME": "eth0"}
    conf = {"cniVersion": "1.1.0", "name": container, "type": "bridge", "isGateway": True, "ipam": {"type": "ringipam"}}
    body = "".join(f"{name}={value}\0" for name, value in env.items()) + "\0" + json.dumps(conf | main)
    status, text = host.http("POST", "/v1/cni", body)
    assert status == 200, text
    return str(json.loads(text)["ips"][0]["address"])


def test_an_empty_bridge_keeps_the_subnet_of_its_address_unless_that_may_be_replaced(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, LOW, HIGH) as lab:
        (host,) = lab.hosts
        host.launch()
        gateway = add(host, "first").rpartition(".")[0] + ".1/24"
        run(*host.inside, "ip", "link", "add", "cni0", "type", "bridge")
        run(*host.inside, "ip", "address", "add", gateway, "dev", "cni0")
        cover(host, LOW)

        assert add(host, "same").startswith("10.1.226.")
        assert add(host, "forced", forceAddress=True).startswith("10.1.227.")
        assert add(host, "other", bridge="br9").startswith("10.1.227.")


def test_an_id_of_weaves_api_keeps_its_address_and_status_names_the_option(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, LOW, HIGH) as lab:
        (host,) = lab.hosts
        host.launch()
        before = host.http("POST", "/ip/before")
        assert "--subnet" not in host.cli("status")
        cover(host, LOW)

        assert host.http("POST", "/ip/before") == host.http("GET", "/ip/before") == before
        assert host.http("POST", "/ip/after") == (200, "10.1.227.1/24")
        assert host.http("GET", "/ipinfo/defaultsubnet") == (200, HIGH)
        told = [line.split()[0] for line in host.cli("status").splitlines() if f"--subnet {LOW}" in line]
        assert told == ["warning"], "the line of the subnet stays for ever, so it gives no advice"


def test_range_add_proposes_a_pool_only_where_that_keeps_the_default(tmp_path: Path) -> None:
    with Lab(tmp_path, 1, HIGH) as lab:
        (host,) = lab.hosts
        host.launch()
        host.cli("prime")
        cover(host, HIGH)

        [lower] = add_range(host, LOW)["notes"]
        assert "pool" not in lower
        assert f"--subnet {HIGH}" in lower
        cover(host, LOW)
        assert not add_range(host, "10.1.228.0/24")["becomes_default"]
