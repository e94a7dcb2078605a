"""The leases of attachments (a container's interface in a network): their labels, and whose container is gone."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from os.path import dirname
from typing import override

import trio

from ringipam.errors import RingIpamError
from ringipam.host.keyedlock import KeyedLock
from ringipam.model.attachment import ASKED_FOR, BOOT, INTERFACE, NETNS, NETNS_ID, NETNS_MOUNT, NETWORK, SEEN_FROM
from ringipam.model.lease import LABEL_LENGTH_MAX, VIA, Lease
from ringipam.runtimes.cni.call import Call
from ringipam.runtimes.cni.netns import PROCESS_PATH, Kernel, is_quick
from ringipam.runtimes.cni.requested import POD_LABELS
from ringipam.runtimes.leases import RuntimeLeases
from ringipam.runtimes.search import SharedSearch
from ringipam.server.questions import recovered_leases
from ringipam.server.routes import Asker

RECOVERY_MS = 8_000
"""As long as a host without `--on-restart verify` can wait for replicas."""


class Attachments(RuntimeLeases):
    """The leases that were made through CNI. Whoever changes those of a container holds its lock."""

    def __init__(self, asker: Asker, machine: Kernel) -> None:
        super().__init__(asker, "cni")
        self.locks = KeyedLock()
        self.machine = machine
        self.boot = machine.boot()
        self.host_netns = machine.own()
        self.processes = machine.processes()
        """The process namespace from which containers are seen."""
        self.pending_del: set[str] = set()
        """The numbers of the leases that outlive their DEL because of a veth or an unknown namespace (reaper.py)."""
        self._namespaces = SharedSearch(lambda: trio.to_thread.run_sync(self.machine.in_use))

    def labels(self, call: Call, network: str, args: Mapping[str, str], namespace: str) -> dict[str, str]:
        """Return all labels except `SET`. Those for people and the reaper are left out if they do not fit."""
        labels = {NETNS: call.netns}  # a late DEL names another path, whether or not the daemon sees the namespace
        if namespace:
            labels |= {NETNS_ID: namespace, SEEN_FROM: self.processes}
            if PROCESS_PATH.fullmatch(call.netns) and (mount := self.machine.mount_of(namespace)):
                labels[NETNS_MOUNT] = mount
        if self.boot:
            labels[BOOT] = self.boot
        labels |= {label: args[name] for name, label in POD_LABELS.items() if args.get(name)}
        fitting = {
            key: text for key, text in labels.items() if len(key + text) <= LABEL_LENGTH_MAX and text.isprintable()
        }
        return {VIA: "cni", NETWORK: network, INTERFACE: call.interface, **fitting}

    def is_of_this_boot(self, lease: Lease) -> bool:
        """Otherwise its labels name no namespace that exists. Its container can run all the same, after an old disk."""
        return lease.labels.get(BOOT, "") == self.boot

    async def await_recovery(self) -> None:
        """Wait a moment for replicas. Their labels can show that a container was added again after a stored DEL."""
        with suppress(RingIpamError):
            if await self.of():
                await recovered_leases(self.asker, RECOVERY_MS)

    async def held(self, call: Call, network: str) -> list[Lease]:
        """Return the leases of the attachment that a call is about."""
        return [
            lease
            for lease in await self.of(call.container)
            if lease.labels.get(NETWORK) == network and lease.labels.get(INTERFACE) == call.interface
        ]

    @override
    async def release(self, lease: Lease) -> bool:
        is_released = await super().release(lease)
        self.pending_del.discard(lease.lease)
        return is_released

    async def release_all(self, leases: Iterable[Lease]) -> None:
        """Release all leases that can be released. Then raise RingIpamError if one could not."""
        errors = []
        for lease in leases:
            try:
                await self.release(lease)
            except RingIpamError as error:
                errors.append(error)
        if errors:
            raise errors[0]

    async def used_elsewhere(self, leases: Sequence[Lease], netns: str, *, may_stay: bool = False) -> list[Lease]:
        """Return the leases whose address is still in their namespace, unless that is the one at `netns`.

        A main plugin removes an interface only from the namespace that its call names. The address is compared, as the
        kernel reuses the numbers of namespaces. If the call names none, or the address `may_stay`, these count too:

        * the process of the ADD's path, if the namespace is unknown or not every thread can be seen
        * any process with the address, as the labels may be those of an earlier container, or come from an old disk

        A runtime deletes the namespace at `netns` only after its DEL, so the mount of that does not count.
        """
        searches = self._namespaces.begun
        cleared = "" if may_stay else netns
        of_this_boot = [lease for lease in leases if self.is_of_this_boot(lease)]
        used = {lease.at for lease in of_this_boot if await self._is_used_where_it_was(lease, netns, cleared, searches)}
        if not cleared:
            used |= {lease.at for lease in of_this_boot if await self._may_run_unseen(lease, searches)}
            used |= await self.in_use([lease for lease in leases if lease.at not in used])
        return [lease for lease in leases if lease.at in used]

    async def outliving_del(
        self, leases: Sequence[Lease], netns: str, *, may_stay: bool = False, is_stored: bool = False
    ) -> list[Lease]:
        """Return the leases whose address stays after a DEL. It is repeated for those in `pending_del`.

        Veths count unless the main plugin can still remove the interface: `ptp` does that only after the release.
        """
        used = await self.used_elsewhere(leases, netns, may_stay=may_stay)
        rest = [lease for lease in leases if lease not in used]
        found: set[int] = set()
        if netns and not may_stay:
            left = [lease for lease in rest if await self._has_left(lease, netns)]
            found = await self.in_use(left)  # the DEL and the labels can both be from an old disk
            if not is_stored:
                rest = left
            elif rest and (named := await self._at(netns)) and named != self.host_netns:
                inside = await trio.to_thread.run_sync(self.machine.addresses_in, named)
                found |= {lease.at for lease in rest if str(lease.address) in inside}
        found |= await self.behind_veths([lease for lease in rest if lease.at not in found])
        delayed = [lease for lease in rest if lease.at in found]
        self.pending_del.update(lease.lease for lease in delayed)
        return used + delayed

    async def _has_left(self, lease: Lease, netns: str) -> bool:
        """Whether the namespace of a lease is not at `netns`. A daemon in a container may lack the whole directory."""
        named = await self._at(netns)
        if (namespace := lease.labels.get(NETNS_ID)) is not None and self.is_of_this_boot(lease):
            return named not in ("", namespace)
        return named is None and await self._at(dirname(netns)) is not None

    async def _at(self, path: str) -> str | None:
        return self.machine.at(path) if is_quick(path) else await trio.to_thread.run_sync(self.machine.at, path)

    async def _is_used_where_it_was(self, lease: Lease, netns: str, cleared: str, searches: int) -> bool:
        if (namespace := lease.labels.get(NETNS_ID)) is None:
            return self._has_process(lease, cleared) or await self._is_at_its_path(lease, netns)
        named = await self._at(netns)
        if namespace == self.host_netns or (cleared and namespace == named):
            return False
        if not cleared and self._is_task_running(lease):
            return True
        former = _named_mount(lease) if netns else ""
        if namespace != named and await trio.to_thread.run_sync(self._stays_mounted, lease, former):
            return True
        in_use = await self._namespaces.after(searches)
        if in_use is None and self._has_process(lease, cleared):
            return True
        if in_use is not None and namespace not in in_use:
            return False
        return str(lease.address) in await trio.to_thread.run_sync(self.machine.addresses_in, namespace)

    async def _is_at_its_path(self, lease: Lease, netns: str) -> bool:
        """Whether the mount that the last ADD has named is still there, and a call names another namespace."""
        path = _named_mount(lease)
        if not (path and netns and (found := await self._at(path))):
            return False
        is_namespace = found.partition(":")[0] == self.host_netns.partition(":")[0]
        return is_namespace and found not in (self.host_netns, await self._at(netns))

    async def _may_run_unseen(self, lease: Lease, searches: int) -> bool:
        """Where nothing can be seen, a container of `ctr` that was asked for again counts as running.

        Other runtimes send DEL after the end.
        """
        return ASKED_FOR in lease.labels and _is_of_ctr(lease) and await self._namespaces.after(searches) is None

    def _is_task_running(self, lease: Lease) -> bool:
        """Whether the process that an ADD of `ctr` has named still runs, outside the host's namespace.

        A sandbox may have moved the address into its own network stack, or left the namespace with an open socket.
        If another container has got the number of that process, the lease stays until that one ends.
        """
        return _is_of_ctr(lease) and self.machine.at(lease.labels[NETNS]) not in (None, "", self.host_netns)

    def _stays_mounted(self, lease: Lease, former: str = "") -> bool:
        """Whether the namespace of a lease outlives its processes, so that the next one finds the address there.

        The kernel reuses the numbers of namespaces. So compare the address. If that cannot be read, compare the path
        of its mount, and the `former` one that an ADD has named.
        """
        namespace = lease.labels.get(NETNS_ID, "")
        mount = lease.labels.get(NETNS_MOUNT, "")
        if (addresses := self.machine.addresses_if_mounted(namespace, mount)) is not None:
            return str(lease.address) in addresses
        is_at_former = bool(former) and self.machine.at(former) == namespace
        return is_at_former or (bool(mount) and not self.machine.is_gone_from(mount, namespace))

    def _has_process(self, lease: Lease, netns: str) -> bool:
        return not netns and self.machine.names_process(lease.labels.get(NETNS, ""))

    async def without_container(self, leases: Iterable[Lease]) -> list[Lease]:
        """Return the leases whose network namespace is not at its path any more and has no thread.

        A namespace that is unknown or the host's own counts as gone. Returns none if not every thread can be seen.
        """
        return await trio.to_thread.run_sync(self._without_container, leases)

    def _without_container(self, leases: Iterable[Lease]) -> list[Lease]:
        own = self.machine.own()
        gone = []
        for lease in leases:
            path = lease.labels.get(NETNS, "")
            namespace = lease.labels.get(NETNS_ID, "")
            if namespace == own or self.machine.is_gone_from(path, namespace):
                gone.append((lease, namespace))
        in_use = self.machine.in_use() if gone else None
        empty = [] if in_use is None else [lease for lease, namespace in gone if namespace not in in_use - {own}]
        return [lease for lease in empty if not (self._is_task_running(lease) or self._stays_mounted(lease))]


def _is_of_ctr(lease: Lease) -> bool:
    """`ctr` names a namespace by a process, also one that is mounted."""
    return PROCESS_PATH.fullmatch(lease.labels.get(NETNS, "")) is not None


def _named_mount(lease: Lease) -> str:
    """The path of the last ADD, or "" if that is the path of a process."""
    return "" if _is_of_ctr(lease) else lease.labels.get(NETNS, "")
