"""Puts the table of the pods into every plan, but only in runs that have pods (daemon.py). Others draw nothing."""

from msgspec.structs import replace

from ringipam.core.rng import Rng
from ringipam.model.plan import Plan
from sim.assembly import World
from sim.features.feature import Feature
from sim.features.pods.moving import MovingPods


def _with_table(rng: Rng, world: World, plan: Plan) -> Plan:
    pods = next((checker for checker in world.checkers if isinstance(checker, MovingPods)), None)
    return plan if pods is None else replace(plan, tables=pods.tables)


FEATURE = Feature(lambda *_: None, extend_plan=_with_table)
