"""Virtual addresses in runs with all features: their kernels, and what operators do to groups."""

from collections.abc import Iterator
from typing import Any, Literal, override

from ringipam.api.leases import ClaimAddress
from ringipam.core.holders.kinds import virtual
from ringipam.core.holders.kinds.virtual import CHANGING
from ringipam.core.rng import Rng
from ringipam.features.virtual import leases, voters
from ringipam.features.virtual.requests import Drain, GroupsToKeep, KeepGroups, MoveGroup
from ringipam.model.address import Range, address_text
from ringipam.model.lease import MODE, group_id
from ringipam.model.plan import AVAILABLE, Group, Plan
from sim.assembly import World
from sim.checkers.holders.use import EachAddressHasOneUser, Use
from sim.faults.fault import Fault
from sim.faults.situations import MODE_AVAILABLE
from sim.features.feature import LEASE_MS, Feature
from sim.features.virtual.daemon import Kernels
from sim.world.host import Host
from sim.world.requests import Request

GROUPS = ("web", "db", "api")


class GroupKernels(Kernels):
    """Also leases the addresses of groups, as they lie inside the ranges."""

    keep_ms = 200  # for the speed of the simulation

    def __init__(self, world: World, uses: EachAddressHasOneUser) -> None:
        super().__init__(world)
        self._uses = uses
        self._lease_ms: dict[str, int] = {}
        uses.sources.append(self.users)
        uses.shares["group"] = self._is_shared

    @override
    def answered(self, request: Request) -> None:
        super().answered(request)
        answer: Any = request.answer
        if not isinstance(request.verb, KeepGroups) or not isinstance(answer, GroupsToKeep):
            return
        now = self.world.loop.now
        if answer.unleased and now >= self._lease_ms.get(request.host, 0):
            self._lease_ms[request.host] = now + LEASE_MS
            self.world.loop.after(1, self._lease, request.host, answer.unleased)

    @override
    def rebooted(self, host: Host) -> None:
        self.until.get(host.name, {}).clear()

    def _lease(self, host: str, new: list[tuple[str, int, int]]) -> None:
        for holder, address, prefix_len in new:
            if not self.world.wanted(host, holder):
                self.world.ask(host, ClaimAddress(holder, address, prefix_len, 10_000))

    @override
    def configured(self, name: str, address: int, *, is_new: bool) -> None:
        if is_new:
            self.world.mark("a group has an address")
            self._uses.begins(self._use(name, address))

    def _use(self, name: str, address: int) -> Use:
        return Use("group", group_id(self.group_of[name, address]), name, Range(address, address + 1))

    def users(self, address: int) -> Iterator[Use]:
        return (self._use(name, address) for name in self.up(address))

    def _is_shared(self, new: Use, old: Use) -> bool:
        """Whether a group may be up on two hosts: in mode `available`, according to the one that knows it better.

        A change to `majority` holds once every member has stored it. Until then, a host that has not heard of it acts
        as before, and no protocol can stop that. A host that has heard of it must not bring the group up a second time.
        """
        leases = [
            change
            for name in (new.host, old.host)
            if (change := self.world.hosts[name].disk.durable.register.get(new.span.start)) is not None
        ]
        latest = max(leases, key=lambda change: change.stamp, default=None)
        mode = latest.lease.labels.get(MODE) if latest is not None else AVAILABLE
        known = self.world.hosts[new.host].disk.durable.register.get(new.span.start)
        is_unaware = mode == CHANGING and known is not None and known.lease.labels.get(MODE) == AVAILABLE
        if mode == AVAILABLE or is_unaware:
            return self.world.excuse("a group is in mode `available`")
        return bool(self.world.doubts.forgetful) and self.world.excuse("a voter with an old disk can vote twice")


def _with_groups(rng: Rng, world: World, plan: Plan) -> Plan:
    """A group can have any address, also one that somebody uses."""
    if world.elapsed_ms < world.groups_from_ms:
        return plan
    whole = world.address_range
    groups, free = {}, rng.shuffled(range(whole.issuable.start, whole.issuable.end))
    for name in GROUPS:
        if rng.chance(600):
            mode: Literal["majority", "available"] = "majority"
            if not rng.chance(500) and world.allows(MODE_AVAILABLE):
                mode = "available"
            addresses = tuple(f"{address_text(free.pop())}/{whole.prefix_len}" for _ in range(rng.between(1, 2)))
            groups[name] = Group(addresses, mode=mode, failback=rng.chance(700), prefer=rng.pick(["", *world.hosts]))
    return Plan(plan.pool, groups)


def _group(world: World, fault: Fault, kernels: GroupKernels) -> None:
    """Move a group, drain a host for a while, or let a health check fail there."""
    name = fault.hosts[0]
    match fault.strength % 3:
        case 0:
            world.ask(name, MoveGroup(GROUPS[fault.for_ms % 3], fault.hosts[-1]))
        case 1:
            world.ask(name, Drain())
            world.loop.after(fault.for_ms, world.ask, name, Drain(on=False))
        case _:
            kernels.unfit[name] = GROUPS[: 1 + fault.for_ms % 3]
            world.loop.after(fault.for_ms, kernels.unfit.pop, name, None)


FEATURE = Feature(
    GroupKernels,
    "group",
    "a group is moved, a host is drained, or a health check fails",
    _group,
    faults_max=4,
    situations=("a group has an address",),
    extend_plan=_with_groups,
    short=((virtual, "UNUSED_MS", 4_000), (leases, "CHECK_MS", 1_000), (voters, "LOST_MS", 12_000)),
)
