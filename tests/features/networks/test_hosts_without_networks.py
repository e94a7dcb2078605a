"""A host without networks pays nothing for the feature but the seal of its own packets."""

import sys
from pathlib import Path

import pytest
from boxes import WAIT_S
from docker_boxes import MARKS, Host, docker_hosts, ringipam, start, view

sys.path.insert(0, str(Path(__file__).parents[2] / "releases"))

from daemons import until, until_equal

pytestmark = [pytest.mark.long, *MARKS]
SHOP = "10.32.16.0/24"
ROUTES_AND_BRIDGES = (
    "ip route; ip rule; grep . /proc/sys/net/ipv4/conf/*/proxy_arp /proc/sys/net/ipv4/neigh/*/proxy_delay"
)
RULES = "nft --stateless list ruleset | sed -E '/^table .*-(6783|sources) /,/^}/d'; iptables-save | grep '^-A'"
"""Without the tables that grow for a while after each start, as the host meets its peers."""
HOOKS = "nft list table inet ringipam-6783 | grep -o 'hook [a-z]*'"
WITHOUT_THE_FEATURE = """
import ringipam.features as features
from ringipam.host.engines import Engines
features.FEATURES = tuple(name for name in features.FEATURES if name != "networks")
Engines.may_open = True
"""
"""The paths between Docker and pods open only on a host with the filter, whatever the plan has."""


def lines(host: Host, script: str) -> list[str]:
    return sorted(host.enter("sh", "-ec", script).splitlines())


def test_without_networks_a_host_has_the_rules_routes_and_bridges_that_it_has_without_the_feature() -> None:
    with docker_hosts() as hosts:
        h1, h2 = hosts
        plan = h1.directory / "plan.toml"
        plan.write_text("[docker.networks]\napart = false\n")  # otherwise Docker's networks need a filter
        ringipam(h1, "apply", str(plan), "--yes")
        for host in hosts:
            host.network("plain")
        near, far = start(h2, "near", "plain"), start(h1, "far", "plain")
        near.await_reach(far.address)
        far.await_reach(near.address)
        h2.stop_ringipam()
        before = {ROUTES_AND_BRIDGES: lines(h2, ROUTES_AND_BRIDGES)}

        def check() -> None:
            until_equal(lambda: {script: lines(h2, script) for script in before}, before, WAIT_S)

        def start_afresh(more: str = "") -> None:
            ringipam(h2, "routes", "--remove")
            assert "RINGIPAM" not in h2.enter("sh", "-ec", RULES)
            h2.start_ringipam(more=more)
            until("it has its rules", lambda: "RINGIPAM" in h2.enter("iptables", "-t", "nat", "-S"), WAIT_S)
            far.await_reach(near.address)
            check()

        start_afresh(WITHOUT_THE_FEATURE)
        assert "networks" not in view(h2, "networks")
        h2.stop_ringipam()
        before[RULES] = lines(h2, RULES)
        start_afresh()
        until("it seals", lambda: "chain seal" in h2.enter("nft", "list", "ruleset"), WAIT_S)
        before[HOOKS] = ["hook output"]
        check()

        ringipam(h2, "network", "create", "brief", "--subnet", SHOP)
        until("there is a filter", lambda: "chain zones" in h2.enter("nft", "list", "ruleset"), WAIT_S)
        ringipam(h2, "network", "remove", "brief")
        check()
