"""A real daemon with thousands of networks: the operator's commands, and a filter that changes by elements."""

import json
import re
import tomllib
from pathlib import Path

import pytest
from daemons import until
from lab import Host, Lab, run

from ringipam import Client, RequestError
from ringipam.model.networks import TAG
from ringipam.model.plan import POOLS_MAX

pytestmark = [pytest.mark.root, pytest.mark.needs("nft")]

TABLE = "inet", "ringipam-6783"
WAIT_S = 120


def listed(host: Host, *options: str) -> str:
    return run(*host.inside, "nft", *options, "list", "table", *TABLE, check=False)


def test_a_network_comes_and_goes_without_a_new_table_and_a_lost_element_comes_back(tmp_path: Path) -> None:
    with Lab(tmp_path, 1) as lab:
        (host,) = lab.hosts
        host.launch()
        with Client(host.socket) as client:
            client.create_network("first", subnet="10.32.1.0/24")
            client.allocate("a", pool="first")
            rules = listed(host, "--handle", "--terse")

            client.create_network("second", subnet="10.32.2.0/24")
            client.allocate("b", pool="second")
            assert "10.32.2.0 . 10.32.2.0" in listed(host), "the address has waited for the filter"
            client.release("b")
            client.remove_network("second")
            until("the network has gone", lambda: "10.32.2.0" not in listed(host), WAIT_S)
            assert listed(host, "--handle", "--terse") == rules, "a new table would have other handles"

            client.create_network("larger", subnet="10.32.16.0/20")
            client.allocate("c", pool="larger")
            assert "10.32.16.0 . 10.32.16.0" in listed(host)
            run(*host.inside, "nft", "--check", "--file", "-", input_text=listed(host))  # a saved ruleset loads

            run(*host.inside, "nft", "flush", "set", *TABLE, "pairs4_24_24")
            until("the element is back", lambda: "10.32.1.0 . 10.32.1.0" in listed(host), WAIT_S)


@pytest.mark.long
@pytest.mark.feature("tenants")
def test_the_largest_plan_is_applied_filtered_shown_and_exported(tmp_path: Path) -> None:
    subnets = {f"customer-{number}": f"10.{32 + number // 256}.{number % 256}.0/25" for number in range(POOLS_MAX)}
    lines = []
    for name, cidr in subnets.items():
        lines += f"[pool.{name}]", f'cidr = "{cidr}"', f'hosts = ["{TAG}"]', f'description = "{"x" * 100}"'
        lines += f"[network.{name}]", f'subnets = ["{cidr}"]', f"[tenant.{name}]", f'pools = ["{name}"]'
    file = tmp_path / "plan.toml"
    file.write_text("\n".join(lines))
    with Lab(tmp_path, 1) as lab:
        (host,) = lab.hosts
        host.launch()

        host.cli("apply", str(file), "--yes")

        assert tomllib.loads(host.cli("export")) == tomllib.loads(file.read_text())
        assert host.cli("apply", str(file)).strip() == "no changes"
        with Client(host.socket) as client:
            client.allocate("a", pool="customer-4095")
            assert len(re.findall(r"\d \. \d", listed(host))) == POOLS_MAX
            assert len(json.loads(host.cli("usage", "--json"))["usage"]) == POOLS_MAX + 1
            assert [warning for warning in client.status()["warnings"] if "customer" in warning] == []
            assert 'pool="customer-4095"' in client.metrics()

            with pytest.raises(RequestError, match="at most 4,194,304 are allowed"):
                client.apply({"pool": {name: {"cidr": cidr, "exclude": [cidr] * 80} for name, cidr in subnets.items()}})
