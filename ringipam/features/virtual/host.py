"""Makes the kernel of this host agree with the core about virtual addresses (docs/groups.md).

Addresses are added with a lifetime, and renewed. So the kernel removes them if this daemon is killed, paused or stuck.
"""

from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import cache

import trio

from ringipam.api.leases import ClaimAddress
from ringipam.errors import RingIpamError
from ringipam.features.virtual.checks import Commands, Health, HookRunner
from ringipam.features.virtual.collector import collect_neighbours, version_of_groups
from ringipam.features.virtual.requests import GroupsToKeep, KeepGroups, ReadGroups
from ringipam.host import Host
from ringipam.host.upkeep import answer_to, going_on, logger, now_s, running
from ringipam.kernel.addresses import (
    VIRTUAL,
    Interface,
    Present,
    delete_address,
    keeps_tags,
    networks,
    preceding,
    put_address,
)
from ringipam.kernel.links import cut_off, index_of, is_running, links
from ringipam.kernel.netlink import Netlink
from ringipam.model.address import address_text
from ringipam.model.config import Config
from ringipam.model.health import Event
from ringipam.model.plan import Group
from ringipam.node.clock import next_round_s
from ringipam.server.questions import leases_of

KEEP_S = 0.1
"""How often the core is asked while there are groups."""
RETRY_S = 1.0
CHECK_S = 10.0
"""How often leases of deleted groups are looked for while there are no groups."""
RENEW_S = 0.4
"""A lifetime is renewed only if that makes it so much longer."""
LEFTOVER_S = 3.0
"""How long addresses of an earlier process may last."""
FAILED_S = 5.0, 300.0
"""How long another host should have a group after the kernel has refused an address. It doubles each time."""
LEASE_S = 2.0
"""How often leases of addresses are requested that were not made."""
LEASE_MS = 10_000


@asynccontextmanager
async def open_host(host: Host) -> AsyncIterator[None]:
    async with running() as nursery:
        if host.takes_addresses:
            maintainer = GroupMaintainer(host, nursery)
            host.warn_by(maintainer.warnings)
            host.on_reload.append(maintainer.reload)
            nursery.start_soon(maintainer.run)
            nursery.start_soon(collect_neighbours, host)
        yield


class GroupMaintainer:
    def __init__(self, host: Host, nursery: trio.Nursery) -> None:
        self._host = host
        self._netlink = host.table.netlink
        self._nursery = nursery
        self._commands = Commands(host.config.commands)
        self._hooks = HookRunner(nursery, self._commands)
        self._groups: Mapping[str, Group] = {}
        self._plan_version = b""
        self._plan = host.node.watch(version_of_groups)
        self._has_old_plan = True
        self._up: dict[Interface, str] = {}
        """The addresses that are up, and their groups."""
        self._allowed: set[str] = set()
        """The groups that this host should have."""
        self._until_s: dict[Interface, float] = {}
        """Until when each address may be up. After a pause of this process, others may have it."""
        self._repeats = 0
        self._health: dict[str, Health] = {}
        self._refused: dict[str, str] = {}
        """Group → why its addresses cannot be leased."""
        self._lease_due_s = 0.0
        self._unfit: dict[str, str] = {}
        """Group → why this host cannot have it now."""
        self._partly: dict[str, str] = {}
        """Group → why this host can have only some of its addresses."""
        self._failed: dict[str, tuple[str, float]] = {}
        """Group → why the kernel refused an address, and until when another host should have the group."""
        self._delay_s: dict[str, float] = {}
        """Group → how long it waits after the next refusal."""
        self._cut: set[int] = set()
        """The bridges that count as down, as their cards are."""
        self._cut_for: object = None
        """The reading of the addresses for which `_cut` was found."""
        self._fitting_s: dict[tuple[int, int], float] = {}
        """Address and its interface → since when that is known to be up."""
        self._leftover_until_s = now_s() + LEFTOVER_S

    def warnings(self) -> list[str]:
        return [
            *(f"the group {name} cannot get an address: {why}" for name, why in sorted(self._refused.items())),
            *(f"the group {name} cannot be up here: {why}" for name, (why, _) in sorted(self._failed.items())),
        ]

    def reload(self, config: Config) -> None:
        self._commands.lines = config.commands

    async def run(self) -> None:
        """Keep the addresses until cancelled. They outlive a short restart, as they have a lifetime."""
        while True:
            with going_on():  # otherwise the addresses end by themselves
                await self._read_groups()
                await self._keep()
            if self._groups or self._up:
                await trio.sleep(KEEP_S)
            else:
                await self._rest()

    async def _rest(self) -> None:
        """Wait for a group. Until then, there is little to look after."""
        is_busy = self._has_old_plan or now_s() < self._leftover_until_s + RETRY_S
        await self._plan.wait(next_round_s(RETRY_S) if is_busy else self._host.node.next_round_s(CHECK_S))

    async def _read_groups(self) -> None:
        """Read the groups of the address plan, and begin and end their health checks."""
        self._has_old_plan |= self._plan.take()
        if not self._has_old_plan:
            return
        plan = await answer_to(self._host.node, ReadGroups())
        self._has_old_plan = False
        if plan.version == self._plan_version:
            return
        before = self._groups
        self._plan_version = plan.version
        self._groups = plan.groups
        self._cut_for = None
        self._failed.clear()
        self._delay_s.clear()
        checks = {name: group.check for name, group in self._groups.items() if group.check is not None}
        known = {name: health.is_good for name, health in self._health.items()}
        for name in [name for name in self._health if before[name].check != checks.get(name)]:
            self._health.pop(name).scope.cancel()
        for name, check in checks.items():
            if name not in self._health:
                self._health[name] = Health(check, self._commands, known.get(name))
                self._nursery.start_soon(self._health[name].run)

    async def _keep(self) -> None:
        """Report what is configured, and configure what the core allows. Its times count from before the question."""
        asked_s = now_s()
        there = self._host.table.read()
        self._check_links(there)
        is_up = cache(lambda device: device not in self._cut and is_running(self._netlink, device))
        up = {place.address: place.device for place in self._up}
        devices = _devices(self._netlink, self._groups.values(), there, up, is_up)
        self._host.announcements.devices = {*devices.values(), *up.values()} - {0}
        tagged = {configured.interface for configured in there if configured.tag == VIRTUAL}
        present = {place.address for place in tagged}
        if not keeps_tags():
            present |= {configured.interface.address for configured in there} & devices.keys()
        self._find_unfit(devices, is_up)
        near = self._find_near(devices, is_up, asked_s)

        verb = KeepGroups(frozenset(present), tuple(sorted(self._unfit)), self._partly | self._unfit, near)
        answer = await answer_to(self._host.node, verb)
        if not {name for name, *_ in answer.up} <= self._groups.keys():
            self._has_old_plan = True  # a group was created or renamed: read the plan first
            return

        # If the plan names an interface that is missing, an address stays on the one that it has.
        devices = {address: device or up.get(address, 0) for address, device in devices.items()}
        wanted = {
            Interface(devices[address], address, prefix_len): (name, asked_s + left_ms / 1000)
            for name, address, prefix_len, left_ms in answer.up
            if devices.get(address)  # 0 if the interface is missing, and nothing if the group is new
        }
        self._note_allowed({name for name, _ in wanted.values()})
        self._configure(wanted, self._removable(tagged, devices), there)
        self._start_leasing(answer, near)
        if answer.repeats != self._repeats:
            self._repeats = answer.repeats
            self._host.announcements.repeat()

    def _check_links(self, there: Sequence[Present]) -> None:
        """Notice links that have changed, and bridges whose cards are down."""
        self._host.announcements.check_links()
        if there is not self._cut_for:
            self._cut = cut_off(links(self._netlink)) if self._groups else set()
            self._cut_for = there

    def _find_near(self, devices: Mapping[int, int], is_up: Callable[[int], bool], asked_s: float) -> frozenset[int]:
        """Return the addresses whose interface is up, and has been looked at since it came up.

        Otherwise a group that waits for an interface would be up before the core knows that it can search there.
        """
        fitting = ((address, device) for address, device in devices.items() if device and is_up(device))
        self._fitting_s = {place: self._fitting_s.get(place, asked_s) for place in fitting}
        return frozenset(at for (at, _), up_s in self._fitting_s.items() if self._host.surroundings.has_looked(up_s))

    def _note_allowed(self, allowed: set[str]) -> None:
        """Tell the hooks which groups are about to come and go."""
        self._tell("going_up", allowed - self._allowed)
        self._tell("going_down", self._allowed - allowed)
        self._allowed = allowed

    def _removable(self, tagged: set[Interface], planned: Collection[int]) -> set[Interface]:
        """Return the tagged addresses that this daemon may remove. One outside the plan may be another daemon's."""
        if now_s() < self._leftover_until_s:  # of the process before: the core can still renew them, and they end soon
            return set()
        unplanned = {place for place in tagged if place.address not in planned}
        if unplanned and not self._host.presence.is_alone():
            return tagged - unplanned
        return tagged

    def _configure(
        self, wanted: Mapping[Interface, tuple[str, float]], removable: set[Interface], there: Sequence[Present]
    ) -> None:
        """Remove, add and renew addresses, and tell the hooks. `wanted` has the group of each, and when it ends."""
        before = set(self._up.values())
        self._remove((removable | self._up.keys()) - wanted.keys())  # the kernel has ended some
        for place in preceding(there) & wanted.keys() & self._up.keys():
            delete_address(self._netlink, *place)
            self._until_s[place] = 0.0
        for place, (name, until_s) in wanted.items():
            self._put(place, name, until_s, there)
            if place in self._up:
                self._host.announcements.put(place, self._until_s[place], self._groups[name].listed)
        after = set(self._up.values())
        self._tell("up", after - before)
        self._tell("down", before - after)

    def _start_leasing(self, answer: GroupsToKeep, near: frozenset[int]) -> None:
        """Forget the refusals that have ended, and ask for the missing leases if that is due."""
        unleased = {holder.partition(":")[2] for holder, _, _ in answer.unleased}
        self._refused = {name: why for name, why in self._refused.items() if name in unleased}
        if answer.unleased and now_s() >= self._lease_due_s and len(near) == len(self._fitting_s):
            self._lease_due_s = now_s() + LEASE_S
            self._nursery.start_soon(self._lease, answer.unleased, near)

    def _find_unfit(self, devices: Mapping[int, int], is_up: Callable[[int], bool]) -> None:
        """Find the groups that this host cannot have: their check fails, or no address can be configured."""
        unfit = {name: health.reason for name, health in self._health.items() if not health.is_good}
        self._partly = {}
        for name, group in self._groups.items():
            missing = {}
            for address, _, device in group.placed:
                if not devices[address]:
                    missing[address] = f"there is no interface {device or f'in the network of {address_text(address)}'}"
                elif not is_up(devices[address]):
                    missing[address] = f"the interface for {address_text(address)} is down"
            if missing:
                where = unfit if len(missing) == len(group.placed) else self._partly
                where[name] = next(iter(missing.values()))
        self._failed = {name: (why, until_s) for name, (why, until_s) in self._failed.items() if now_s() < until_s}
        unfit |= {name: why for name, (why, _) in self._failed.items()}
        for name in unfit.keys() - self._unfit.keys():
            logger.info("the group %s cannot be up here: %s", name, unfit[name])
        self._unfit = unfit

    async def _lease(self, new: Collection[tuple[str, int, int]], near: Collection[int]) -> None:
        """Lease the addresses of groups inside the cluster's ranges, so that they are issued to nobody else.

        A new one must be `near`. Otherwise nobody would search for it, and another host could take it from a device.
        """
        self._refused = {}
        for holder, address, prefix_len in new:
            try:
                if address in near or any(lease.at == address for lease in await leases_of(self._host.node, holder)):
                    await self._host.node.ask(ClaimAddress(holder, address, prefix_len, LEASE_MS))
            except RingIpamError as error:
                self._refused[holder.partition(":")[2]] = error.message

    def _put(self, place: Interface, name: str, until_s: float, there: Sequence[Present]) -> None:
        """Add an address for whole seconds, or renew it. With less than one left, it ends by itself.

        The kernel counts the lifetime from the call. So a freeze after the clock was read extends it, which is why V2
        assumes that no freeze lasts longer than 2 s.
        """
        seconds = int(until_s - now_s())
        if seconds < 1 or (place in self._up and until_s < self._until_s[place] + RENEW_S):
            return
        is_new = place not in self._up
        try:
            put_address(self._netlink, *place, seconds, there)
        except OSError as error:
            delay_s = self._delay_s.get(name, FAILED_S[0])
            self._delay_s[name] = min(2 * delay_s, FAILED_S[1])
            self._failed[name] = f"{address_text(place.address)}: {error.strerror}", now_s() + delay_s
            return
        self._up[place], self._until_s[place] = name, until_s
        if is_new:
            logger.info("%s of group %s is up here", address_text(place.address), name)

    def _remove(self, places: Collection[Interface]) -> None:
        """Delete addresses that may no longer be up, also those of an earlier process."""
        for place in places:
            delete_address(self._netlink, *place)
        for place in [place for place in self._up if place in places]:
            name = self._up.pop(place)
            self._host.announcements.remove(place)
            logger.info("%s of group %s is down here", address_text(place.address), name)

    def _tell(self, event: Event, names: Collection[str]) -> None:
        for name in sorted(names):
            if (group := self._groups.get(name)) and group.hooks:
                self._hooks.tell(group.hooks, event, name, " ".join(group.addresses), self._unfit.get(name, ""))


def _devices(
    netlink: Netlink,
    groups: Collection[Group],
    there: Collection[Present],
    up: Mapping[int, int],
    is_up: Callable[[int], bool],
) -> dict[int, int]:
    """Return the interface for each address, or 0: the one that its group names, or else one in its network.

    If there are several, a running one is taken, and none is left without need. `up` has the present interfaces.
    """
    near = networks(there)
    devices: dict[int, int] = {}
    for address, _, name in (place for group in groups for place in group.placed):
        devices[address] = 0
        if name:
            with suppress(OSError):
                devices[address] = index_of(netlink, name)
        else:
            fitting = [
                (network.size, not is_up(device), device != up.get(address), device)
                for network, device in near
                if address in network.range
            ]
            devices[address] = min(fitting)[-1] if fitting else 0
    return devices
