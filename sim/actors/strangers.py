"""Other devices in the network of the simulated hosts, which take, keep and give up addresses (safety.md S37).

Each host's daemon searches for them as the core asks, and hears when one takes an address. It also reports the
addresses on its own interfaces. Devices ask the network first, too, so they take none that is in use.
"""

from typing import Any, override

from ringipam.api.host import LookAround, ToSearch
from ringipam.api.leases import AllocateBlock, ClaimAddress
from ringipam.core.unleased.address_reports import OWN
from ringipam.model.address import Range, address_text, parse_cidr
from sim.assembly import World
from sim.checkers.base import Checker, answers
from sim.checkers.holders.use import EachAddressHasOneUser
from sim.faults.situations import DEVICES
from sim.world.requests import Request

NETWORK = parse_cidr("10.0.0.0/27")
"""The hosts are in a part of their range."""
DEVICES_MAX = 4
CHANGE_MS = 4_000
SEARCH_MS = 300
RETRY_MS = 500
ANSWER = "02:00:5e:00:00:01 on eth0"


class NobodyGetsTheAddressOfADevice(Checker):
    def __init__(self, world: World, uses: EachAddressHasOneUser) -> None:
        super().__init__(world)
        self._rng = world.stream("devices")
        self._uses = uses
        self._taken: dict[int, int] = {}
        """Address of a device → since when it has that."""
        self._lives: dict[str, int] = {}
        """The life of each host whose daemon looks around."""
        self._watched_ms: dict[str, int] = {}
        """Since when each core knows its network."""
        world.watch(self)
        if world.allows(DEVICES):
            world.loop.after(1, self._change)
        for name in world.hosts:
            world.loop.after(1, self._begin, name)

    def _change(self) -> None:
        """A device takes an address that nobody uses, or gives one up."""
        self.world.loop.after(CHANGE_MS, self._change)
        if self._taken and (len(self._taken) == DEVICES_MAX or self._rng.chance(400)):
            del self._taken[self._rng.pick(sorted(self._taken))]
            return
        address = self._rng.between(NETWORK.issuable.start, NETWORK.issuable.end - 1)
        if address not in self._taken and not any(self._uses.users(Range(address, address + 1))):
            self._taken[address] = self.world.loop.now
            for name in self._watched_ms:  # it announces itself
                self._tell(name, {address: ANSWER})

    # ── the daemons ──────────────────────────────────────────────────────────────────────────────

    def _begin(self, name: str) -> None:
        """Start the daemon's part if the daemon is new."""
        self.world.loop.after(RETRY_MS, self._begin, name)
        host = self.world.hosts[name]
        if host.up and self._lives.get(name) != host.life:
            self._lives[name] = host.life
            self._watched_ms.pop(name, None)
            self._tell(name, {})

    def notice(self, name: str) -> None:
        """The kernel tells the daemon of a host that an address has come or gone."""
        if name in self._watched_ms:
            self._tell(name, {})

    def _tell(self, name: str, found: dict[int, str]) -> None:
        if self.world.hosts[name].up:
            spare = frozenset(self._uses.on_interfaces.get(name, ()))
            own = dict.fromkeys(sorted((*spare, *self._uses.gateways_on(name))), OWN)
            self.world.ask(name, LookAround((NETWORK,), (), own, found, spare=spare))

    def _searched(self, name: str, life: int, addresses: list[int]) -> None:
        if self.world.hosts[name].life == life:
            self._tell(name, {at: ANSWER if at in self._taken else "" for at in addresses})

    @override
    def answered(self, request: Request) -> None:
        answer: Any = request.answer
        if isinstance(request.verb, LookAround):
            life, search = self.world.hosts[request.host].life, []
            if isinstance(answer, ToSearch):  # otherwise the disk fails
                self._watched_ms.setdefault(request.host, self.world.loop.now)
                search = list(answer.search)
            else:
                self._watched_ms.pop(request.host, None)
            self.world.loop.after(SEARCH_MS, self._searched, request.host, life, search)
            return
        if self._lives.get(request.host) != self.world.hosts[request.host].life:
            return  # its daemon has not begun yet
        known_ms = min(request.asked_ms - SEARCH_MS, self.world.loop.now)
        for verb, leased in answers(request):
            # A block with a subnet of its own is claimed like an address. Containers in it get none of a device.
            runs_already = isinstance(verb, AllocateBlock) and verb.subnet is not None
            runs_already |= isinstance(verb, ClaimAddress) and not verb.is_new
            if not leased.new or runs_already or self._watched_ms.get(request.host, known_ms) >= known_ms:
                continue
            for address in range(*leased.lease.span):
                if self._taken.get(address, known_ms) < known_ms:
                    self.fail(f"{leased.lease.id} on {request.host} got {address_text(address)}, which a device has")
