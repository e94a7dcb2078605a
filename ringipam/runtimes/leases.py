"""What all runtimes do with their leases: list them, release them, and find those that seem abandoned."""

from collections.abc import Collection, Iterable, Sequence

import trio

from ringipam.kernel.addresses import addresses_behind_veths
from ringipam.kernel.workers import in_worker
from ringipam.log import get_logger
from ringipam.model.lease import Lease
from ringipam.runtimes.engine import addresses_in_containers
from ringipam.runtimes.search import SharedSearch
from ringipam.server.questions import leases_of, release
from ringipam.server.routes import Asker

_log = get_logger(__name__)


class RuntimeLeases:
    """The leases on this host that were made through `via`, or through no driver if that is "".

    A runtime sees only its own leases, so it cannot release those of another one.
    """

    def __init__(self, asker: Asker, via: str) -> None:
        self.asker = asker
        self._via = via
        self._addresses = SharedSearch(addresses_in_containers)
        self._veths = SharedSearch(lambda: in_worker(addresses_behind_veths))
        self._can_search = True
        self._kept_for: dict[str, str] = {}
        """Number of a lease → the process or namespace for which it was kept, so that the log says that once."""

    async def of(self, holder: str | None = None) -> list[Lease]:
        """Return the leases of `holder`, or of all holders."""
        return [lease for lease in await leases_of(self.asker, holder) if lease.via == self._via]

    async def in_use(self, leases: Sequence[Lease]) -> set[int]:
        """Return the addresses of `leases` that a process still has without a container, or all if that is unknown."""
        try:
            processes = await self._addresses.after(self._addresses.begun) if leases else {}
        except OSError as error:
            _log.info("the addresses of processes cannot be read, so they count as used: %s", error.strerror)
            return {lease.at for lease in leases}
        found = [(lease, at) for lease in leases if (at := _first_of(lease, processes)) is not None]
        for lease, address in found:
            self._keep(lease, f"process {processes[address]}")
        return {lease.at for lease, _ in found}

    async def behind_veths(self, leases: Sequence[Lease]) -> set[int]:
        """Return the addresses of `leases` that are in a namespace to which a veth leads, or all if that is unknown."""
        try:
            there = await self._veths.after(self._veths.begun) if leases else set()
        except OSError as error:  # too many files are open, for example
            _log.info("the addresses behind veths cannot be read, so they count as used: %s", error.strerror)
            return {lease.at for lease in leases}
        found = [lease for lease in leases if _first_of(lease, there) is not None]
        for lease in found:
            self._keep(lease, "a namespace behind a veth")
        return {lease.at for lease in found}

    async def unused(self, leases: Sequence[Lease]) -> list[Lease]:
        """Return those whose address neither a process nor a veth shows in a namespace.

        Only these may be released without a request. Engines forget containers, and labels can come from an old disk.
        """
        used = await self.in_use(leases)
        used |= await self.behind_veths([lease for lease in leases if lease.at not in used])
        return [lease for lease in leases if lease.at not in used]

    async def still_used(self, released: set[int]) -> tuple[set[int], set[int]]:
        """Search like `unused`, for addresses whose leases have ended.

        Returns those in use, and those that the caller has to look for again, as a search has failed.
        """
        in_use: set[int] = set()
        try:
            in_use = released.intersection(await self._addresses.after(self._addresses.begun))
            in_use |= await self.still_behind_veths(released - in_use)
        except OSError as error:  # too many files are open, for example
            if self._can_search:
                _log.info("released addresses are looked for again, as that has failed: %s", error.strerror)
            self._can_search = False
            return in_use, released - in_use
        self._can_search = True
        return in_use, set()

    async def still_behind_veths(self, released: set[int]) -> set[int]:
        """Return those that are in a namespace to which a veth leads. Raises OSError, as either guess can be wrong."""
        return released & await self._veths.after(self._veths.begun) if released else set()

    def _keep(self, lease: Lease, user: str) -> None:
        if self._kept_for.get(lease.lease) != user:
            self._kept_for[lease.lease] = user
            _log.info("kept %s: its container is gone, but %s still has that address", lease.interface, user)

    async def release(self, lease: Lease) -> bool:
        """Release a lease by its number (safety.md S22). Returns False if it was released already."""
        self._kept_for.pop(lease.lease, None)
        return await release(self.asker, lease.id, lease.lease)


def _first_of(lease: Lease, addresses: Collection[int]) -> int | None:
    """Return one of these addresses that a lease holds. A block holds many."""
    span = lease.span
    if span.size == 1:
        return lease.at if lease.at in addresses else None
    return next((address for address in addresses if address in span), None)


class AbandonedLeases:
    """Remembers since when each lease has seemed abandoned in every check."""

    def __init__(self) -> None:
        self._since_s: dict[tuple[object, ...], float] = {}

    def update(self, leases: Iterable[Lease], grace_s: float) -> list[Lease]:
        """Return those of `leases` that have seemed abandoned for more than `grace_s`.

        `leases` are all that seem abandoned now. The time of a lease starts again if its labels change, as somebody has
        requested it since.
        """
        now_s = trio.current_time()
        found = {(lease.lease, *lease.labels.items()): lease for lease in leases}
        self._since_s = {key: self._since_s.get(key, now_s) for key in found}
        return [lease for key, lease in found.items() if self._since_s[key] < now_s - grace_s]
