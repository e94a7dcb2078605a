"""The chart with `tunnels: true`, on two nodes whose switch drops foreign addresses."""

from collections.abc import Callable
from functools import partial

import pytest
from cluster import Cluster
from daemons import until
from installed import IMAGE, NEEDS, Pod, ask, follow, pods_of, write_values
from machine import Site
from rulesets import drop_foreign_addresses

pytestmark = [
    pytest.mark.beyond_ci,
    *(pytest.mark.root, pytest.mark.slow),
    *(pytest.mark.needs(*NEEDS, "nft", "wireguard-go"), pytest.mark.feature("nodes", "routes")),
]


def test_pods_reach_each_other_and_their_service_through_tunnels(make_site: Callable[..., Site]) -> None:
    site = make_site(2, "10.48.0.0/12")
    drop_foreign_addresses(site)
    cluster = Cluster(site.machines, IMAGE, for_wireguard_go=True)
    write_values(cluster, tunnels=True)

    follow(cluster, "From nothing to pods that reach each other")

    pods = pods_of(cluster)
    service = cluster.kubectl("get", "service", "web", "--output=jsonpath={.spec.clusterIP}")

    def answers(source: Pod, address: str, target: Pod) -> bool:
        fetch = "timeout", "5", "busybox", "wget", "-qO-", f"{address}/hostname"
        return cluster.kubectl("exec", source.name, "--", *fetch, check=False) == target.name

    assert {pod.machine.name for pod in pods} == {"h1", "h2"}
    for source, target in pods, pods[::-1]:
        for address in target.address, service:
            until(f"{target.name} answers at {address}", partial(answers, source, address, target), 60)
        tunnels = ask(cluster, source.machine, "tunnels")
        mtu = cluster.kubectl("exec", source.name, "--", "busybox", "cat", "/sys/class/net/eth0/mtu")
        assert (tunnels["state"], tunnels["mtu"], mtu) == ("on", 1420, "1420")
        assert ask(cluster, source.machine, "status")["warnings"] == []
