"""Leases an address again that a DEL has released, if it stays on the container.

`ptp` removes the interface only after the release has succeeded. The address stays in use if the plugin is killed
first, one of several releases fails, or another interface has got the name. Podman sends no second DEL. So the daemon
looks a moment after each DEL. Meanwhile the address rests, like any that is released. The reaper ends the new lease
when the container is gone.
"""

from collections.abc import Iterable

import trio

from ringipam.api.leases import ClaimAddress
from ringipam.errors import InUseError, OutOfRangeError, RingIpamError
from ringipam.host.upkeep import answer_to
from ringipam.log import get_logger
from ringipam.model.attachment import ASKED_FOR, BOOT, NETNS_ID
from ringipam.model.lease import CONTAINER, TICKET, Lease
from ringipam.model.plan import SETTLE_S, TRIES_PER_REQUEST
from ringipam.runtimes.cni.attachments import Attachments
from ringipam.server.questions import leases_of, ranges

REMOVAL_S = 2.0
"""How long a main plugin has to remove the interface."""
CLAIM_MS = 5_000
ENDED = ASKED_FOR, TICKET
"""Labels that end with the released lease."""

_log = get_logger(__name__)


class Leftovers:
    def __init__(self, attachments: Attachments) -> None:
        self._leases = attachments
        self._released: dict[str, Lease] = {}
        """Number → a lease whose container was not looked at yet."""
        self._has_news = trio.Event()

    def note(self, leases: Iterable[Lease]) -> None:
        """A DEL has released these leases, or has tried to."""
        for lease in leases:
            has_boot = BOOT in lease.labels or not self._leases.boot  # otherwise the reaper would never end it
            if has_boot and lease.labels.get(NETNS_ID) != self._leases.host_netns:
                self._released[lease.lease] = lease
                self._has_news.set()

    async def run(self) -> None:
        """Look after each DEL, until cancelled. No container waits for another, as a claim by routes takes long."""
        async with trio.open_nursery() as nursery:
            while True:
                await self._has_news.wait()
                released = self._released.values()
                self._released = {}
                self._has_news = trio.Event()
                await trio.sleep(REMOVAL_S)
                seen, unknown = await self._leases.still_used({lease.at for lease in released})  # one search for all
                self.note(lease for lease in released if lease.at in unknown)
                for lease in released:
                    if lease.at in seen:
                        nursery.start_soon(self.check, lease)

    async def check(self, lease: Lease) -> None:
        """Lease a released address again if its container still has it."""
        try:
            await self._lease_again(lease)
        except (InUseError, OutOfRangeError) as error:
            _log.warning("restart the container %s, which has kept its released address: %s", lease.id, error)
        except OSError, RingIpamError:  # the disk is full, for example
            self.note([lease])
        except Exception:
            _log.exception("looking at the container %s after its DEL failed", lease.id)

    async def _lease_again(self, lease: Lease) -> None:
        is_current = self._leases.is_of_this_boot(lease)
        asker = self._leases.asker
        namespace = lease.labels.get(NETNS_ID, "") if is_current else ""
        async with self._leases.locks.of(lease.id):
            inside = await trio.to_thread.run_sync(self._leases.machine.addresses_in, namespace) if namespace else ()
            has_process = str(lease.address) in inside
            if not has_process and not await self._is_elsewhere(lease.at, in_any_process=not is_current):
                return
            # The release may have failed. Or a new container has the address, and the number of the namespace.
            for current in await leases_of(asker):
                if current.at != lease.at:
                    continue
                if not has_process or current.id == lease.id or current.labels.get(NETNS_ID) == namespace:
                    return
            managed = await ranges(asker) if lease.ticket else ()
            is_managed = any(cidr.range.intersect(lease.block.range) for cidr in managed)
            answer = await answer_to(asker, _claim_of(lease, is_by_routes=bool(lease.ticket) and not is_managed))
            if not has_process:
                self._leases.pending_del.add(answer.lease.lease)
        _log.warning("leased %s again: the container %s still has it after its DEL", lease.address, lease.id)

    async def _is_elsewhere(self, address: int, *, in_any_process: bool) -> bool:
        if in_any_process:
            return any(await self._leases.still_used({address}))
        return bool(await self._leases.still_behind_veths({address}))


def _claim_of(lease: Lease, *, is_by_routes: bool) -> ClaimAddress:
    """Return the request that makes a released lease anew. It has to win a ticket again, unless a range was added."""
    labels = {key: value for key, value in lease.labels.items() if key not in ENDED}
    settle_ms = round(SETTLE_S * 1000) if is_by_routes else 0
    timeout_ms = CLAIM_MS + TRIES_PER_REQUEST * settle_ms
    return ClaimAddress(
        lease.id, lease.at, lease.prefix_len, timeout_ms, labels=labels, class_=CONTAINER, settle_ms=settle_ms
    )
