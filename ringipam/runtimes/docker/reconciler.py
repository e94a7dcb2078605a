"""Compares the leases of Docker with Docker's own API: releases what Docker has forgotten, and keeps gateways leased.

Docker reports only once that it no longer needs an address. It does not report it at all if a network was removed while
this daemon was down, if the engine is killed, or if an answer is lost. In doubt a lease is kept.

The comparison never runs within a call of the plugin, as Docker answers nothing about a network while it waits for the
plugin.
"""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from itertools import product
from pathlib import Path

import trio

from ringipam.core.unleased.gateways import ends_with_its_network
from ringipam.errors import InUseError, OutOfRangeError, RingIpamError
from ringipam.log import get_logger
from ringipam.model.address import Cidr, address_text
from ringipam.model.lease import AUXILIARY, Lease
from ringipam.node.store.files import replace_file
from ringipam.runtimes.apiclient import ApiError
from ringipam.runtimes.docker.driver import BLOCK, ENDPOINT, GATEWAYS, POOL, Driver, Gateway, is_in_block
from ringipam.runtimes.docker.pools import LOCAL, DockerPool, may_be_subnet, subnet_with
from ringipam.runtimes.engine import Engine, Identity, Network, Snapshot
from ringipam.runtimes.leases import AbandonedLeases
from ringipam.server.questions import leases_of, status_of

DRIVER = "ringipam"
"""The name of this driver in Docker's networks, unless the plugin's socket has another name."""
CHECK_INTERVAL_S = 60.0
RETRY_S = 5.0
"""Retry interval if Docker does not answer."""
SOON_S = 1.0
"""Delay after a gateway was released. By then the network is removed, unless Docker is busy."""
GRACE_S = 120.0
"""Longer than it takes until Docker lists a newly leased address. Containers that are starting, networks with many
addresses, and requests that waited for other hosts take a while."""
HOLD_TIMEOUT_MS = 5_000
HOLD_S = 10.0
"""How often gateways are claimed again, as the host with the lease may be removed."""
LOOK_S = 10.0
"""How soon a look follows a release. It is shorter than the rest of a released address."""
DISPUTED = "the gateway of a Docker network is leased to something else: %s"

_log = get_logger(__name__)


class Reconciler:
    """Compares every minute while `run` is running, and soon after the driver has seen a change."""

    def __init__(self, driver: Driver, engine: Engine, name: str, engine_file: Path) -> None:
        self._driver = driver
        self._leases = driver.leases
        self._engine = engine
        self._engine_file = engine_file
        self._names = (DRIVER, name)
        self._abandoned = AbandonedLeases()
        self._looking = trio.Lock()
        self._problem = ""
        self._concerned = False
        """Whether Docker has answered or has leases. On a host without Docker there is no problem to report."""
        self._has_compared = False
        self._disputed: set[str] = set()
        self._held: dict[Gateway, DockerPool] = {}
        self.other_engine_notice = ""
        """Notice for the operator while another engine answers than the one whose containers have the leases."""

    def notices(self) -> list[str]:
        disputes = [DISPUTED % why for why in sorted(self._disputed)]
        return [self.other_engine_notice, *disputes] if self.other_engine_notice else disputes

    async def run(self) -> None:
        """Compare until cancelled. What fails is tried again."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._look_after_releases)
            await self._compare_regularly()

    async def _look_after_releases(self) -> None:
        """A released address is issued again when its rest ends, and a comparison can wait longer for other hosts."""
        while True:
            await self._driver.has_released.wait()
            await trio.sleep(LOOK_S)
            # Docker can list an address for ever, in a network of another driver.
            if any(trio.current_time() < since_s + GRACE_S for since_s in self._driver.released.values()):
                with suppress(ApiError, RingIpamError):  # the next comparison reports it
                    await self._look()
            else:
                self._driver.has_released = trio.Event()

    async def _compare_regularly(self) -> None:
        while True:
            began = trio.current_time()
            compared = await self._try_to_compare()
            due = began + (CHECK_INTERVAL_S if compared else RETRY_S)
            while trio.current_time() < due and not self._driver.changed.is_set():
                with trio.move_on_at(min(due, trio.current_time() + HOLD_S) if self._held else due):
                    await self._driver.changed.wait()
                    await trio.sleep(SOON_S)
                await self._hold_again()
            self._driver.changed = trio.Event()
            if not self._concerned:
                with trio.move_on_after(CHECK_INTERVAL_S):
                    await self._engine.until_there()

    async def _try_to_compare(self) -> bool:
        """Compare once. Returns False if Docker did not answer or not everything could be done."""
        compared, problem = False, ""
        try:
            await self.compare()
            compared = True
        except ApiError as error:
            if self._concerned:
                problem = f"Docker's API does not answer: {error}; the addresses of its containers are kept"
        except RingIpamError as error:
            problem = f"the leases of Docker cannot be compared with its containers: {error.message}"
        if problem != self._problem:
            _log.info("%s", problem or "Docker's API answers again")
        self._problem = problem
        return compared

    async def compare(self) -> None:
        """Compare once. Raises ApiError or RingIpamError if not everything could be done."""
        given_back = set(self._driver.released_gateways)
        # The leases are read before Docker is asked, so that newer ones are not judged.
        leases = await self._leases.of()
        self._concerned |= bool(leases)
        snapshot = await self._look()
        self._concerned = True
        networks = Counter(subnet for network in self._ours(snapshot) for subnet in network.gateways)
        if not self._has_compared:  # later, the driver hears of each network
            self._has_compared = True
            for subnet in networks:
                await self._driver.note_subnet(subnet)
        self._driver.named.update(subnet for subnet, count in networks.items() if count > 1)  # from before the start
        if self._driver.parents is not None:
            await self._driver.parents.refresh()
        try:
            its_own = await self._recognise(snapshot, held=bool(leases))
        except ApiError:  # only a release has to know the engine
            await self._hold_gateways(snapshot, leases)
            await self._hold_reserved(snapshot, leases)
            raise
        unknown = [lease for lease in leases if not _is_known(lease, snapshot)]
        self._driver.unused_blocks -= {lease.id for lease in leases if lease.role == BLOCK and lease not in unknown}
        await self._release_given_back(given_back, [] if self.other_engine_notice else unknown)
        await self._release_forgotten(unknown if its_own else [])
        await self._hold_gateways(snapshot, leases)
        await self._hold_reserved(snapshot, leases)
        await self._mark_reserved(snapshot)

    async def _look(self) -> Snapshot:
        """Return what Docker has, and lease again what it has released too early. Raises ApiError or RingIpamError."""
        async with self._looking:
            snapshot = await self._engine.snapshot()
            # A Docker that starts releases addresses before it answers. It lists one until it has cleaned up.
            released = {at: since_s for at, since_s in self._driver.released.items() if at not in snapshot.addresses}
            for address in released.keys() - await self._claim_forgotten(snapshot, set(released)):
                if self._driver.released.get(address) == released[address]:  # otherwise it was released again
                    del self._driver.released[address]
        return snapshot

    async def _recognise(self, snapshot: Snapshot, *, held: bool) -> bool:
        """Return whether this engine's containers have the leases.

        The leases belong to the first engine that had a network of this driver. A second dockerd, one with another data
        directory, or Podman in its place knows none of the leases. All of them would be released while they are in use.
        """
        engine = snapshot.engine
        same = engine, Identity(engine.root)  # earlier releases noted only the directory
        try:
            known = owner = await trio.to_thread.run_sync(_read_engine, self._engine_file)
            if not (held and known.root):
                owner = engine if self._subnets(snapshot) else Identity("")
            elif known in same and self._subnets(snapshot):
                owner = engine
            if owner != known:
                await trio.to_thread.run_sync(_write_engine, self._engine_file, owner)
        except OSError as error:
            raise ApiError(f"{self._engine_file}: {error.strerror}") from None
        if owner in same or not owner.root:
            self.other_engine_notice = ""
        elif not self.other_engine_notice:
            self.other_engine_notice = (
                "another Docker engine answers than before, so the addresses of the old engine's containers are not"
                f" released. If the old engine is gone for good, remove {self._engine_file}"
            )
            _log.warning("%s", self.other_engine_notice)
        return owner in same

    # ── releasing ────────────────────────────────────────────────────────────────────────────────

    async def _release_given_back(self, given_back: set[Gateway], unknown: Sequence[Lease]) -> None:
        """Release the gateways that Docker has released and that none of its networks uses."""
        for lease in unknown:
            key = (lease.block, lease.at)
            if lease.role not in GATEWAYS or key not in given_back or not await self._is_unshared(lease):
                continue
            if key in self._driver.released_gateways:  # otherwise another network has requested it since
                await self._leases.release(lease)
        self._driver.released_gateways -= given_back

    async def _release_forgotten(self, unknown: Sequence[Lease]) -> None:
        """Release what Docker has not known in any check of the last `GRACE_S` seconds, and no container has."""
        due = self._abandoned.update(unknown, GRACE_S)
        endpoints = await self._leases.unused([lease for lease in due if lease.role == ENDPOINT])
        ending = {lease.at for lease in endpoints}
        # A container that goes on still needs the gateway and the block of its network.
        needed = {lease.block for lease in unknown if lease.role == ENDPOINT and lease.at not in ending}
        others = [lease for lease in due if lease.role != ENDPOINT and lease.block not in needed]
        for lease in (*endpoints, *others):
            if lease.role in GATEWAYS:
                is_unshared = await self._is_unshared(lease)  # first, as a new network can ask meanwhile
                asked_s = self._driver.gateways.get((lease.block, lease.at), -GRACE_S)
                if not is_unshared or trio.current_time() - asked_s < GRACE_S:
                    continue
            _log.info("released %s: no container or network of Docker uses it any more", lease.interface)
            await self._leases.release(lease)
            self._driver.unused_blocks.discard(lease.id)

    async def _is_unshared(self, gateway: Lease) -> bool:
        is_alone = not any((await status_of(self._leases.asker))["peers"].values())
        return ends_with_its_network(gateway, is_in_block=is_in_block(gateway), is_alone=is_alone)

    # ── claiming ─────────────────────────────────────────────────────────────────────────────────

    async def _claim_forgotten(self, snapshot: Snapshot, released: set[int]) -> set[int]:
        """Lease addresses again that Docker has released although they are still on an interface.

        Returns those for which that has to be tried again.
        """
        forgotten = set(snapshot.unknown_addresses)
        in_use, undecided = await self._leases.still_used(released) if released else (set(), set())
        if in_use:  # Docker may not know the container either
            forgotten |= in_use - {lease.at for lease in await leases_of(self._leases.asker)}  # or CNI's by now
        if not forgotten:
            return undecided
        # Read the leases again: Docker releases such addresses when it starts, before it answers.
        leases = await self._leases.of()
        shown = {subnet for subnet, _ in self._subnets(snapshot)}
        known = shown | {lease.block for lease in leases}
        for address in sorted(forgotten - {lease.at for lease in leases}):
            # Docker may show only the size of a subnet. What it has released was ours, even if all leases are lost.
            possible = {around for subnet in shown if (around := subnet_with(subnet, address))}
            subnets = possible & known
            if not subnets and possible and address in released:
                subnets = {min(possible, key=str)}
            for subnet in subnets:
                text = address_text(address)
                try:
                    await self._driver.claim(_pool_of(subnet, leases), address, HOLD_TIMEOUT_MS)
                    _log.info("leased %s again: Docker has released it, but it is still on an interface", text)
                except RingIpamError as error:
                    if not isinstance(error, InUseError | OutOfRangeError):  # the disk is full, for example
                        undecided.add(address)
                    _log.warning(
                        "Docker has forgotten a running container's address, restart the container: %s", error.message
                    )
        return undecided

    async def _hold_gateways(self, snapshot: Snapshot, leases: Sequence[Lease]) -> None:
        """Claim the gateways that Docker names for the networks on this host.

        This keeps shared ones reserved if the host that leased them leaves.
        """
        named = [(subnet, gateway) for subnet, gateway in self._subnets(snapshot) if gateway is not None]
        self._held = {key: _pool_of(key[0], leases) for key in named}
        disputed = set()
        for key, pool in self._held.items():
            if key in self._driver.released_gateways:
                continue  # Docker has released it since it was asked
            try:
                await self._driver.hold_gateway(pool, key[1], HOLD_TIMEOUT_MS)
            except InUseError as error:
                disputed.add(error.message)
                if error.message not in self._disputed:
                    _log.warning(DISPUTED, error.message)
            except RingIpamError as error:
                _log.info("a gateway of Docker is not held here yet: %s", error.message)
        self._disputed = disputed
        old = trio.current_time() - GRACE_S
        self._driver.gateways = {key: at for key, at in self._driver.gateways.items() if key in named or at >= old}

    async def _hold_reserved(self, snapshot: Snapshot, leases: Sequence[Lease]) -> None:
        """Claim auxiliary addresses without a lease. Docker asks for them only once, and the data may have been lost.

        If their owner is the old peer of this host, this raises an error. So it is repeated soon, and succeeds while
        the addresses rest after the removal of that peer.
        """
        leased, errors = {lease.at for lease in leases}, []
        for network in self._ours(snapshot):
            for subnet, address in product(network.gateways, sorted(network.reserved - leased)):
                if subnet_with(subnet, address) != subnet:
                    continue
                try:
                    pool = _pool_of(subnet, leases, network.parts.get(subnet))
                    await self._driver.claim(pool, address, HOLD_TIMEOUT_MS)
                except InUseError, OutOfRangeError:
                    pass  # it is not issued either way
                except RingIpamError as error:
                    errors.append(error)
        if errors:
            raise errors[0]

    async def _mark_reserved(self, snapshot: Snapshot) -> None:
        """Mark the leases of auxiliary addresses."""
        reserved = {address for network in self._ours(snapshot) for address in network.reserved}
        if not reserved:
            return
        for lease in await self._leases.of():
            if lease.at in reserved and lease.role == ENDPOINT and AUXILIARY not in lease.labels:
                with suppress(InUseError):  # it has another holder by now
                    await self._driver.mark_auxiliary(lease, HOLD_TIMEOUT_MS)

    async def _hold_again(self) -> None:
        """Claim the gateways of the last comparison again, except those that Docker has released since."""
        for key, pool in self._held.items():
            if key in self._driver.gateways and key not in self._driver.released_gateways:
                with suppress(RingIpamError):  # the next comparison reports it
                    await self._driver.hold_gateway(pool, key[1], HOLD_TIMEOUT_MS)

    def _subnets(self, snapshot: Snapshot) -> set[tuple[Cidr, int | None]]:
        """Return the subnets of this driver's networks, each with its gateway if Docker names one."""
        return {pair for network in self._ours(snapshot) for pair in network.gateways.items()}

    def _ours(self, snapshot: Snapshot) -> list[Network]:
        return [network for network in snapshot.networks if network.ipam in self._names]


def _is_known(lease: Lease, snapshot: Snapshot) -> bool:
    """Return whether Docker has what the lease is for, or may have it, as a host sees only its own part of a swarm."""
    if not lease.labels.get(POOL, f"{LOCAL}:").startswith(f"{LOCAL}:"):
        return True
    if lease.role in (*GATEWAYS, BLOCK):
        return any(may_be_subnet(shown, lease.block) for network in snapshot.networks for shown in network.gateways)
    return lease.at in snapshot.addresses


def _pool_of(subnet: Cidr, leases: Sequence[Lease], part: Cidr | None = None) -> DockerPool:
    """Return the pool of a network on this host, with the lease of its block if there is one."""
    blocks = ((lease.id, lease.lease) for lease in leases if lease.role == BLOCK and lease.block == subnet)
    return DockerPool(LOCAL, subnet, part, next(blocks, None))


def _read_engine(file: Path) -> Identity:
    """Earlier releases expect only the directory in `file`."""
    files = file, file.with_suffix(".id")
    return Identity(*(path.read_text(errors="replace").strip() if path.exists() else "" for path in files))


def _write_engine(file: Path, engine: Identity) -> None:
    replace_file(file.with_suffix(".id"), f"{engine.data_id}\n".encode())
    replace_file(file, f"{engine.root}\n".encode())
