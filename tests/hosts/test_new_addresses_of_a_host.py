"""A host issues no address that it has just got itself (docs/safety.md S37)."""

import json
import subprocess
import time
from pathlib import Path

import pytest
from daemons import until
from lab import Lab, run

pytestmark = [pytest.mark.long, pytest.mark.root]


def test_the_address_of_a_new_bridge_is_not_issued_to_the_first_container_behind_it(tmp_path: Path) -> None:
    """The daemon has just looked because of the bridge, and pauses before it looks again."""
    with Lab(tmp_path, 1, "10.32.0.0/24") as lab:
        (host,) = lab.hosts
        host.launch("--init", "alone")
        assert host.cli("allocate", "net", "--block", "28").strip() == "10.32.0.0/28"
        time.sleep(2)

        run(*host.inside, "ip", "link", "add", "net", "type", "bridge")
        time.sleep(0.1)
        run(*host.inside, "ip", "address", "add", "10.32.0.1/28", "dev", "net")
        assert host.state() == "ready"  # the daemon has run since, so no request can overtake the kernel's notice

        assert host.cli("allocate", "c1", "--subnet", "10.32.0.0/28").strip() == "10.32.0.2/28"


def test_searches_go_on_while_the_host_gets_one_address_after_the_other(tmp_path: Path) -> None:
    """They come faster than a search ends. Those of the range are not issued, although nobody answers for them."""
    with Lab(tmp_path, 2, "10.99.0.0/22") as lab:
        host = lab.hosts[0]
        for one in lab.hosts:
            run(*one.inside, "ip", "address", "add", f"10.99.0.{one.number}/22", "dev", "br0")
        run(*host.inside, "ip", "link", "add", "services", "type", "bridge")
        lab.launch_all()
        host.cli("prime")
        until("the hosts know each other", lambda: host.alive() == 1)
        host.allocate("first")
        adding = "for n in $(seq 250); do ip address add 172.30.0.$n/32 dev services; sleep 0.1; done"

        with subprocess.Popen([*host.inside, "sh", "-c", adding]) as adder:
            try:
                run(*host.inside, "ip", "address", "add", "10.99.1.1/32", "dev", "services")
                asked = {"id": "c1", "subnet": "10.99.1.0/24", "timeout_s": 14}  # below SILENT_MS
                status, answer = host.http("POST", "/v1/leases", json.dumps(asked))
            finally:
                adder.kill()

        assert status == 201, answer
        assert json.loads(answer)["address"] == "10.99.1.2"
