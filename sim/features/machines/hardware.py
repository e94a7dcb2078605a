"""No DHCP server gives the address of a running machine to other hardware of that machine (safety.md S30).

Operators follow docs/machines.md. They switch hardware off before they replace or remove it, and on once `machine add`
has succeeded for it. If a change to other hardware has failed before, `machine address` must succeed on that host too.
The hardware then takes the addresses that a server offers. Replaced hardware can run again for another purpose at any
time, and would take what it is offered too.
"""

from collections.abc import Callable, Mapping
from typing import override

from ringipam.api.leases import Leased, Release
from ringipam.features.machines.requests import AddressMachine, PutMachine, RemoveMachine
from ringipam.model.address import address_text
from ringipam.model.lease import machine_of
from sim.assembly import World
from sim.checkers.base import Checker
from sim.world.requests import Request


def mac_of(number: int, hardware: int) -> str:
    """Return the MAC address of one of the computers that are the machine with this number in turn."""
    return f"02:00:00:00:{hardware:02}:{number:02}"


def machine_with(mac: str) -> str:
    return f"m{int(mac[-2:], 16)}"


class RunningHardwareKeepsItsAddress(Checker):
    def __init__(self, world: World, offers: Mapping[str, Mapping[int, str]]) -> None:
        super().__init__(world)
        self.is_excused: Callable[[str, int], bool] = lambda server, address: False
        """Whether docs/safety.md allows that a server gives an address to other hardware now."""
        self._offers = offers
        self._running: dict[str, set[int]] = {}
        """MAC address → the addresses that it has taken."""
        self._changes: list[Request] = []
        self._added: dict[tuple[str, str], Request] = {}
        """Host and MAC address → the last `machine add` that has succeeded."""
        world.watch(self)

    @override
    def asked(self, request: Request) -> None:
        if isinstance(request.verb, PutMachine | RemoveMachine | Release):
            self._changes.append(request)
            self._running = {mac: addresses for mac, addresses in self._running.items() if not _stops(request, mac)}

    @override
    def answered(self, request: Request) -> None:
        verb, answer = request.verb, request.answer
        if isinstance(verb, PutMachine) and answer is None:
            self._added[request.host, verb.mac] = request
            if all(change.answered_ms is not None and change.answer is None for change in self._against(verb.mac)):
                self._switch_on(request, verb.mac)
        elif isinstance(verb, AddressMachine) and isinstance(answer, Leased):
            added = self._added.get((request.host, answer.lease.mac))
            if added is not None and request.number > added.number:
                self._switch_on(added, answer.lease.mac)

    def _against(self, mac: str) -> list[Request]:
        return [change for change in self._changes if _stops(change, mac)]

    def _switch_on(self, added: Request, mac: str) -> None:
        """Not if somebody has asked for other hardware meanwhile."""
        changes = self._against(mac)
        if any(change.open or (change.answered_ms or change.asked_ms) >= added.asked_ms for change in changes):
            return
        if near := [offers for name, offers in self._offers.items() if self._ring(name) == self._ring(added.host)]:
            addresses = (address for offers in near for address, offered_to in offers.items() if offered_to == mac)
            self._running.setdefault(mac, set()).update(addresses)

    def _ring(self, host: str) -> str:
        return self.world.hosts[host].disk.durable.meta.get("cluster", "")

    def offered(self, server: str, address: int, mac: str) -> None:
        """A server begins to offer an address."""
        for running, addresses in self._running.items():
            if running == mac:
                addresses.add(address)
            elif address in addresses and machine_with(running) == machine_with(mac):
                if not self.is_excused(server, address):
                    self.fail(f"{server} offers {address_text(address)} to {mac}, while {running} is running with it")
                addresses.remove(address)


def _stops(request: Request, mac: str) -> bool:
    """Whether operators switch this hardware off before a request."""
    verb, name = request.verb, machine_with(mac)
    if isinstance(verb, Release):
        return machine_of(verb.id) == f"machine:{name}"
    return verb == RemoveMachine(name) or (isinstance(verb, PutMachine) and verb.name == name and verb.mac != mac)
