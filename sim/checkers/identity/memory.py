"""A host whose disk was rolled back or was copied notices it on contact with a host that knows more (S12, S13)."""

from typing import override

from sim.checkers.base import Checker
from sim.world.cluster import BareWorld
from sim.world.doubts import Lapse
from sim.world.host import Host

POLL_MS = 500
NOTICED_MS = 10_000
"""The time within which a host must notice its loss when it is linked with one that knows more."""
TWINS_MET_MS = 10_000
"""The time after the last fault within which one of two hosts with one identity must notice the other."""


class LostMemoryIsNoticed(Checker):
    def __init__(self, world: BareWorld) -> None:
        super().__init__(world)
        self._knowing: dict[int, dict[str, None]] = {}  # lapse → the hosts whose disks knew a later position
        self._met: dict[tuple[int, str], int] = {}  # lapse and host → linked since
        self._polling = False

    @override
    def wiped(self, host: Host) -> None:
        """Note which hosts have a later position of this host on disk than the host itself."""
        for number, lapse in enumerate(self.world.doubts.lapses):
            if number in self._knowing and not self._knows(host, lapse):
                self._knowing[number].pop(host.name, None)  # its own disk was rolled back too
            if number not in self._knowing:
                self._knowing[number] = {
                    other.name: None
                    for other in self.world.members()
                    if other is not host and self._knows(other, lapse)
                }
        if self._knowing and not self._polling:
            self._polling = True
            self._poll()

    @staticmethod
    def _knows(other: Host, lapse: Lapse) -> bool:
        position = other.disk.durable.positions.get(lapse.peer)
        return position is not None and position.number > lapse.known

    def _unnoticed(self, lapse: Lapse) -> Host | None:
        host = self.world.hosts[lapse.host]
        return host if host.wanted and host.settings.peer == lapse.peer and not host.fenced else None

    def _poll(self) -> None:
        world = self.world
        world.loop.after(POLL_MS, self._poll)
        for number, knowing in self._knowing.items():
            lapse = world.doubts.lapses[number]
            host = self._unnoticed(lapse)
            for name in knowing:
                other = world.hosts[name]
                linked = host is not None and host.up and other.up and world.network.linked(host.name, name)
                if not linked or host is None or other.settings.peer in world.lost_peers:
                    self._met.pop((number, name), None)
                    continue
                since = max(self._met.setdefault((number, name), world.loop.now), world.calm_since)
                if world.loop.now - since > NOTICED_MS:
                    self.fail(
                        f"{host.name} has met {name}, which knows a later history, and continues to work ({lapse.why})"
                    )

    @override
    def healed(self) -> None:
        if self.world.doubts.copies:
            self.world.loop.after(TWINS_MET_MS, self._look_at_twins)

    def _look_at_twins(self) -> None:
        hosts = [self.world.hosts[name] for name in self.world.doubts.copies]
        first, second = hosts[:2]
        same = first.settings.peer == second.settings.peer
        if same and first.up and second.up and not first.fenced and not second.fenced:
            self.fail(f"{first.name} and {second.name} both run as {first.settings.peer}, and neither has noticed")

    @override
    def settled(self) -> None:
        for number, knowing in self._knowing.items():
            lapse = self.world.doubts.lapses[number]
            host = self._unnoticed(lapse)
            if host is not None and any(self.world.hosts[name].wanted for name in knowing):
                self.fail(f"{host.name} has lost data, others know it, and it continues to work ({lapse.why})")
