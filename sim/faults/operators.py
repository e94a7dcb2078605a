"""Actions and mistakes of operators: lost disks, foreign rings, wrong and new ranges, changed peers."""

from dataclasses import dataclass, replace

from ringipam.api.cluster import Forget
from ringipam.api.leases import Allocate
from ringipam.core.wire.rounds import RoundOver
from ringipam.model.address import parse_cidr
from ringipam.model.forming import Mode, parse_init
from sim.assembly import World
from sim.faults.departures import STAY, sends
from sim.faults.fault import A, B, Fault, Kind, crash_for, cut_for, ring_everywhere
from sim.faults.losses import may_lose, may_lose_disk
from sim.faults.situations import OVERLAPS
from sim.world.host import Host

AGAIN_MS = 500


def _forget(world: World, fault: Fault) -> bool:
    world.ask(fault.hosts[0], Forget(fault.hosts[1]))
    return world.hosts[fault.hosts[0]].up


def _changed_peers(world: World, fault: Fault) -> bool:
    """Restart a host with only one peer on its command line."""
    host = world.hosts[fault.hosts[0]]
    if not host.up or not host.disk.durable.meta.get("cluster"):
        return False
    world.crash(host.name)
    host.settings = replace(host.settings, dial=(f"{fault.hosts[1]}:6783",))
    world.loop.after(fault.for_ms // 4, world.restart, host.name)
    return True


def _lost_disk(world: World, fault: Fault) -> bool:
    """Restart a host with an empty disk and its usual command line.

    Its former identity keeps its ranges until it is removed. The host becomes an observer if it could otherwise found a
    ring without a host that knows the old one (safety.md S25). No disk is lost while the host could join a foreign
    ring.
    """
    host = world.hosts[fault.hosts[0]]
    if not may_lose_disk(world):
        world.loop.after(AGAIN_MS, lose_disk_now, world, fault)
        return False
    if world.keeps_assumptions:
        world.traps.clear()  # they would strike during the repair
    lost = len(world.lost_peers)
    strangers = any(other.stranger for other in world.hosts.values())
    if not host.up or strangers or 2 * (lost + 1) >= len(world.hosts) or not ring_everywhere(world):
        return False
    world.crash(host.name)
    init = host.settings.init
    enough = lost or init.mode is Mode.ALONE or (init.mode is Mode.CONSENSUS and init.electors == 1)
    world.lose_disk(host, parse_init("observer", host.settings.dial) if enough else init)
    world.loop.after(fault.for_ms // 4, world.restart, host.name)
    return True


def lose_disk_now(world: World, fault: Fault) -> None:
    """Strike with a lost disk that had to wait."""
    if not world.healing and _lost_disk(world, fault):
        world.disturbed()
        world.mark(f"fault {fault.kind}")


def _foreign_ring(world: World, fault: Fault) -> bool:
    """Let a host with a ring of its own dial the cluster."""
    if "foreign" in world.hosts or world.lost_peers or world.doubts.lapses or not ring_everywhere(world):
        return False
    host = world.add_host("foreign", "alone", list(world.hosts))
    host.settings = replace(host.settings, older_ring_ms=0)
    host.stranger = True
    host.start()
    world.ask("foreign", Allocate("elsewhere", None, 5_000))
    return True


def _wrong_range(world: World, fault: Fault) -> bool:
    """Launch a host with another --iprange."""
    if "misled" in world.hosts:
        return False
    address_range = "10.9.0.0/24" if world.address_range.family == 4 else "fd09::/120"
    host = world.add_host("misled", "observer", list(world.hosts), address_range=address_range)
    host.stranger = True
    host.start()
    return True


@dataclass(eq=False)
class _AdderDies:
    """The host that adds a range dies for good when at most one other host knows the range."""

    world: World
    host: Host

    def reached(self, point: str, host: Host, subject: object) -> bool:
        if host is not self.host or not sends(point, subject, "done", RoundOver):
            return False
        self.world.traps.remove(self)
        if len(self.world.orders.staying()) > STAY and may_lose(self.world):
            self.world.mark("who added a range died before all knew of it")
            self.world.disturbed()
            self.world.orders.kill(host)
        return True


@dataclass(eq=False)
class _AdderIsCutOff:
    """The host that adds a range is cut off just when it has succeeded."""

    world: World
    host: Host
    for_ms: int

    def reached(self, point: str, host: Host, subject: object) -> bool:
        if host is not self.host or not sends(point, subject, "effect", RoundOver):
            return False
        for other in self.world.members():
            if other is not host:
                cut_for(self.world, host.name, other.name, self.for_ms)
        return True


def _range_add(world: World, fault: Fault) -> bool:
    """Add a range on one host, or on two at once the same or two overlapping ranges.

    The first host may crash soon, be cut off before it has told anybody of the range, or die for good as soon as it has
    told one member.
    """
    staying = [host for host in world.orders.staying() if host.up]
    if world.healing or not staying or not ring_everywhere(world):
        return False
    adding = [host for host in staying if host.name in fault.hosts][: 1 + world.allows(OVERLAPS)] or staying[:1]
    new = ADDED[fault.strength % len(ADDED)]
    for number, host in enumerate(adding):
        world.loop.after(1 + number * (fault.strength % 4) * 10, world.orders.add, host.name, new[number])
    if fault.strength % 5 == 4 and len(staying) > STAY:
        world.traps.append(_AdderDies(world, adding[0]))
    elif fault.strength % 5 == 3:
        world.traps.append(_AdderIsCutOff(world, adding[0], fault.for_ms))
    elif fault.strength % 3 == 0:
        world.loop.after(1 + fault.for_ms % 60, crash_for, world, adding[0].name, 1 + fault.for_ms // 4)
    return True


ADDED = tuple(
    (parse_cidr(first), parse_cidr(second))
    for first, second in (
        ("10.100.0.0/26", "10.100.0.0/26"),
        ("10.101.0.0/28", "10.101.0.0/24"),
        ("fd02::/120", "fd02::/120"),
        ("fd03::/64", "fd03::/122"),
        ("10.102.0.0/24", "10.102.0.0/24"),
    )
)
"""Pairs of ranges for the first and the second operator."""

KINDS: dict[str, Kind] = {
    "forget": Kind(A, _forget, "an operator makes a host forget a live peer", 2),
    "changed-peers": Kind(A, _changed_peers, "a host is restarted with another list of peers", 2),
    "lost-disk": Kind(A, _lost_disk, "a host loses its disk and comes back as a newcomer"),
    "foreign-ring": Kind(B, _foreign_ring, "a host of another ring tries to join", 0),
    "wrong-range": Kind(B, _wrong_range, "a host with another address range tries to join", 0),
    "range-add": Kind(A, _range_add, "a range is added, by one operator or by two at once", None, apart=True),
}
