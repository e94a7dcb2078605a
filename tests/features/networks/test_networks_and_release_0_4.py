"""A real daemon of release 0.4 beside networks, and as the measure for a host without networks."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from boxes import WAIT_S, Box, open_among
from docker_boxes import MARKS, CommandError, Host, Pair, await_network, box_of, docker_hosts, ringipam, start, view

sys.path.insert(0, str(Path(__file__).parents[2] / "releases"))

from daemons import until
from release import Release

pytestmark = MARKS
SHOP = "10.32.16.0/24"
ROUTES_AND_BRIDGES = (
    "ip route; ip rule; grep . /proc/sys/net/ipv4/conf/*/proxy_arp /proc/sys/net/ipv4/neigh/*/proxy_delay"
)
RULES = "nft --stateless list ruleset; iptables-save | grep '^-A'"
WITHOUT_THE_FEATURE = """
import ringipam.features as features
features.FEATURES = tuple(name for name in features.FEATURES if name != "networks")
"""
Boxes = dict[str, Box]


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return Release("aa07e0e", tmp_path_factory.mktemp("release")).source


@pytest.fixture(scope="module")
def hosts(source: Path) -> Iterator[Pair]:
    """h2 runs release 0.4."""
    with docker_hosts(second=source) as hosts:
        yield hosts


@pytest.fixture(scope="module")
def boxes(hosts: Pair) -> Boxes:
    """`new` and `old` are in the cluster, but in no network. Each has an alias."""
    boxes = {}
    for host, name in zip(hosts, ("new", "old"), strict=True):
        host.network("plain")
        boxes[name] = start(host, name, "plain", options=("--network-alias", f"{name}-db"))
    boxes["old"].await_reach(boxes["new"].address)
    boxes["new"].await_reach(boxes["old"].address)
    return boxes


def test_aliases_of_release_0_4_stay_names_and_it_reads_ours(hosts: Pair, boxes: Boxes) -> None:
    new, old = boxes["new"], boxes["old"]
    hosts[0].docker("network", "create", "ordinary")
    stranger = start(hosts[0], "stranger", "ordinary")
    for name in "new", "new-db":
        old.await_name(name, new.address)
    for name in "old", "old-db":
        stranger.await_name(name, old.address)
    assert (stranger.finds("new"), stranger.finds("new-db")) == ({new.address}, set())

    brief = start(hosts[0], "brief", "plain", options=("--network-alias", "brief-db"))
    old.await_name("brief-db", brief.address)
    hosts[0].docker("rm", "-f", "brief")
    old.await_name("brief-db")


def test_a_host_of_release_0_4_issues_nothing_in_a_network_and_its_apply_opens_none(hosts: Pair, boxes: Boxes) -> None:
    h1, h2 = hosts
    with pytest.raises(CommandError, match="h2"):
        ringipam(h1, "network", "create", "shop")
    ringipam(h1, "network", "create", "shop", "--subnet", SHOP)
    h1.network("shop", "--ipam-opt", "pool=shop")
    inside = start(h1, "inside", "shop")
    box_of(h1).await_reach(inside.address)

    def check() -> None:
        await_network(h2, "shop")
        for asking in ("allocate", "x", "--pool", "shop"), ("allocate", "x", "--subnet", SHOP):
            with pytest.raises(CommandError, match=r"ringipam\.networks"):
                ringipam(h2, *asking)
        with pytest.raises(CommandError, match=r"ringipam\.networks"):
            h2.network("shop", "--ipam-opt", "pool=shop")
        assert open_among([(boxes["old"], inside), (box_of(h2), inside), (inside, boxes["old"])]) == []

    check()
    assert [one["host"] for one in view(h1, "networks")["left_out"]] == ["h2"]

    (h2.directory / "plan.toml").write_text('[pool.other]\ncidr = "10.32.99.0/24"\n')
    assert "- pool shop" in ringipam(h2, "apply", str(h2.directory / "plan.toml"), "--yes")
    await_network(h1, "other")
    assert [one["name"] for one in view(h1, "networks")["networks"]] == ["shop"]
    check()


def lines(host: Host, script: str) -> list[str]:
    return sorted(host.enter("sh", "-ec", script).splitlines())


def test_without_networks_a_host_has_the_same_rules_routes_and_bridges_as_before(source: Path) -> None:
    """Other features have changed the rules since release 0.4, so the rules must be those without this feature."""
    with docker_hosts(second=source) as hosts:
        h1, h2 = hosts
        for host in hosts:
            host.network("plain")
        near, far = start(h2, "near", "plain"), start(h1, "far", "plain")
        near.await_reach(far.address)
        far.await_reach(near.address)
        h2.stop_ringipam()
        before = {ROUTES_AND_BRIDGES: lines(h2, ROUTES_AND_BRIDGES)}

        def check() -> None:
            def now() -> dict[str, list[str]]:
                return {script: lines(h2, script) for script in before}

            with suppress(AssertionError):  # the next line shows the difference
                until("all is as before", lambda: now() == before, WAIT_S)
            assert now() == before

        def start_afresh(more: str = "") -> None:
            ringipam(h2, "routes", "--remove")
            assert "RINGIPAM" not in h2.enter("sh", "-ec", RULES)
            h2.start_ringipam(more=more)
            until("it has its rules", lambda: "RINGIPAM" in h2.enter("iptables", "-t", "nat", "-S"), WAIT_S)
            far.await_reach(near.address)
            check()

        h2.source = h1.source
        start_afresh(WITHOUT_THE_FEATURE)
        assert "networks" not in view(h2, "networks")
        h2.stop_ringipam()
        before[RULES] = lines(h2, RULES)
        start_afresh()

        ringipam(h2, "network", "create", "brief", "--subnet", SHOP)
        until("there is a filter", lambda: "chain networks" in h2.enter("nft", "list", "ruleset"), WAIT_S)
        ringipam(h2, "network", "remove", "brief")
        check()
