"""Real daemons keep the containers of tenants apart, in both families (docs/tenants.md)."""

import json
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest
import tomli_w
from daemons import answer, until
from lab import Lab, run
from reaching import RANGES, connect, opened, unreached

from ringipam.kernel.namespaces import inside

pytestmark = [pytest.mark.root, pytest.mark.feature("routes", "tenants")]
SUBNETS = {"acme": ("10.40.1.0/24", "fd32::1:0/112"), "globex": ("10.40.2.0/24", "fd32::2:0/112")}
PLAN = {
    "pool": {f"{name}{number}": {"cidr": cidr} for name in SUBNETS for number, cidr in enumerate(SUBNETS[name])},
    "tenant": {name: {"pools": [f"{name}0", f"{name}1"]} for name in SUBNETS},
}


def apply(lab: Lab, plan: dict) -> None:
    path = lab.hosts[0].data.parent / "plan.toml"
    path.write_text(tomli_w.dumps(plan))
    lab.hosts[0].cli("apply", str(path), "--yes")
    until("both hosts have the plan", lambda: lab.hosts[1].view("plan")["plan"].keys() == plan.keys())


@pytest.mark.long
def test_tenants_reach_themselves_and_containers_of_no_tenant(tmp_path: Path) -> None:
    with Lab(tmp_path, 2, *RANGES) as lab, ExitStack() as closing:
        lab.launch_all()
        lab.hosts[0].cli("prime")
        apply(lab, PLAN)
        sockets, tenants = {}, {}
        for host in lab.hosts:
            run(*host.inside, "sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1")
            for tenant in *SUBNETS, "":
                request = json.dumps({"id": f"c-{tenant}", "subnets": SUBNETS.get(tenant, RANGES)})
                leases = json.loads(answer(host, "POST", "/v1/leases/all", request))["leases"]
                four, six = (leased["address"] for leased in leases)
                namespace = connect(host, (four, six))
                for address in four, six:
                    sockets[address] = closing.enter_context(inside(namespace, partial(opened, address)))
                    tenants[address] = tenant
        of_tenants = [address for address, tenant in tenants.items() if tenant]
        apart = {
            (source, target)
            for source in of_tenants
            for target in of_tenants
            if tenants[source] != tenants[target] and (":" in source) == (":" in target)
        }

        until("only tenants are apart", lambda: unreached(sockets, sockets) == apart, 60)
        listed = run(*lab.hosts[0].inside, "nft", "list", "table", "inet", "ringipam-6783")
        assert "iifname !=" in listed, "the filter knows the way to the other hosts"

        apply(lab, PLAN | {"all": {"tenants": {"apart": False}}})
        until("all reach each other", lambda: not unreached(sockets, sockets), 60)
