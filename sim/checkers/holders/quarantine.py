"""A released address rests before it is issued again, over restarts and grants, unless no other is free (S20)."""

from typing import override

from ringipam.api.leases import Allocate
from ringipam.core.durable import Change, DropLease, PutLease, PutRegistration
from ringipam.core.events import Effect, Event
from ringipam.core.ring.quarantine import Resting, Rows
from ringipam.model.address import address_text
from ringipam.model.lease import Lease, network
from sim.checkers.base import Checker, restored
from sim.checkers.offered import offered, sources
from sim.world.cluster import BareWorld
from sim.world.host import Host


class ReleasedAddressesRest(Checker):
    """Tracks the quarantine of every host, and the last release of each address."""

    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._rows: dict[str, dict[int, Resting]] = {}  # host → start → what rests there
        self._released: dict[int, int] = {}  # address → release, in the world's time
        self._leases: dict[str, dict[str, int]] = {}  # host → lease → address

    @override
    def restarted(self, host: Host) -> None:
        durable = host.disk.durable
        now, rest_ms = host.clock.now(self.world.loop.now), host.settings.rest_ms
        self._rows[host.name] = {  # setting a clock back prolongs no rest
            start: rest._replace(until=min(rest.until, now + rest_ms(strict=rest.strict)))
            for start, rest in durable.quarantine.items()
        }
        self._leases[host.name] = {lease.lease: lease.at for lease in durable.leases.values()}

    @override
    def changed(self, host: Host, event: Event | None, effects: list[Effect], changes: tuple[Change, ...]) -> None:
        if not host.settings.quarantine_ms or host.stranger:
            return
        rows, leases = self._rows[host.name], self._leases[host.name]
        back = restored(changes)
        rested: list[Resting] = []
        dropped: dict[int, None] = {}
        for change in changes:
            match change:
                case Rows(gone, put):
                    rested += [rows.pop(start) for start in gone if start in rows]
                    # A new row can replace one with the same start, whose range rested before.
                    rested += [rows[rest.start] for rest in put if rest.start in rows]
                    rows.update((rest.start, rest) for rest in put)
                case PutLease(lease) if lease.lease not in leases:
                    leases[lease.lease] = lease.at
                    if lease.lease not in back:
                        self._issued(host, lease, rested)
                    dropped.pop(lease.at, None)
                case PutRegistration(registration) if registration.held:
                    dropped.pop(registration.address, None)
                case DropLease(number):
                    dropped[leases.pop(number)] = None
                case _:
                    pass
        for address in dropped:
            if not any(address in cidr.range for cidr in self.world.ranges):
                continue  # it was unique by routes
            self._released[address] = self.world.loop.now
            excluded = any(address in kept for kept in host.settings.excluded)
            if host.peer is not None and not any(address in owned for owned in host.peer.possessed()):
                continue  # only its owner decides when it is issued again
            if not excluded and not any(rest.start <= address < rest.end for rest in rows.values()):
                self.fail(f"{host.name} released {address_text(address)}, and it does not rest")

    def _issued(self, host: Host, lease: Lease, rested: list[Resting]) -> None:
        address = lease.at
        now = host.clock.now(self.world.loop.now)
        if lease.class_ == "container" and any(
            r.strict and r.start <= address < r.end and r.until > now for r in rested
        ):
            self.fail(f"{host.name} issued {lease.address}, which somebody may still use: it has not rested in full")
        since = self._released.get(address)
        if self.world.doubts.excuses_conflict(address, address + 1):
            return  # a removed host may have released it after the takeover
        if lease.class_ != "container" or since is None:
            return
        if self.world.loop.now >= since + host.settings.quarantine_ms * 9 // 10 or since < self.world.clocks_stepped:
            return  # hosts measure rests with their own clocks
        if not any(rest.start <= address < rest.end for rest in rested):
            self.fail(f"{lease.address} was released {self.world.loop.now - since} ms ago; {host.name} forgot that")
        free = self._never_used(host, lease)
        if free > 0:
            self.fail(f"{host.name} issued {lease.address}, which rests, while {free} others were free")

    def _never_used(self, host: Host, lease: Lease) -> int:
        """The number of free addresses for the pending requests; of several requests, the smallest."""
        assert host.peer is not None
        ranges = host.peer.ranges
        asked = [
            verb
            for verb in self.world.wanted(host.name, lease.id)
            if isinstance(verb, Allocate)
            and any(network(source.subnet) == lease.subnet for source in sources(verb, ranges, host))
        ]
        pieces = [offered(host, verb, ranges, asked=True) for verb in asked]
        return min((sum(self._free(host, *piece) for piece in found) for found in pieces), default=0)

    def _free(self, host: Host, lo: int, hi: int) -> int:
        assert host.peer is not None
        resting = sum(
            min(rest.end, hi) - max(rest.start, lo)
            for rest in self._rows[host.name].values()
            if rest.start < hi and lo < rest.end
        )
        return host.peer.space.count(lo, hi, at_most=resting + 1) - resting
