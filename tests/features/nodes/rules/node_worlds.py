"""Simulated hosts that are Nodes of Kubernetes. The tests take the steps of features/nodes/host.py one by one."""

from dataclasses import replace

from support.holders import leased
from support.verbs import answer

from ringipam.api.cluster import RemovePeers
from ringipam.api.leases import Allocate
from ringipam.features.nodes.requests import AreNodesWanted, DeclareNode, DialNodes, JudgeNodes
from sim.assembly import World

CLUSTER = "k8s"
LONG_ENOUGH_MS = 140_000
"""Two minutes, and the time in which a host is declared dead."""


def configure(world: World, name: str, **settings: object) -> None:
    world.hosts[name].settings = replace(world.hosts[name].settings, **settings)


def nodes(*names: str) -> dict[str, str]:
    return {name: f"uid-{name}" for name in names}


def declare(world: World, name: str, uid: str | None = None, cluster: str = CLUSTER) -> None:
    assert answer(world, name, DeclareNode(cluster, f"uid-{name}" if uid is None else uid)) is None


def ring_of(hosts: int = 4, *, without_option: tuple[str, ...] = (), undeclared: tuple[str, ...] = ()) -> World:
    """A ring whose hosts have --kubernetes-remove-deleted, and have declared their Nodes."""
    world = World(1, hosts, "10.0.0.0/20", f"consensus={hosts}", copies=2, codec=True, start=False, checked=False)
    for name, host in world.hosts.items():
        configure(world, name, kubernetes_remove_deleted=name not in without_option)
        host.start()
        if name not in (*without_option, *undeclared):
            declare(world, name)
    leased(answer(world, "h1", Allocate("first", None, 9_000)))
    world.run_for(10_000)
    return world


def join(world: World, name: str, peer: str = "h1") -> None:
    host = world.add_host(name, "observer", [peer])
    configure(world, name, kubernetes_remove_deleted=True)
    host.start()
    declare(world, name)


def switch_off(world: World, *names: str, wait_ms: int = LONG_ENOUGH_MS) -> None:
    for name in names:
        world.crash(name)
    world.run_for(wait_ms)


def ids(world: World, *names: str) -> tuple[str, ...]:
    return tuple(world.hosts[name].settings.peer for name in names)


def wants_nodes(world: World, name: str = "h1") -> bool:
    return answer(world, name, AreNodesWanted()).is_wanted


def verdict(world: World, uids: dict[str, str], name: str = "h1", cluster: str = CLUSTER) -> RemovePeers | None:
    return answer(world, name, JudgeNodes(cluster, uids)).removal


def due(world: World, uids: dict[str, str], name: str = "h1") -> tuple[str, ...]:
    removal = verdict(world, uids, name)
    return removal.peers if removal else ()


def dial(world: World, name: str, *names: str) -> int:
    """Tell a host of these Nodes. Returns the pause until it wants the next list."""
    return answer(world, name, DialNodes({one: f"{one}:6783" for one in names})).ms
