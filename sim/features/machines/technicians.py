"""Technicians who keep replacing hardware, and scripts that repeat their commands on the hosts that know least."""

from collections.abc import Iterable
from typing import override

from ringipam.core.documents.kinds import MACHINES
from ringipam.core.durable import Change, PutDocument, PutRegistration
from ringipam.features.machines.requests import AddressMachine, PutMachine, RemoveMachine
from ringipam.model.lease import machine_id
from sim.assembly import World
from sim.checkers.base import Checker
from sim.faults.fault import crash_for
from sim.features.feature import TIMEOUT_MS, in_turn
from sim.features.machines.hardware import mac_of, machine_with
from sim.world.host import Host
from sim.world.requests import Request

PAUSE_MS = 1_200
AWAY_MS = 5_000
"""A daemon can be down for so long during a change, and miss it."""
SPARE_COMPUTERS = 3
"""So few that replaced hardware is also put back."""


class Technicians(Checker):
    world: World

    def __init__(self, world: World, numbers: Iterable[int], pool: str, since_ms: int, until_ms: int) -> None:
        super().__init__(world)
        self._rng = world.stream("technicians")
        self._pool = pool
        self._time = range(since_ms, until_ms)
        self._macs = {number: mac_of(number, 0) for number in numbers}
        """The hardware that each machine should have."""
        self._added: set[str] = set()
        """The MAC addresses among them for which `machine add` has succeeded."""
        self._hurried: set[tuple[str, str]] = set()
        """The hosts and MAC addresses for which `committed` has repeated a command."""
        world.watch(self)
        world.act_after(since_ms - world.loop.now, self._go_on)

    def _go_on(self) -> None:
        world, rng = self.world, self._rng
        if world.loop.now not in self._time:
            return
        world.act_after(1 + rng.below(2 * PAUSE_MS), self._go_on)
        if hosts := self._hosts():
            name, number = rng.pick(hosts), rng.pick(list(self._macs))
            if rng.chance(350 if self._macs[number] in self._added else 100):
                self._replace(name, number)
            else:
                self._repeat(name, self._macs[number])

    def _hosts(self) -> list[str]:
        return [host.name for host in self.world.hosts.values() if host.up and not host.stranger]

    def _replace(self, host: str, number: int) -> None:
        old = self._macs[number]
        self._added.discard(old)
        self._hurried = {(name, mac) for name, mac in self._hurried if mac != old}
        spares = (mac_of(number, hardware) for hardware in range(SPARE_COMPUTERS))
        mac = self._macs[number] = self._rng.pick([spare for spare in spares if spare != old])
        if self._rng.chance(400) and (other := self._rng.pick(self._hosts())) != host:
            crash_for(self.world, other, self._rng.below(AWAY_MS))
        if self._rng.chance(80):
            self.world.ask(host, RemoveMachine(machine_with(mac)))
        else:
            self.world.ask(host, PutMachine(machine_with(mac), mac))

    def _repeat(self, host: str, mac: str) -> None:
        if self.world.loop.now not in self._time or mac not in self._macs.values():
            return
        address = AddressMachine(machine_with(mac), self._pool, TIMEOUT_MS)
        if mac in self._added and self._rng.chance(600):
            self.world.ask(host, address)
        else:
            note = f"checked at {self.world.elapsed_ms}" if self._rng.chance(300) else None
            in_turn(self.world, host, PutMachine(machine_with(mac), mac, note), address)

    @override
    def answered(self, request: Request) -> None:
        verb = request.verb
        if isinstance(verb, PutMachine) and request.answer is None and verb.mac in {*self._macs.values()} - self._added:
            self._added.add(verb.mac)
            for host in self.world.hosts.values():
                if host.up and any(_lags(host, verb.mac)):
                    self.world.loop.after(self._rng.below(PAUSE_MS), self._repeat, host.name, verb.mac)

    @override
    def committed(self, host: Host, changes: tuple[Change, ...]) -> None:
        """The worst moment: a host has heard of new hardware from the lease or from the machine, and not from both."""
        if any(isinstance(change, PutRegistration | PutDocument) for change in changes):
            for mac in sorted(self._added):
                if (host.name, mac) not in self._hurried and sum(_lags(host, mac)) == 1:
                    self._hurried.add((host.name, mac))
                    self.world.loop.after(0, self._repeat, host.name, mac)

    @override
    def restarted(self, host: Host) -> None:
        for mac in self._macs.values():
            if any(_lags(host, mac)):
                self.world.loop.after(1, self._repeat, host.name, mac)


def _lags(host: Host, mac: str) -> tuple[bool, bool]:
    """Whether a host has stored other hardware in the leases of a machine, and whether in its document."""
    name, stored = machine_with(mac), host.disk.durable
    held = (registration.lease for registration in stored.register.values() if registration.held)
    leases = (lease for lease in held if lease.id == machine_id(name))
    versions = stored.documents.get(MACHINES.name(name), ())
    return any(lease.mac != mac for lease in leases), any(mac not in version.content for version in versions)
