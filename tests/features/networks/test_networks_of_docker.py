"""Real daemons keep the containers of a real Docker apart (docs/networks.md)."""

import sys
from collections.abc import Iterator
from itertools import permutations

import pytest
from boxes import WAIT_S, Box, open_among
from daemons import until
from docker_boxes import MARKS, CommandError, Pair, await_network, box_of, docker_hosts, ringipam, speak, start
from lab import run

pytestmark = [pytest.mark.long, *MARKS]
FRONT, MOVING = "10.32.16.0/24", "10.32.16.77"
ALIAS = "--network-alias", "db"
Boxes = dict[str, Box]


@pytest.fixture(scope="module")
def hosts() -> Iterator[Pair]:
    with docker_hosts() as hosts:
        yield hosts


@pytest.fixture(scope="module")
def boxes(hosts: Pair) -> Boxes:
    """f1 is in `front` on h1, b1 in `back`, and so on. p1 and p2 are in the cluster, but in no network."""
    h1, h2 = hosts
    ringipam(h1, "network", "create", "front", "--subnet", FRONT)
    ringipam(h2, "network", "create", "back")
    boxes = []
    for host in hosts:
        for name in "front", "back":
            await_network(host, name)
        host.network("front", "--subnet", FRONT)
        host.network("back", "--ipam-opt", "pool=back", "--internal")
        host.network("plain")
        options = ALIAS if host is h2 else ()
        boxes += [start(host, f"{net[0]}{host.number}", net, options=options) for net in ("front", "back", "plain")]
    h1.docker("network", "create", "ordinary")
    boxes += start(h1, "stranger", "ordinary"), start(h1, "both", "front", "back")
    return {box.name: box for box in boxes}


def test_containers_reach_only_those_of_their_networks(hosts: Pair, boxes: Boxes) -> None:
    for kind in "fbp":
        boxes[f"{kind}1"].await_reach(boxes[f"{kind}2"].address)
        boxes[f"{kind}2"].await_reach(boxes[f"{kind}1"].address)
    boxes["both"].await_reach(boxes["f2"].address, boxes["b2"].address)
    for host in hosts:
        box_of(host).await_reach(boxes["f1"].address, boxes["f2"].address)

    pairs = [(one, other) for one, other in permutations(("f1", "f2", "b1", "b2", "p1", "p2"), 2) if one[0] != other[0]]
    pairs += ("both", "p2"), ("p2", "both"), ("stranger", "f2"), ("stranger", "b2")
    assert open_among((boxes[one], boxes[other]) for one, other in pairs) == []


def test_an_internal_network_leads_to_nothing_but_its_containers(hosts: Pair, boxes: Boxes) -> None:
    boxes["b1"].await_reach(boxes["b2"].address)
    boxes["f1"].await_reach(box_of(hosts[1]).address)
    assert open_among([(boxes["b1"], box_of(hosts[1])), (boxes["b2"], box_of(hosts[0]))]) == []


def test_a_published_port_is_open_to_other_networks(hosts: Pair, boxes: Boxes) -> None:
    h2 = hosts[1]
    start(h2, "site", "front", options=("-p", "8080:80"))
    h2.docker("exec", "site", "busybox", "httpd", "-h", "/etc")
    fetch = (
        "busybox",
        "timeout",
        "3",
        "busybox",
        "wget",
        "-Y",
        "off",
        "-qO-",
        f"http://{box_of(h2).address}:8080/hostname",
    )
    for name in "p1", "p2", "stranger":
        until(f"{name} gets an answer", lambda box=boxes[name]: run(*box.inside, *fetch, check=False), WAIT_S)


def test_containers_find_only_the_names_and_aliases_of_their_networks(hosts: Pair, boxes: Boxes) -> None:
    f2, b2, p2 = (boxes[name].address for name in ("f2", "b2", "p2"))
    boxes["both"].await_name("db", f2, b2)
    boxes["p1"].await_name("db", p2)
    askers = boxes | {"host": box_of(hosts[0])}
    expected = {
        "f1": {"db": {f2}, "db.front": {f2}, "f2": {f2}, "b2": set(), "db.back": set(), "p2": set()},
        "both": {"db.back": {b2}, "p2": set()},
        "p1": {"p2": {p2}, "f2": set(), "db.front": set()},
        "stranger": {"p2": set(), "db": set(), "f2": set()},
        "host": {"db.front": {f2}, "db.back": {b2}, "p2": {p2}, "f2": set()},
    }
    assert {who: {name: askers[who].finds(name) for name in names} for who, names in expected.items()} == expected


def test_a_container_with_a_fixed_address_is_reached_at_once_on_another_host(hosts: Pair, boxes: Boxes) -> None:
    """The neighbour on the old bridge still has the old container's MAC address, unless the host announces its own."""
    h1, h2 = hosts
    start(h1, "moving", "front", options=("--ip", MOVING))
    for name in "f1", "f2":
        boxes[name].await_reach(MOVING)
    # The kernel would ask again after some seconds, and hide a missing announcement on a slow machine.
    old = run(*boxes["f1"].inside, "ip", "neigh", "show", MOVING).split()[4]
    run(*boxes["f1"].inside, "ip", "ntable", "change", "name", "arp_cache", "dev", "eth0", "delay_probe", "600000")
    h1.docker("rm", "-f", "moving")
    start(h2, "moving", "front", options=("--ip", MOVING))
    box_of(h1).await_reach(MOVING)
    boxes["f1"].await_reach(MOVING)
    assert old not in run(*boxes["f1"].inside, "ip", "neigh", "show", MOVING)
    boxes["f2"].await_reach(MOVING)


def test_ipv6_is_refused_in_a_network(hosts: Pair) -> None:
    ringipam(hosts[0], "network", "create", "four")
    with pytest.raises(CommandError, match="leave out --ipv6"):
        hosts[0].network("four", "--ipam-opt", "pool=four", "--ipv6")
    ringipam(hosts[0], "network", "remove", "four")  # so the attempt has left no lease


def test_a_network_can_be_removed_right_after_its_network_of_docker(hosts: Pair) -> None:
    h1, h2 = hosts
    ringipam(h2, "network", "create", "brief")
    h2.network("brief", "--ipam-opt", "pool=brief")
    await_network(h1, "brief")
    status, answer = speak(str(h1.socket), "DELETE", "/v1/networks/brief")
    assert (status, answer["error"]["only_gateways"]) == (409, True)
    assert "on h2: remove its network of Docker there" in answer["error"]["message"]

    h2.docker("network", "rm", "brief")
    assert "removed the network brief" in ringipam(h1, "network", "remove", "brief")


def test_the_masqueraded_connections_of_a_container_are_gone_when_its_address_is_used_again(hosts: Pair) -> None:
    """Docker 20.10 leaves them, so the daemon deletes them."""
    h1, h2 = hosts
    h1.network("brief", "--subnet", "10.32.77.0/24")
    box = start(h1, "brief", "brief")
    program = "from ringipam.kernel.conntrack import *; from ringipam.model.address import address_text"
    program += "; print(*map(address_text, tracked_addresses(4, bool)))"
    outside = "198.51.100.1"
    h2.enter("ip", "address", "add", outside, "dev", "lo")
    h1.enter("ip", "route", "add", outside, "via", box_of(h2).address)
    run(*box.inside, "bash", "-c", f"echo > /dev/udp/{outside}/4000")
    assert box.address in h1.enter(sys.executable, "-c", program).split()

    h1.docker("rm", "--force", "brief")
    assert start(h1, "next", "brief", options=("--ip", box.address)).address == box.address

    assert outside not in h1.enter(sys.executable, "-c", program).split()
