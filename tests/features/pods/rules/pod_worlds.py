"""Simulated clusters whose pods ask as CNI and features/pods/host.py do."""

from typing import Any

from support.verbs import answer, answer_or_refusal
from support.worlds import world_of

from ringipam.api.cluster import Apply
from ringipam.api.leases import AllLeased, Allocate, AllocateAll, Release
from ringipam.api.request import Answer
from ringipam.errors import RingIpamError
from ringipam.features.pods.requests import ChooseKept, Chosen, NoteKept, ShowKept
from ringipam.model.address import parse_cidr
from ringipam.model.attachment import INTERFACE, NAMESPACE, NETWORK, POD, SAME, SET
from ringipam.model.lease import VIA
from ringipam.model.plan import read_plan
from sim.assembly import World

SUBNET = "10.0.0.0/28"
KEEP = {"keep": {"databases": {"pods": ["db/pg-*"], "for": "24h"}}}


def keeping(plan: dict[str, Any] = KEEP, hosts: int = 3, address_range: str = "10.0.0.0/24", **more: bool) -> World:
    world = world_of(hosts, address_range=address_range, **more)
    apply(world, plan)
    return world


def apply(world: World, plan: dict[str, Any], host: str = "h1") -> Any:
    found = answer(world, host, Apply(read_plan(plan)))
    assert not isinstance(found, RingIpamError), found
    world.run_for(2_000)
    return found


def request(container: str, pod: str = "pg-0", subnet: str = SUBNET) -> AllocateAll:
    labels = {VIA: "cni", NETWORK: "pods", INTERFACE: "eth0", SET: "0", NAMESPACE: "db", POD: pod}
    return AllocateAll((Allocate(container, parse_cidr(subnet), 5_000, labels=labels, same=SAME),), 5_000)


def add(world: World, host: str, container: str, pod: str = "pg-0", subnet: str = SUBNET) -> Answer:
    chosen = answer_or_refusal(world, host, ChooseKept(request(container, pod, subnet)))
    found = answer_or_refusal(world, host, chosen.verb) if isinstance(chosen, Chosen) else chosen
    if isinstance(found, AllLeased):
        answer(world, host, NoteKept(tuple(one.lease for one in found.leased if one.new)))
    return found


def start(world: World, host: str, container: str, pod: str = "pg-0", subnet: str = SUBNET) -> str:
    """Return the address of a pod, once the other hosts have had time to hear of it."""
    found = add(world, host, container, pod, subnet)
    assert isinstance(found, AllLeased), found
    world.run_for(1_000)
    return str(found.leases[0].address)


def stop(world: World, host: str, container: str) -> None:
    answer(world, host, Release(container))


def kept(world: World, host: str = "h1") -> list[tuple[str, str]]:
    found: Any = answer(world, host, ShowKept())
    return [(one["service"], one["address"]) for one in found["kept"]]
