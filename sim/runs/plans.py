"""What operators change while all features are used (sim/runs/features.py): the plan, and what features add."""

from collections.abc import Callable, Sequence

from ringipam.api.cluster import Apply, Prime
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, Reconcile, Release
from ringipam.core.rng import Rng
from ringipam.model.address import address_text
from ringipam.model.plan import GROUP_PREFIX, POOL_PREFIX, Plan, Pool
from sim.assembly import Features, World
from sim.faults.fault import A, Fault, Kind, cut_for
from sim.faults.situations import OVERLAPS
from sim.features import mixed
from sim.features.feature import TIMEOUT_MS, Feature, in_turn
from sim.world.cluster import START_MS
from sim.world.names import BRIDGE, PRINTER

PARTED_MS = 8_000
BEGIN_MS = 6_000
"""The first plan is applied then, or as soon as there is a ring."""
BLOCK_MS = 30_000
"""How long a block stays at least."""
FIRST_NAME = "office"
"""Later plans rename the pool of devices, in runs with small limits: only there does a plan need several messages."""


def _rng(world: World, fault: Fault, host: str) -> Rng:
    """It depends on the fault alone, so that leaving out others changes nothing."""
    return world.stream(f"{fault.kind} {fault.at_ms} {fault.strength} {host}")


def _plan(world: World, fault: Fault, features: Features) -> None:
    """Apply a plan on one host, or two different ones on two hosts at the same time, perhaps while they are parted."""
    is_first = world.loop.now - START_MS <= BEGIN_MS + 1
    may_overlap = world.allows(OVERLAPS)
    if not may_overlap and _is_under_way(world):
        return
    if fault.strength % 3 == 0 and not is_first:
        _part(world, fault)
    of_devices = FIRST_NAME if is_first and world.small_limits else PRINTER
    for name in fault.hosts[: 1 + fault.strength % 2 * may_overlap]:
        if world.hosts[name].up:
            in_turn(world, name, Prime(TIMEOUT_MS), Apply(drawn(_rng(world, fault, name), world, of_devices)))


def _is_under_way(world: World) -> bool:
    """Whether the last `apply` has not ended, or some member has not caught up with it."""
    if any(request.open and isinstance(request.verb, Prime | Apply) for request in world.requests.values()):
        return True
    stored = (host.disk.durable.documents for host in world.members())
    plans = [
        {name: documents[name] for name in documents if name.startswith((POOL_PREFIX, GROUP_PREFIX))}
        for documents in stored
    ]
    return any(plan != plans[0] for plan in plans)


def _part(world: World, fault: Fault) -> None:
    """Part the network between the hosts of a fault until others have had time to issue what one side gave up."""
    world.mark("a plan was changed while hosts were parted")
    names = _rng(world, fault, "sides").shuffled(list(world.hosts))
    side = {fault.hosts[0], *names[: len(names) // 2]} - {fault.hosts[-1]}
    inside = [name for name in names if name in side]
    for name in inside:
        for other in [other for other in names if other not in inside]:
            cut_for(world, name, other, PARTED_MS + fault.for_ms)


def drawn(rng: Rng, world: World, of_devices: str) -> Plan:
    """Each pool is an eighth of the range. `of_devices` is the name of the last one."""
    whole = world.address_range
    eighths = [f"{address_text(whole.start + n * whole.size // 8)}/{whole.prefix_len + 3}" for n in range(8)]
    # Most changes of a plan leave the pools where they are.
    first, second, third, *_ = (rng if rng.chance(350) else world.stream("pools")).shuffled(eighths[1:7])
    pools = {of_devices: Pool(eighths[7], managed=False)}
    if rng.chance(800):
        pools["public"] = Pool(
            first, announce=("arp",), standby=rng.between(1, 2), test=address_text(whole.start), release_after_s=5.0
        )
    if rng.chance(850):
        pools["metal"] = Pool(second, announce=("dhcp",))
    if rng.chance(300):
        pools["pods"] = Pool(third)
    plan = Plan(pools)
    for feature in mixed():
        if feature.extend_plan is not None:
            plan = feature.extend_plan(rng, world, plan)
    return plan


def _block(world: World, fault: Fault, features: Features) -> None:
    """Lease a block of four addresses for a network of containers, and release it much later."""
    name, holder = fault.hosts[0], f"{BRIDGE}-{fault.at_ms}"
    world.ask(name, AllocateBlock(holder, world.address_range.bits - 2, None, TIMEOUT_MS))
    world.loop.after(BLOCK_MS + 4 * fault.for_ms, world.ask, name, Release(holder))


def _printer(world: World, fault: Fault, features: Features) -> None:
    """Claim an address for a device by hand."""
    whole = world.address_range
    address = whole.range.end - 2 - fault.strength % (whole.size // 8 - 1)
    verb = ClaimAddress(f"{PRINTER}-{fault.at_ms}", address, whole.prefix_len, TIMEOUT_MS)
    world.ask(fault.hosts[0], verb)


def _claimed(world: World, fault: Fault, features: Features) -> None:
    """Allocate an address for a virtual machine, claim it so that it stays, and reconcile without naming it."""
    name, holder = fault.hosts[0], f"{BRIDGE}-of-{fault.at_ms}"
    labels = {"for": holder}
    request = world.ask(name, Allocate(holder, None, TIMEOUT_MS, labels=labels))

    def claim() -> None:
        if isinstance(request.answer, Leased):
            lease = request.answer.lease
            again = ClaimAddress(holder, lease.at, lease.prefix_len, TIMEOUT_MS, labels=labels)
            in_turn(world, name, again, Reconcile(frozenset(), 0, labels))

    world.loop.after(fault.for_ms // 4, claim)
    world.loop.after(TIMEOUT_MS + fault.for_ms, world.ask, name, Release(holder))


def changes(rng: Rng, hosts: Sequence[str], quiet_ms: int, faulty_ms: int) -> list[Fault]:
    """Draw the changes of one run."""
    found = [_drawn(rng, "plan", hosts, BEGIN_MS, BEGIN_MS + 1)]
    since_ms, until_ms = max(BEGIN_MS + 3_000, quiet_ms), quiet_ms + faulty_ms
    found += [_drawn(rng, "block", hosts, BEGIN_MS + 2_000, since_ms) for _ in range(rng.below(4))]
    for feature in mixed():
        found += [
            _drawn(rng, feature.fault, hosts, since_ms + 1_000, since_ms + 7_000) for _ in range(feature.early_faults)
        ]
    of_features = [(feature.fault, feature.faults_max) for feature in mixed() if feature.fault]
    for kind, most in [("plan", 4), *of_features, ("printer", 2)]:
        found += [_drawn(rng, kind, hosts, since_ms, until_ms) for _ in range(rng.below(most + 1))]
    return [*found, _drawn(rng, "claimed", hosts, since_ms, until_ms)]


def _drawn(rng: Rng, kind: str, hosts: Sequence[str], since_ms: int, until_ms: int) -> Fault:
    at_ms = since_ms + rng.below(max(1, until_ms - since_ms))
    return Fault(at_ms, kind, tuple(rng.shuffled(hosts)[:2]), rng.between(50, 12_000), rng.between(0, 30))


def _change(carry_out: Callable[[World, Fault, Features], None]) -> Callable[[World, Fault], bool]:
    """Return a fault that is none for the network: limits of time still apply."""

    def strike(world: World, fault: Fault) -> bool:
        if world.features is not None:
            world.mark(f"fault {fault.kind}")
            carry_out(world, fault, world.features)
        return False

    return strike


def _of_feature(feature: Feature) -> Callable[[World, Fault, Features], None]:
    return lambda world, fault, features: feature.strike(world, fault, features.daemons[feature.fault])


KINDS: dict[str, Kind] = {
    name: Kind(A, _change(carry_out), f"with `--features`: {does}", apart=True, mixed=True)
    for name, carry_out, does in [
        ("plan", _plan, "an operator applies another address plan, or two do so at once"),
        *((feature.fault, _of_feature(feature), feature.does) for feature in mixed() if feature.fault),
        ("block", _block, "a network of containers gets a block, and keeps it for long"),
        ("printer", _printer, "a device gets an address by hand"),
        ("claimed", _claimed, "an allocated address is claimed, and `reconcile` does not name it"),
    ]
}
