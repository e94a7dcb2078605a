"""A ring that is just forming raises no alarm. Kubernetes logs the reason of each host that is not ready."""

import re

import pytest
from support.verbs import answer, submit, until
from support.worlds import filled

from ringipam.api.cluster import Prime
from ringipam.api.views import ShowStatus
from sim.assembly import World

ALARM = re.compile("no_space|no free address|none free|lost")


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_no_host_speaks_of_a_lost_disk_or_a_full_range_while_the_ring_forms(seed: int) -> None:
    world = World(seed, hosts=3, copies=2, init="seed=h1,h2", address_range="10.48.0.0/12", checked=False)
    for host in world.hosts:
        submit(world, host, Prime(20_000))
    said: set[str] = set()

    def all_are_ready() -> bool:
        reports = [answer(world, host, ShowStatus()) for host in world.hosts]
        said.update(f"{report['state']}: {report['reason']} {report['warnings']}" for report in reports)
        return all(report["state"] == "ready" for report in reports)

    until(world, all_are_ready, 20_000)

    assert [text for text in said if ALARM.search(text)] == []


def test_a_new_host_of_a_full_ring_says_that_no_address_is_free() -> None:
    world = World(hosts=2, init="seed=h1,h2", address_range="10.48.0.0/28", checked=False)
    filled(world, "h1")
    world.run_for(10_000)

    world.add_host("h3", "observer", ["h1"]).start()
    world.run_for(10_000)

    status = answer(world, "h3", ShowStatus())
    assert status["state"] == "no_space"
    assert status["reason"].startswith("no free address in 10.48.0.0/28")
