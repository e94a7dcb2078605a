"""The commands that `routes` proposes solve the problem, if they are run word for word."""

import json
import re
from collections.abc import Callable

import pytest
from daemons import until
from lab import RINGIPAM, Host, Lab, run
from reaching import RANGES, connect, lease

pytestmark = [pytest.mark.long, pytest.mark.root]


def without_engines(lab: Lab) -> list[Host]:
    """Launch the hosts of a lab as one ring."""
    for host in lab.hosts:
        own = "--docker-plugin", "none", "--docker-api", "none", "--cni-dir", str(host.directory / "cni")
        host.launch(*own, *lab.peers_of(host), wait=False)
    for host in lab.hosts:
        until(f"{host.name} answers", host.answers, 60)
    lab.hosts[0].cli("prime")
    until("all see each other", lambda: all(host.alive() == len(lab.hosts) - 1 for host in lab.hosts))
    return lab.hosts


@pytest.mark.feature("routes")
def test_routes_names_the_rule_of_this_host_that_takes_the_packets(make_lab: Callable[..., Lab]) -> None:
    one, two = without_engines(make_lab(2, *RANGES))
    own = {}
    for host in (one, two):
        run(*host.inside, "sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1")
        own[host.name] = lease(host, "web")
        connect(host, own[host.name])

    def ip(*lines: str) -> None:
        for line in lines:
            run(*one.inside, "ip", *line.split())

    def failures() -> list[str]:
        shown = json.loads(run(*one.inside, *RINGIPAM, "routes", "--json", "--socket", str(one.socket)))
        return [test["detail"] for test in shown["tests"] if test["result"] != "ok"]

    ip("link add vpn0 up type veth peer name vpn1", "link set vpn1 up", "route add default dev vpn0 table 1040")
    ip("rule add lookup 77 priority 90", "-6 rule add lookup 77 priority 90")  # an empty table takes nothing
    until("packets pass", lambda: not failures(), 40)

    # A lookup of the host's own packets would notice neither rule.
    ip(f"rule add from {own['h1'][0]} lookup 1040 priority 700", "-6 rule add iif veth0 blackhole priority 700")
    four, six = failures()
    assert four.startswith("the rule 700 of policy routing on this host takes the packets (table 1040, device vpn0)")
    assert six.startswith("a rule of policy routing on this host refuses the packets")

    ip(*(re.findall(r"run `ip ([^`]+)`", detail)[0] for detail in (four, six)))
    assert failures() == []

    ip(f"rule add to {own['h1'][0]} iif br0 lookup 1040 priority 50")
    [back] = failures()
    assert back.startswith("the rule 50 of policy routing on this host takes the answers")
