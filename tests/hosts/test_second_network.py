"""A second network beside that of the containers: the default subnet, its routes and its router."""

import json
from ipaddress import ip_address, ip_network
from pathlib import Path

import pytest
from daemons import until
from lab import RINGIPAM, Host, Lab, run

pytestmark = [pytest.mark.long, pytest.mark.root]

LOW, HIGH = "10.1.226.0/24", "10.1.227.0/24"


def cover(host: Host, cidr: str) -> None:
    status, text = host.http("PUT", "/v1/plan", json.dumps({"plan": {"pool": {"covering": {"cidr": cidr}}}}))
    assert status == 200, text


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
        listed = [line.split()[0] for line in host.cli("status").splitlines() if f"--subnet {LOW}" in line]
        assert listed == ["warning"], "the line of the subnet stays for ever, so it gives no advice"


@pytest.mark.feature("routes", "importing")
def test_an_office_that_is_added_and_imported_gets_neither_containers_nor_routes(tmp_path: Path) -> None:
    with Lab(tmp_path, 2, HIGH) as lab:
        first, second = lab.hosts
        lab.launch_all("--init", "consensus=2")
        first.cli("prime")

        def routes() -> str:
            return "".join(run(*host.inside, "ip", "route", "show", "proto", "201") for host in lab.hosts)

        run(*RINGIPAM, "range", "add", LOW, "--yes", "--socket", str(first.socket))
        assert first.allocate("c1").startswith("10.1.227.")
        until("the hosts have routes", lambda: routes().count(" via ") == 2)
        assert "10.1.226." not in routes()

        (tmp_path / "office.csv").write_text("Name,IP address\nprinter,10.1.226.20/25\n")
        first.cli("import", str(tmp_path / "office.csv"), "--yes")
        assert "10.1.226." not in routes()

        second.cli("allocate", "c2", "--subnet", "10.1.226.128/25")
        until("the rest of the range has routes", lambda: "10.1.226." in routes())
        prefixes = [ip_network(word) for word in routes().split() if word.startswith("10.1.")]
        assert not any(ip_address("10.1.226.20") in prefix for prefix in prefixes)


def test_the_router_that_a_network_names_is_issued_by_no_host(tmp_path: Path) -> None:
    with Lab(tmp_path, 2, LOW) as lab:
        first, second = lab.hosts
        lab.launch_all("--init", "consensus=2")
        vlan = {"type": "ringipam", "subnet": "10.1.226.0/29", "gateway": "10.1.226.1"}
        add(second, "web", isGateway=False, ipam=vlan)

        until("the owner has heard of it", lambda: "talks to" in first.cli("why", "10.1.226.1"))
        for host in lab.hosts:
            assert host.cli("allocate", "vm", "--subnet", "10.1.226.0/29") != "10.1.226.1/29"
