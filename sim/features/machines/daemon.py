"""Machines that get their addresses from DHCP servers on simulated hosts, with faults of their own (S30)."""

from typing import Any, override

from ringipam.api.cluster import Apply, Prime, RemovePeers
from ringipam.api.leases import Leased
from ringipam.core.rng import Rng
from ringipam.errors import RingIpamError
from ringipam.features.machines.requests import AddressMachine, DhcpChanges, PutMachine, RemoveMachine, ServeDhcp
from ringipam.model.address import Cidr, address_text, parse_cidr
from ringipam.model.lease import MAC_LABEL
from ringipam.model.plan import Plan, Pool
from sim.assembly import World
from sim.checkers import Checker, Violation
from sim.features.machines.hardware import RunningHardwareKeepsItsAddress, mac_of
from sim.world.requests import Request

POOL = "metal"
SPAN = parse_cidr("10.0.0.0/29")
"""Small, so that addresses soon get other machines."""
MACHINES = 8
SLOWEST_MS = 400
"""How long a DHCP server may take to read its changes."""
KNOWN_MS = 5_000
"""After this time, all other hosts know of a new server."""
TIMEOUT_MS = 8_000
SETTLE_MS = 90_000


class Servers(Checker):
    """The DHCP server of some hosts. It goes on while its daemon is down or restarts.

    Checks that no address is offered to two interfaces, and that each server offers what was promised to a user.
    """

    world: World

    def __init__(self, world: World, rng: Rng, *names: str) -> None:
        super().__init__(world)
        self.offers: dict[str, dict[int, str]] = {name: {} for name in names}
        """Host → address → MAC address."""
        self.networks: dict[str, tuple[Cidr, ...]] = dict.fromkeys(names, (SPAN,))
        """Where each server runs. Its operator can stop and start it."""
        self.rng = rng
        self._begun_ms: dict[str, int] = {}
        """Since when each server serves the pool."""
        self._lives: dict[str, int] = {}
        self.hardware = RunningHardwareKeepsItsAddress(world, self.offers)
        world.watch(self)
        for name in names:
            world.loop.after(1, self._serve, name)

    def _serve(self, name: str) -> None:
        """Start the daemon's part if the daemon is new."""
        self.world.loop.after(500, self._serve, name)
        host = self.world.hosts[name]
        if host.up and self._lives.get(name) != host.life:
            self._lives[name] = host.life
            self.world.ask(name, ServeDhcp(self.networks[name], 0))

    @override
    def answered(self, request: Request) -> None:
        answer: Any = request.answer
        if isinstance(request.verb, ServeDhcp) and isinstance(answer, DhcpChanges):
            life = self.world.hosts[request.host].life
            self.world.loop.after(self.rng.below(SLOWEST_MS), self._carry_out, request.host, life, answer)
        elif isinstance(request.verb, AddressMachine) and isinstance(answer, Leased):
            self.machine_leased(answer)

    def machine_leased(self, answer: Leased) -> None:
        """A machine has an address, so it must get that from every server."""
        ready = [name for name, begun_ms in self._begun_ms.items() if begun_ms + KNOWN_MS < self.world.loop.now]
        for name in ready:
            mac = self.offers[name].get(answer.lease.at)
            wanted = answer.lease.labels.get(MAC_LABEL)
            if mac != wanted and name not in answer.unreached:
                self.fail(f"{name} offers {answer.lease.address} to {mac}, and not to {answer.lease.id}")

    def _carry_out(self, name: str, life: int, answer: Any) -> None:
        if self.world.hosts[name].life != life or not self.world.hosts[name].up:
            return
        if self.is_restarted(name):
            self.offers[name] = {}
            self.world.ask(name, ServeDhcp(self.networks[name], 0))
            return
        offers = {} if answer.all else dict(self.offers[name])
        offers |= answer.changes
        if answer.pools:
            self._begun_ms.setdefault(name, self.world.loop.now)
        else:
            self._begun_ms.pop(name, None)
        before = self.offers[name]
        self.offers[name] = {address: mac for address, mac in offers.items() if mac}
        new = dict(sorted(self.offers[name].items() - before.items()))
        self.offered(name, new)
        for address, mac in new.items():
            self.hardware.offered(name, address, mac)
        self.world.ask(name, ServeDhcp(self.networks[name], answer.number))

    def is_restarted(self, name: str) -> bool:
        """Whether a server starts anew now, while its host goes on."""
        return False

    def offered(self, name: str, new: dict[int, str]) -> None:
        """A server offers further addresses."""
        for address, mac in new.items():
            for other, others in self.offers.items():
                if others.get(address, mac) != mac:
                    self.fail(f"{name} offers {address_text(address)} to {mac}, and {other} to {others[address]}")

    def agree(self) -> bool:
        """Whether all servers offer what the hosts know of the machines."""
        known = {}
        for host in self.world.hosts.values():
            for address, change in host.disk.durable.register.items():
                if change.held and change.lease.labels.get(MAC_LABEL):
                    known[address] = change.lease.labels[MAC_LABEL]
        return all(self._without_rivals(offers, known) for offers in self.offers.values())

    def _without_rivals(self, offers: dict[int, str], known: dict[int, str]) -> bool:
        """An interface with two addresses, from two sides of a partition, is offered one of them."""
        return offers.items() <= known.items() and set(offers.values()) == set(known.values())


def begin(seed: int) -> Servers:
    """Start four hosts with a pool for machines. Two of them have DHCP servers."""
    world = World(seed, 4, "10.0.0.0/24", "consensus=4", checked=False, quarantine_ms=1_000, copies=2)
    servers = Servers(world, world.stream("faults"), "h1", "h2")
    world.ask("h1", Prime(10_000))
    world.run_until(lambda: all(host.peer and host.peer.cluster for host in world.hosts.values()), 20_000)
    world.run_for(5_000)
    world.ask("h1", Apply(Plan(pool={POOL: Pool(str(SPAN), announce=("dhcp",))})))
    world.run_for(10_000)
    return servers


def run(seed: int, faults: int = 40) -> Servers:
    """Add, change and remove machines while hosts fail. Raises Violation."""
    servers = begin(seed)
    world, rng = servers.world, servers.rng
    for _ in range(faults):
        _strike(world, servers, rng)
        world.run_for(rng.between(50, 5_000))
    world.network.mend_all()
    servers.networks = dict.fromkeys(servers.networks, (SPAN,))
    for name in world.hosts:
        world.restart(name)
    world.run_for(10_000)
    _settle(world, servers)
    world.crash("h2")  # for good: then its server is off too
    servers.offers.pop("h2")
    world.run_for(12_000)
    removed = world.ask("h1", RemovePeers((world.hosts["h2"].settings.peer,), 60_000, off=True))
    world.run_until(lambda: not removed.open, 90_000)
    if isinstance(removed.answer, RingIpamError) or removed.open:
        raise Violation("Servers", f"h2 is not removed: {removed.answer}")
    world.run_for(3_000)
    for number in range(MACHINES):
        world.ask("h3", RemoveMachine(f"m{number}"))
    world.run_for(20_000)
    if servers.offers["h1"]:
        servers.fail(f"after all machines were removed, h1 still offers {servers.offers['h1']}")
    return servers


def _strike(world: World, servers: Servers, rng: Rng) -> None:
    """Let an operator change a machine, or a fault begin."""
    name, machine = rng.pick(list(world.hosts)), f"m{rng.below(MACHINES)}"
    kind = rng.below(11)
    if kind <= 2:
        world.ask(name, PutMachine(machine, mac_of(int(machine[1:]), rng.below(4))))
    elif kind <= 5:
        world.ask(name, AddressMachine(machine, POOL, TIMEOUT_MS))
    elif kind <= 7:
        world.ask(name, RemoveMachine(machine))
    elif kind == 8:
        server = rng.pick(list(servers.networks))
        servers.networks[server] = () if servers.networks[server] else (SPAN,)
    elif kind == 9:
        world.crash(name)
        world.loop.after(rng.below(10_000), world.restart, name)
    else:
        mended_ms = rng.below(60_000)
        for other in [other for other in world.hosts if other != name]:
            world.cut(name, other)
            world.loop.after(mended_ms, world.mend, name, other)


def _settle(world: World, servers: Servers) -> None:
    if not world.run_until(servers.agree, SETTLE_MS):
        servers.fail(f"after {SETTLE_MS} ms the servers still offer {servers.offers}")
