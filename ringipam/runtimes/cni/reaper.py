"""Releases addresses that no runtime releases: after a reboot, and if a container is gone without a DEL.

This never takes an address from a running container. It considers only leases made by an ADD on this host. The ADD
recorded the boot id, and the network namespace if it could identify that for sure.

(a) A lease of an earlier boot. No process outlives its kernel, so a container that is running now got its network from
    an ADD in this boot, which writes the current boot id into the lease. After a start, runtimes have `after_s` seconds
    for that, so restarted containers keep their addresses. Those restarted later get others.
    A lease stays while its path leads to its namespace. On a host in LXC, whoever has mounted another /proc reads
    another boot id: the daemon in a pod, for example, and `import` outside it.
(b) A lease of this boot. The container runs in the namespace that its ADD was given. The lease is released if no thread
    in all of /proc is in that namespace, and its path leads nowhere or to another namespace. Two checks some time apart
    must find this, so that a runtime that moves or recreates something has finished by then.

    * If the kernel reuses the number of the namespace, the container seems to be running, never gone.
    * If the path names a process, the lease stays while that runs, in whatever namespace but the host's.
    * If /proc does not show every thread (those of other users, hidepid), nothing is released.
    * An ADD records a namespace only if the daemon sees the process that executed the plugin, and the path leads to
      the same namespace from there. A daemon in its own process namespace would see no containers at all.
    * For the same reason an ADD records the daemon's process namespace. A daemon that was restarted in another one,
      such as a container, does not release the lease.
(c) A lease whose DEL has come, but a veth or another namespace still showed its address. That needs no view of all
    processes. An ADD takes the DEL back.

A lease from an old disk can name an earlier boot or namespace. So it always stays while any process has its address, or
a veth leads to a namespace with it, which an open socket is enough to keep.

The container may be added again between the decision and the release. So the release holds the container's lock, names
the lease by its number, requires that nothing in it has changed, and checks the namespace once more.
"""

import trio

from ringipam.host.upkeep import going_on
from ringipam.log import get_logger
from ringipam.model.attachment import ASKED_FOR, BOOT, NETNS, NETNS_ID, REAP_INTERVAL_S, SEEN_FROM
from ringipam.model.lease import Lease, pod_of
from ringipam.runtimes.cni.attachments import Attachments
from ringipam.runtimes.leases import AbandonedLeases

CHECK_INTERVAL_S = REAP_INTERVAL_S

_log = get_logger(__name__)


class Reaper:
    """Checks regularly for leases of containers that are gone.

    `after_s` is how long runtimes have after a start to add their containers again.
    """

    def __init__(self, attachments: Attachments, after_s: float, check_interval_s: float) -> None:
        self._leases = attachments
        self._after_s = trio.current_time() + after_s
        self._check_interval_s = check_interval_s
        self._abandoned = AbandonedLeases()

    async def run(self) -> None:
        """Check again and again, until cancelled."""
        while True:
            await trio.sleep(self._check_interval_s)
            try:
                with going_on():  # the next check tries again
                    await self.check()
            except Exception:
                _log.exception("looking for containers that are gone failed")

    async def check(self) -> list[Lease]:
        """Check once and return the released leases. Raises RingIpamError if the node does not answer."""
        own = await self._leases.of()
        leases = [lease for lease in own if lease.labels.get(BOOT) and ASKED_FOR not in lease.labels]
        present = [lease for lease in leases if self._can_judge(lease)]
        gone = await self._leases.without_container(present) if present else []
        due = self._abandoned.update(gone, self._check_interval_s)
        if trio.current_time() >= self._after_s:
            due += [lease for lease in leases if self._is_of_earlier_boot(lease)]
        due = await self._leases.unused(due)
        return [*[lease for lease in due if await self._release(lease)], *await self._finish_deletions(leases)]

    async def _finish_deletions(self, leases: list[Lease]) -> list[Lease]:
        """Repeat each DEL that was delayed. Returns the leases that are released."""
        released = []
        delayed = [lease for lease in leases if lease.lease in self._leases.pending_del]
        for lease in delayed:
            async with self._leases.locks.of(lease.id):
                is_unchanged = lease.lease in self._leases.pending_del and lease in await self._leases.of(lease.id)
                is_unused = is_unchanged and not await self._leases.outliving_del([lease], "")
                if is_unused and await self._leases.release(lease):
                    name = pod_of(lease) or lease.id
                    _log.info("released %s of the container %s: no namespace has it any more", lease.address, name)
                    released.append(lease)
        return released

    def _is_of_earlier_boot(self, lease: Lease) -> bool:
        return self._leases.boot not in ("", lease.labels[BOOT])

    def _can_judge(self, lease: Lease) -> bool:
        """Return whether the lease's namespace is known and of this boot, and the daemon sees the same processes."""
        labels = lease.labels
        has_netns = labels.get(NETNS_ID) not in (None, "", self._leases.host_netns) and bool(labels.get(NETNS))
        return labels[BOOT] == self._leases.boot and has_netns and labels.get(SEEN_FROM) == self._leases.processes != ""

    async def _is_still_there(self, lease: Lease) -> bool:
        path = lease.labels.get(NETNS, "")
        namespace = lease.labels.get(NETNS_ID, "")
        is_known = namespace not in ("", self._leases.host_netns)
        return is_known and await trio.to_thread.run_sync(self._leases.machine.at, path) == namespace

    async def _release(self, lease: Lease) -> bool:
        """Release a lease. Returns False if it is in use again, or gone."""
        old = self._is_of_earlier_boot(lease)
        async with self._leases.locks.of(lease.id):
            is_unchanged = lease in await self._leases.of(lease.id)
            is_due = is_unchanged and (
                not await self._is_still_there(lease) if old else await self._leases.without_container([lease])
            )
            if not is_due or not await self._leases.release(lease):
                return False
        why = "its host has rebooted" if old else "its network namespace is gone, without a DEL"
        _log.warning("released %s of the container %s: %s", lease.address, pod_of(lease) or lease.id, why)
        return True
