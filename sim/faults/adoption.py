"""A host dies with claims and a block whose holders go on. After its removal, they and others ask for the addresses."""

from msgspec.structs import replace

from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, Release
from ringipam.model.lease import BLOCK, STATIC, Lease
from sim.assembly import World
from sim.checkers.rounds.adoption import AdoptedClaimsStay
from sim.faults import departures
from sim.faults.fault import A, Fault, Kind
from sim.faults.losses import may_lose
from sim.world.names import BRIDGE
from sim.world.requests import Request

CLAIMS = 3
COPIED_MS = 2_000
"""The time between the requests and the death of their host."""
TIMEOUT_MS = 2_000
ASKS = 8
"""How often each address is asked for afterwards, about once a second."""


def _adoption(world: World, fault: Fault) -> bool:
    found = departures.spare(world, fault)
    if not found or not may_lose(world):
        return False
    if not any(isinstance(checker, AdoptedClaimsStay) for checker in world.checkers):
        world.watch(AdoptedClaimsStay(world))
    name, holder = found[0].name, f"{BRIDGE}-left-{fault.at_ms}"
    requests = [world.ask(name, Allocate(f"{holder}-{number}", None, TIMEOUT_MS, STATIC)) for number in range(CLAIMS)]
    requests.append(world.ask(name, AllocateBlock(holder, world.address_range.bits - 2, None, TIMEOUT_MS)))
    world.loop.after(COPIED_MS, _die, world, fault, name, requests)
    return False  # nothing has failed yet


def _die(world: World, fault: Fault, name: str, requests: list[Request]) -> None:
    if not departures.remove_dead(world, fault, name):
        return
    world.disturbed()
    world.mark(f"fault {fault.kind}")
    rng = world.stream(f"holders of {name}")
    leases = [request.answer.lease for request in requests if isinstance(request.answer, Leased)]
    for lease in leases:
        for number in range(ASKS):
            delay_ms = fault.for_ms // 4 + 1_000 * number + rng.below(2_000)
            world.loop.after(delay_ms, _ask, world, lease, rng.below(1_000), rng.below(100))


def _ask(world: World, lease: Lease, host_drawn: int, drawn: int) -> None:
    """The holder claims its address on some host, somebody else does, or an operator releases it."""
    members = world.members()
    name = members[host_drawn % len(members)].name
    claim = ClaimAddress(lease.id, lease.at, world.range_of(lease.at).prefix_len, TIMEOUT_MS)
    if drawn < 10:
        world.ask(name, Release(lease.id, lease.at, lease.lease))
    elif drawn < 50 or lease.class_ == BLOCK:
        world.ask(name, replace(claim, id=f"{lease.id}-rival-{world.loop.now}"))
    else:
        request = world.ask(name, claim)
        if drawn < 75:
            world.loop.after(drawn - 50, world.cancel, request)


KINDS: dict[str, Kind] = {
    "adoption": Kind(
        A,
        _adoption,
        "a host dies with claims and a block; after its removal, their holders and others ask for them",
        None,
        apart=True,
    )
}
