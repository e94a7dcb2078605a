"""All features in one world: groups, spare addresses, machines with DHCP and a second ring, beside the usual users.

The ranges are small, so that addresses run short, and whoever wants one meets those who have them. Each feature adds
the parts of a host that the core lacks (its `mixed.py`). What operators change is a fault (sim/runs/plans.py), so
that a failing run can be shortened.
"""

from ringipam.api.leases import Allocate
from ringipam.core.rng import Rng
from sim.actors.gateways import NamedGateways
from sim.actors.operators import Operators
from sim.actors.regrets import (
    RemovedCoordinatorChangesNoLease,
    UnheardRemovalIsInDoubt,
    UnheardTakeoverIsWithheld,
    WaveringUser,
)
from sim.actors.strangers import NobodyGetsTheAddressOfADevice
from sim.actors.unlucky import UnluckyUser
from sim.assembly import Features, World
from sim.checkers.holders.promises import (
    FormerUsersStay,
    OldDataIsVerified,
    RecoveryKeepsWhatWasTold,
    RecoverySparesTheLiving,
)
from sim.checkers.holders.use import EachAddressHasOneUser
from sim.checkers.plan.renames import RenamedPoolStaysClosed
from sim.faults.situations import DEVICES, TWO_RINGS
from sim.features import mixed
from sim.features.feature import TIMEOUT_MS
from sim.plan import Plan

RANGES = ("10.0.0.0/27", "10.0.0.0/26", "10.0.0.0/26")
SECOND_RING = 300
"""The share of seeds, in per mille, in which the last two hosts have formed a ring of their own."""
SECOND_RING_STREAM = 8_723
GATEWAYS = 400
"""The share of seeds, in per mille, in which hosts take named gateways. These keep many addresses from others."""
GATEWAYS_STREAM = 2_352
REGRETS = 300
"""The share of seeds, in per mille, in which commands are interrupted and people change their minds."""
REGRETS_STREAM = 1_649
USER_AT_MS = 9_000
"""When each host of a second ring gives an address to a user who keeps it until the rings are joined."""


def add_features(world: World, plan: Plan) -> Features:
    """Give a world the daemons of all features, and their users, operators and checkers."""
    apart = second_ring(plan)
    world.orders = Operators(world, apart)
    uses = EachAddressHasOneUser(world)
    world.watch(uses)
    world.watch(OldDataIsVerified(world, uses))
    world.watch(FormerUsersStay(world, uses, apart))
    world.watch(RecoverySparesTheLiving(world))
    world.watch(RecoveryKeepsWhatWasTold(world, uses))
    world.watch(RenamedPoolStaysClosed(world))
    daemons = {feature.fault: feature.daemons(world, uses) for feature in mixed()}
    devices = NobodyGetsTheAddressOfADevice(world, uses)
    UnluckyUser(world, uses)
    until_ms = world.loop.now + plan.users_end_ms
    for feature in mixed():
        feature.users(world, plan.seed, world.loop.now + USER_AT_MS, until_ms)
    if Rng(plan.seed ^ GATEWAYS_STREAM).chance(GATEWAYS) and world.allows(DEVICES):
        NamedGateways(world, uses, devices.notice, until_ms)
    if (regrets := Rng(plan.seed ^ REGRETS_STREAM)).chance(REGRETS):
        WaveringUser(world, uses, USER_AT_MS)
        if plan.faults == "swarm" and not apart and not plan.keeps_assumptions:
            if regrets.chance(400):
                UnheardRemovalIsInDoubt(world, uses, USER_AT_MS)
            elif regrets.chance(400):
                RemovedCoordinatorChangesNoLease(world, USER_AT_MS)
            elif regrets.chance(400):
                UnheardTakeoverIsWithheld(world, USER_AT_MS)
    for name in apart:
        world.loop.after(USER_AT_MS, world.ask, name, Allocate(f"user:of-{name}", None, TIMEOUT_MS))
    world.features = Features(uses, daemons)
    return world.features


def second_ring(plan: Plan) -> tuple[str, ...]:
    """The hosts that form a second ring, if there is one."""
    is_drawn = Rng(plan.seed ^ SECOND_RING_STREAM).chance(SECOND_RING)
    exists = plan.features and plan.hosts > 3 and (plan.damage == TWO_RINGS if plan.keeps_assumptions else is_drawn)
    last = (f"h{plan.hosts - 1}", f"h{plan.hosts}") if exists else ()
    return tuple(name for name in last if name not in plan.without)
