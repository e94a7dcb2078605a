"""A host takes no gateway that CNI names before it could ask who has the address (docs/cni.md)."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from daemons import until
from lab import Lab, leases_of

pytestmark = pytest.mark.root


def test_a_host_that_is_joining_takes_no_named_gateway_for_a_container_that_starts(tmp_path: Path) -> None:
    with Lab(tmp_path, 2, "10.32.0.0/24") as lab, ThreadPoolExecutor() as pool:
        member, newcomer = lab.hosts
        member.launch("--init", "alone")
        gateway = member.allocate("web").partition("/")[0]
        newcomer.launch("--init", "observer")
        variables = {"COMMAND": "ADD", "CONTAINERID": "c1", "NETNS": "/nowhere/ns", "IFNAME": "eth0"}
        environment = "".join(f"CNI_{name}={value}\0" for name, value in variables.items())
        ipam = {"type": "ringipam", "subnet": "10.32.0.0/24", "gateway": gateway}
        network = {"cniVersion": "1.0.0", "name": "net", "type": "ptp", "ipam": ipam}
        added = pool.submit(newcomer.http, "POST", "/v1/cni", f"{environment}\0{json.dumps(network)}")
        until("the ADD waits for a ring", lambda: newcomer.view("status")["pending"])

        newcomer.cli("connect", member.endpoint)

        assert f"{gateway} cannot be the gateway: web on h1 has it" in added.result()[1]
        assert not leases_of(newcomer)
