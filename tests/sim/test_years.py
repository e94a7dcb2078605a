"""A platform makes and removes networks while its hosts come and go. Afterwards the ring is small and quiet."""

from dataclasses import replace

import pytest

from ringipam.core.documents.told import Tell
from ringipam.core.events import Effect, Event
from ringipam.core.peer import Peer
from ringipam_sim import Cluster
from sim.checkers.base import Checker
from sim.checkers.documents.forgetting import OnlyDeletedIsForgotten
from sim.play.site import Site
from sim.world.host import Host

pytestmark = [pytest.mark.long, pytest.mark.feature("networks")]

RING, LASTING = 5, ["first", "second"]
NETWORKS_PER_HOST = 20
REMOVE_EVERY, SPLIT_EVERY = 5, 7
"""Every fifth host dies instead of leaving, and every seventh is followed by a split."""
SETTLE_MS = 4_000_000
"""Free fragments of the ring go back to their neighbours within this time."""
REST_MS = 300_000


class Steps(Checker):
    count = 0

    def stepped(self, host: Host, event: Event | None, effects: list[Effect]) -> None:
        self.count += 1


def new_cluster() -> Cluster:
    cluster = Cluster(hosts=RING, iprange="10.32.0.0/12")
    for name in LASTING:
        cluster.hosts[0].create_network(name, size=24)
    return cluster


def at_rest(cluster: Cluster) -> tuple[int, int]:
    """The most documents that a host has, and the steps of all hosts in five quiet minutes."""
    world = cluster._site.world
    world.run_for(SETTLE_MS)
    steps = Steps(world)
    world.watch(steps)
    world.run_for(REST_MS)
    return max(len(host.disk.durable.documents) for host in world.members()), steps.count


def serve_customers(cluster: Cluster, turn: int) -> None:
    """Each host makes and removes some networks. One name of each is used again and again."""
    for place, host in enumerate(cluster):
        names = [f"n{turn}-{host.name}-{number}" for number in range(NETWORKS_PER_HOST // RING - 1)]
        names.append(f"again{place}")
        for name in names:
            host.create_network(name, size=24)
        for name in names:
            host.remove_network(name)


def replace_host(cluster: Cluster, turn: int) -> None:
    (newcomer,) = cluster.join()
    cluster._site.perform(newcomer.name, Tell("words", (newcomer.name,)))
    depart = cluster.leave if turn % REMOVE_EVERY else cluster.remove
    oldest = cluster.hosts[0].name
    depart(oldest)
    for host in cluster:
        host.forget(f"{oldest}:6783")  # a PEER is dialled until then, as a new host there must find the ring (S25)


def split(cluster: Cluster, turn: int) -> None:
    """The host that is cut off knows a pool that the others delete meanwhile."""
    first, *_, last = cluster.hosts
    first.apply(first.plan()["plan"] | {"pool": first.plan()["plan"]["pool"] | {"split": {"cidr": "10.47.255.0/24"}}})
    cluster.heal()
    cluster.split(last.name)
    cluster.advance("20s")
    plan = first.plan()["plan"]
    del plan["pool"]["split"]
    first.apply(plan)
    cluster.advance("10s")
    cluster.heal()


def check_years(monkeypatch: pytest.MonkeyPatch, hosts: int, forget_from: int) -> None:
    launch = Site._launch

    def launch_with_threshold(site: Site, name: str) -> None:
        host = site.world.hosts[name]
        host.settings = replace(host.settings, forget_from=forget_from)
        launch(site, name)

    monkeypatch.setattr(Site, "_launch", launch_with_threshold)
    cluster = new_cluster()
    world = cluster._site.world
    world.watch(OnlyDeletedIsForgotten(world))

    for turn in range(1, hosts + 1):
        serve_customers(cluster, turn)
        replace_host(cluster, turn)
        if turn % SPLIT_EVERY == 0:
            split(cluster, turn)
        world.forget_past()

    documents, steps = at_rest(cluster)
    new_documents, new_steps = at_rest(new_cluster())
    print(f"{documents} documents and {steps} steps, against {new_documents} and {new_steps} in a new ring")
    for host in world.members():
        assert isinstance(host.peer, Peer)
        assert sorted(host.peer.planned.plan.pool) == LASTING
    assert documents <= new_documents + 2 * forget_from
    assert steps <= 1.1 * new_steps


def test_after_a_few_hosts_a_ring_has_the_documents_and_the_steps_of_a_new_one(monkeypatch: pytest.MonkeyPatch) -> None:
    check_years(monkeypatch, hosts=7, forget_from=40)


@pytest.mark.beyond_ci
def test_after_years_a_ring_has_the_documents_and_the_steps_of_a_new_one(monkeypatch: pytest.MonkeyPatch) -> None:
    check_years(monkeypatch, hosts=1_000, forget_from=500)
