"""Docker networks of different names are apart on all hosts, with a real Docker (docs/docker.md)."""

from collections.abc import Iterator

import pytest
from boxes import WAIT_S, Box, open_among
from daemons import until
from docker_boxes import MARKS, Pair, box_of, docker_hosts, ringipam, start, view

pytestmark = [pytest.mark.long, *MARKS]
ALIAS = "--network-alias", "db"
CHOSEN = "10.32.200.0/24"
Boxes = dict[str, Box]


@pytest.fixture(scope="module")
def hosts() -> Iterator[Pair]:
    with docker_hosts() as hosts:
        yield hosts


@pytest.fixture(scope="module")
def boxes(hosts: Pair) -> Boxes:
    """`both` is in two networks, and `mixed` has its default route in an ordinary one."""
    h1, h2 = hosts
    for host in hosts:
        host.network("shop")
        host.network("blog")
    h1.docker("network", "create", "a-default")
    h2.network("chosen", "--subnet", CHOSEN)
    started = [start(h1, name, name[:-1]) for name in ("shop1", "blog1")]
    started += [start(h2, name, name[:-1], options=ALIAS) for name in ("shop2", "blog2", "chosen2")]
    started += start(h1, "ordinary", "a-default"), start(h1, "both", "shop", "blog")
    started.append(start(h1, "mixed", "a-default", "shop"))
    return {box.name: box for box in started}


def closed_pairs(boxes: Boxes) -> list[tuple[Box, Box]]:
    pairs = [("shop1", "blog2"), ("blog2", "shop1"), ("ordinary", "shop2"), ("mixed", "blog2")]
    pairs += ("shop1", "chosen2"), ("chosen2", "shop1")
    return [(boxes[source], boxes[target]) for source, target in pairs]


def test_containers_reach_and_find_only_the_networks_of_their_own_names(hosts: Pair, boxes: Boxes) -> None:
    shop, blog = boxes["shop2"].address, boxes["blog2"].address
    boxes["shop1"].await_reach(shop)
    boxes["blog2"].await_reach(boxes["blog1"].address, boxes["both"].addresses[1])
    boxes["shop2"].await_reach(boxes["both"].addresses[0])
    boxes["both"].await_reach(shop, blog)
    boxes["mixed"].await_reach(shop)
    box_of(hosts[0]).await_reach(shop, blog, boxes["chosen2"].address)
    assert open_among(closed_pairs(boxes)) == []

    boxes["both"].await_name("db", shop, blog)
    assert (boxes["shop1"].finds("db"), boxes["shop1"].finds("blog2")) == ({shop}, set())
    assert boxes["ordinary"].finds("shop2") == set()


def test_the_commands_name_what_is_apart(hosts: Pair, boxes: Boxes) -> None:
    assert f"chosen h2 {CHOSEN}" in " ".join(ringipam(hosts[0], "network", "list").split())
    assert "blog on h2" in ringipam(hosts[0], "routes", "--check")


def test_one_setting_opens_all_and_a_host_without_names_warns(hosts: Pair, boxes: Boxes) -> None:
    h1, _ = hosts
    plan = h1.directory / "plan.toml"
    plan.write_text("[docker.networks]\napart = false\n")
    ringipam(h1, "apply", str(plan), "--yes")
    for source, target in closed_pairs(boxes):
        source.await_reach(target.address)
    boxes["shop1"].await_name("blog2", boxes["blog2"].address)

    plan.write_text("")
    ringipam(h1, "apply", str(plan), "--yes")
    until("all is closed again", lambda: not open_among(closed_pairs(boxes)), WAIT_S)
    h1.stop_ringipam()
    h1.options = *h1.options, "--docker-api", "none"
    h1.start_ringipam()
    h1.network("late")
    start(h1, "late1", "late").await_reach(boxes["shop2"].address)
    assert "cannot learn the names of its Docker networks" in str(view(h1, "status")["warnings"])
    assert not boxes["shop1"].reaches(boxes["blog2"].address), "the names of the last run hold"
