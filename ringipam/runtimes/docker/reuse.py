"""Remembers the addresses that containers have released, so that a restarted container gets its address back.

A proxy that has looked a name up only once relies on that. Docker tells the container's name only after version 28.

    the request has                     it is offered
    a name that has had an address      that address, if it is free or still rests
    another name                        the resting addresses whose names are not known, lowest first
    no name                             all resting addresses of its network, lowest first

The node decides whether an address is free or rests (core/leases/finding/addresses.py). Reuse skips the rest, which
protects against two mistakes. So this file has a rule against each:

* Docker releases an address that is still in use. An address is offered only after a search has found it nowhere.
* Docker repeats a release, which would end the next lease (safety.md S22). An address is offered only after this
  process has answered the release that ended its lease. That release has taken the address out of the driver's
  `_repeated` and `_earlier`, which never grow. If the reconciler or an operator has ended the lease, Docker's release
  may still come, and the address is not offered.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import trio

from ringipam.api.leases import FormerAddress
from ringipam.model.lease import Lease
from ringipam.runtimes.cni.netns import PROC
from ringipam.runtimes.docker.parents import DockerParents
from ringipam.runtimes.docker.pools import DockerPool
from ringipam.runtimes.leases import RuntimeLeases

REMEMBERED_MAX = 4_096
"""The limit on names of running containers, and on released addresses. The oldest are forgotten."""


@dataclass(frozen=True, slots=True)
class _Released:
    pool: DockerPool
    name: str
    """The name of the container that had the address, or "" if that is not known."""
    since_s: float


class Reuse:
    def __init__(self, leases: RuntimeLeases, parents: DockerParents | None) -> None:
        self._leases = leases
        self._parents = parents
        self._names: dict[str, str] = {}
        """The number of a lease → the name of its container."""
        self._released: dict[int, _Released] = {}
        """By address, oldest first."""

    async def offers(self, pool: DockerPool, name: str) -> tuple[FormerAddress, ...]:
        """Return the addresses that a container may get back, the best first."""
        candidates = {
            address: released
            for address, released in self._released.items()
            if released.pool == pool and (not name or released.name in (name, ""))
        }
        if not candidates or not await self._can_search(pool):
            return ()
        in_use, undecided = await self._leases.still_used(set(candidates))
        offers = []
        for address in candidates.keys() - in_use - undecided:
            released = candidates[address]
            if self._released.get(address) is released:  # otherwise Docker has got or released it during the search
                is_own = bool(name) and released.name == name
                offers.append(FormerAddress(address, _age_ms(released), also_if_free=is_own))
        return tuple(sorted(offers, key=lambda offer: (not offer.also_if_free, offer.address)))

    async def _can_search(self, pool: DockerPool) -> bool:
        """Whether a search would find an address that is in use. Only the containers of a bridge are behind veths.

        Docker's API is silent while Docker starts and releases such addresses, so an unknown network is no bridge.
        """
        if _sees_all_processes() or self._parents is None:
            return True
        return await self._parents.is_bridge(pool.subnet)

    def note_choice(self, pool: DockerPool, name: str, lease: Lease, offers: Sequence[FormerAddress]) -> None:
        """Note the address that a container has got. The offers before it no longer rest, so they are forgotten."""
        for offer in offers:
            if offer.address == lease.at:
                break
            released = self._released.get(offer.address)
            if released is not None and _age_ms(released) >= offer.age_ms:  # otherwise it is a later release
                self.forget(offer.address)
        if name:
            self._forget_name(pool, name)
            self._names[lease.lease] = name
            if len(self._names) > REMEMBERED_MAX:
                del self._names[next(iter(self._names))]

    def note_release(self, pool: DockerPool, lease: Lease) -> None:
        """Note a lease that Docker has released. Nothing may be awaited between this call and the answer."""
        name = self._names.pop(lease.lease, "")
        if lease.is_named:  # `--ip`, or an auxiliary address
            return
        self._released[lease.at] = _Released(pool, name, trio.current_time())
        if len(self._released) > REMEMBERED_MAX:
            self.forget(next(iter(self._released)))

    def forget(self, address: int) -> None:
        self._released.pop(address, None)

    def forget_network(self, pool: DockerPool) -> None:
        """The next network with this subnet is another network."""
        self._released = {address: released for address, released in self._released.items() if released.pool != pool}

    def _forget_name(self, pool: DockerPool, name: str) -> None:
        for address, released in list(self._released.items()):
            if released.name == name and released.pool == pool:
                self.forget(address)


def _age_ms(released: _Released) -> int:
    return int((trio.current_time() - released.since_s) * 1000)


def _sees_all_processes() -> bool:
    """The service sees only its own processes (`ProtectProc`)."""
    return (PROC / "1").exists()
