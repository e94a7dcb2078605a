"""A user who always asks for the worst address: one that somebody uses, on a host that has it among its free ones.

Random users rarely meet the moment in which two features disagree. This one looks into the hosts to find it, and then
makes an ordinary request: a new container with a fixed address, which ends at once.
"""

from ringipam.api.leases import ClaimAddress, Leased, Release
from ringipam.model.address import Range
from ringipam.model.lease import VIA
from sim.assembly import World
from sim.checkers.holders.use import EachAddressHasOneUser
from sim.world.names import UNLUCKY
from sim.world.requests import Request

PAUSE_MS, TIMEOUT_MS = 500, 1_000


class UnluckyUser:
    def __init__(self, world: World, uses: EachAddressHasOneUser) -> None:
        self._world = world
        self._uses = uses
        self._rng = world.stream("unlucky user")
        world.listeners.append(self._answered)
        world.act_after(PAUSE_MS, self._ask)

    def _ask(self) -> None:
        world = self._world
        world.act_after(PAUSE_MS, self._ask)
        if found := [pair for whole in self._uses.small_ranges() for pair in self._used_and_free(whole.issuable)]:
            name, address = self._rng.pick(found)
            holder = f"{UNLUCKY}-{world.elapsed_ms}"
            length = world.range_of(address).prefix_len
            world.ask(name, ClaimAddress(holder, address, length, TIMEOUT_MS, labels={VIA: "cni"}, is_new=True))

    def _used_and_free(self, whole: Range) -> list[tuple[str, int]]:
        used = {at: use for use in self._uses.users(whole) for at in range(*use.span)}
        found = []
        for host in self._world.hosts.values():
            if host.up and (peer := host.peer) is not None:
                free = [*peer.space.free.within(*whole), *(rest[:2] for rest in peer.space.resting(*whole))]
                promised = self._uses.promised(host)
                for address in (at for start, end in free for at in range(start, end)):
                    if address in promised:
                        found.append((host.name, address))
                    elif (use := used.get(address)) is not None:
                        is_own_block = use.host == host.name and use.span.size > 1
                        if not is_own_block and self._uses.ring_of(use) == peer.cluster:
                            found.append((host.name, address))
        return found

    def _answered(self, request: Request) -> None:
        if isinstance(request.answer, Leased) and request.answer.lease.id.startswith(UNLUCKY):
            self._world.loop.after(1, self._world.ask, request.host, Release(request.answer.lease.id))
