"""The verbs of the CNI plugin: what each asks of the node, and what it prints (SPEC, section 4)."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

import trio

from ringipam.api.leases import Allocate, ClaimAddress
from ringipam.errors import NoSpaceError, NotReadyError, OutOfRangeError, RequestTimeoutError, RingIpamError
from ringipam.host import BeforePod, PodNetwork, Resolver
from ringipam.kernel.routes import may_change_routes
from ringipam.kernel.shortage import SHORTAGES, refusal
from ringipam.model.address import Cidr, address_text, to_address
from ringipam.model.attachment import ASKED_FOR, BOOT, INTERFACE, NETNS, NETNS_ID, NETWORK, SET
from ringipam.model.lease import Lease
from ringipam.runtimes.cni import results, routetable
from ringipam.runtimes.cni.attachments import Attachments
from ringipam.runtimes.cni.bridges import bridge_of, kept_first
from ringipam.runtimes.cni.call import Call, NetworkConfig, asked_version, brief, check_names, parse_call, read_network
from ringipam.runtimes.cni.errors import (
    ATTACHED,
    BAD_CONFIG,
    BAD_NETNS,
    DIFFERS,
    UNAVAILABLE,
    UNKNOWN_CONTAINER,
    CniError,
    cni_error,
)
from ringipam.runtimes.cni.issuer import ADD_MS, Issuer, address_request
from ringipam.runtimes.cni.leftovers import Leftovers
from ringipam.runtimes.cni.netns import is_quick
from ringipam.runtimes.cni.pools import PoolIssuer
from ringipam.runtimes.cni.ranges import (
    Ipam,
    Pod,
    RangeSet,
    is_by_namespace,
    is_gateway_bridge,
    range_with,
    read_ipam,
    read_sets,
    uses_default,
)
from ringipam.runtimes.cni.requested import read_args, read_requested, split_args, valid_attachments
from ringipam.runtimes.cni.routes import read_routes
from ringipam.runtimes.cni.status import check_node
from ringipam.runtimes.cni.tombstones import Tombstones
from ringipam.runtimes.cni.uplinks import Uplinks
from ringipam.runtimes.parents import ON_A_PARENT, ROUTED_MODES, SearchOn, search_nowhere
from ringipam.server.connection import caller_process
from ringipam.server.questions import known_subnets, preferred, preferred_now, recovered_leases

DEFAULT_S = 10.0
"""How long the default subnets are cached. They change when a range is added. Their order is never cached."""
READS_AT_ONCE = 8
"""Threads that read files named by calls. They have their own limit, as a disk or network that hangs may block them."""
EXHAUSTED_S = 30.0
"""How long STATUS reports that an ADD found no free address, unless one was released or issued since."""
ENDING_S = 1.0
"""How long a DEL waits for a container that still has its address. Its runtime may be killing it just now."""
QUEUED_S = 3.0
"""How long an ADD waits for a former namespace to end. A packet to a silent neighbour keeps one for so long."""
RECOVERY_MS = 2_000
"""How long CHECK waits for the leases of a host that has lost data."""


class Plugin:
    """Answers the CNI program. Requests about one container are handled one after another."""

    def __init__(
        self,
        attachments: Attachments,
        tombstones: Path,
        search_on: SearchOn = search_nowhere,
        resolver: Resolver | None = None,
        uplinks: Uplinks | None = None,
        before_pod: BeforePod | None = None,
    ) -> None:
        self._before_pod = before_pod
        self._uplinks = uplinks
        self._resolver = resolver
        self._search_on = search_on
        self.tombstones = Tombstones(tombstones, self.replay, attachments.await_recovery)
        self.leftovers = Leftovers(attachments)
        self._leases = attachments
        self._issuer = Issuer(attachments, uplinks)
        self._route_table = routetable.RouteTable(attachments, before_pod)
        self._reads = trio.CapacityLimiter(READS_AT_ONCE)
        self._default: tuple[Cidr, ...] = ()
        self._has_closed = False
        self._default_until_s = 0.0
        self._exhausted: dict[str, tuple[float, str]] = {}
        """By network: until when STATUS reports the error of the last ADD, and that error."""
        self._verbs = {
            "ADD": self._add,
            "DEL": self._delete,
            "CHECK": self._check,
            "STATUS": self._status,
            "GC": self._collect,
        }

    async def answer(self, call: Call) -> bytes:
        """Return what the program prints. Raises CniError."""
        if call.command == "VERSION":
            return results.versions(asked_version(call.stdin))
        is_by_args = routetable.is_meant(call)
        network = routetable.network_of(call) if is_by_args else read_network(call.stdin)
        try:
            network.check(call.command)
            if is_by_args:
                if call.command == "ADD" and not self.tombstones.empty:
                    await self.tombstones.clear()
                return await self._route_table.answer(call, network)
            if call.command not in ("STATUS", "GC"):
                check_names(call)
            return await self._verbs[call.command](call, network) or b""
        except RingIpamError as error:
            raise cni_error(error, network.version, later=call.command == "DEL") from error
        except OSError as error:
            if error.errno not in SHORTAGES:
                raise
            raise cni_error(refusal(error), network.version, later=call.command == "DEL") from error

    async def replay(self, body: bytes) -> None:
        """Carry out a DEL that was stored as a tombstone. Raises CniError."""
        call = parse_call(body)
        if call.command != "DEL":
            raise CniError(BAD_CONFIG, f"only a DEL can be left for later, not {brief(call.command)}")
        await self.answer(replace(call, is_stored=True))

    async def _sets(self, network: NetworkConfig, ipam: Ipam) -> list[RangeSet]:
        """Return the sets of ranges. Those that are unique by routes need no ring."""
        if not ipam.settle_ms and trio.current_time() >= self._default_until_s:
            current = await preferred_now(self._leases.asker)
            self._default = known_subnets(current)
            self._has_closed = bool(current.closed)
            self._default_until_s = trio.current_time() + DEFAULT_S
        sets = read_sets(network, ipam, self._default)
        if (len(self._default) > 1 or self._has_closed) and uses_default(ipam, sets):
            found = await preferred(self._leases.asker, ADD_MS)
            return read_sets(network, ipam, await kept_first(network, found.subnets, found.closed, self._leases))
        return sets

    # ── ADD ──────────────────────────────────────────────────────────────────────────────────────

    async def _add(self, call: Call, network: NetworkConfig) -> bytes:
        try:
            return await self._try_add(call, network)
        except OutOfRangeError:  # the default range may have been drained a moment ago
            self._default_until_s = 0.0
        return await self._try_add(call, network)

    async def _try_add(self, call: Call, network: NetworkConfig) -> bytes:
        if not self.tombstones.empty:
            await self.tombstones.clear()
        ipam = await read_ipam(network, self._leases.asker, ADD_MS, _pod(call, network))
        args = read_args(call.args)
        sets = await self._sets(network, ipam)
        requested = read_requested(network, args, sets)
        await self._prepare_forwarding(network, ipam, sets)
        if parent := _parent(network):
            parents = frozenset((source.subnet, parent) for ranges in sets for source in ranges)
            await self._search_on(f"cni/{network.name}", parents)
        routes = read_routes(ipam)
        dns = {}
        if path := ipam.text("resolvConf"):
            dns = await trio.to_thread.run_sync(results.read_dns, path, abandon_on_cancel=True, limiter=self._reads)
        elif self._resolver:
            dns = results.own_dns(self._resolver, sets)
        labels = self._leases.labels(call, network.name, args, await self._namespace(call))

        async def attach(before: Sequence[Lease]) -> bytes:
            _check_unattached(call, before)
            await self._check_ended(call, before)
            if NETNS_ID not in labels and is_quick(call.netns) and self._leases.machine.at(call.netns) is None:
                await self._check_elsewhere(call, before)

            def request(index: int, ranges: RangeSet) -> Allocate | ClaimAddress:
                return address_request(
                    call.container, ipam, ranges, requested[index], {**labels, SET: str(index)}, before
                )

            if ipam.pools:  # a full pool concerns one namespace, so STATUS does not report it
                issued = await PoolIssuer(self._issuer, self._leases, ipam, request, before).issue(sets, requested)
            else:
                issued = await self._issue(network, sets, [request(index, ranges) for index, ranges in enumerate(sets)])
            kept = {lease.lease for lease, _ in issued}
            await self._leases.release_all(lease for lease in before if lease.lease not in kept)
            return results.result(network, issued, routes, dns)

        async with self._leases.locks.of(call.container):
            held = await self._leases.held(call, network.name)
            try:
                return await attach(held)
            except NotReadyError:
                if (restored := await self._leases.held(call, network.name)) == held:
                    raise
            return await attach(restored)

    async def _prepare_forwarding(self, network: NetworkConfig, ipam: Ipam, sets: Sequence[RangeSet]) -> None:
        if self._uplinks is not None:
            self._uplinks.check_forwarding(sets, network.version)
        if self._before_pod is not None:
            await self._before_pod(_pod_network(network, ipam, sets))

    async def _issue(
        self, network: NetworkConfig, sets: Sequence[RangeSet], requests: Sequence[Allocate | ClaimAddress]
    ) -> results.Issued:
        try:
            issued = await self._issuer.issue(sets, requests)
        except (NoSpaceError, RequestTimeoutError) as error:
            self._exhausted[network.name] = trio.current_time() + EXHAUSTED_S, error.message
            raise
        self._exhausted.pop(network.name, None)
        return issued

    async def _namespace(self, call: Call) -> str:
        """Return the container's network namespace, or "" if it cannot be identified for sure.

        Raises CniError 8 if it is the host's.
        """
        caller = caller_process()
        if caller == 0:
            return ""  # the daemon does not see the caller, so it would not see the container either
        identify, path = self._leases.machine.identify, call.netns
        found = identify(path, caller) if is_quick(path) else await trio.to_thread.run_sync(identify, path, caller)
        if found and found == self._leases.host_netns and not call.shares_netns:
            raise CniError(BAD_NETNS, f"CNI_NETNS {call.netns} is the network namespace of the host, not a container's")
        return found

    async def _check_ended(self, call: Call, held: Sequence[Lease]) -> None:
        """Raise CniError 101 if the former namespace of the container still has one of these addresses."""
        if not held:
            return
        # A lease by routes is returned before a recovery, so its labels may be those of an old disk.
        doubtful = [lease for lease in held if lease.ticket or not self._leases.is_of_this_boot(lease)]
        seen = await self._leases.in_use(doubtful)
        used = [lease for lease in held if lease.at in seen] or await self._leases.used_elsewhere(held, call.netns)
        if used:
            where = f" ({path})" if (path := used[0].labels.get(NETNS)) else ""
            raise CniError(
                ATTACHED,
                f"{call.container} already has {used[0].address}, and that is still in its former network namespace"
                f"{where}, as far as the daemon can tell: stop that container and its sidecars. If the namespace"
                " stays, delete it",
            )
        due_s = trio.current_time() + QUEUED_S
        while (addresses := await self._leases.behind_veths(held)) and trio.current_time() < due_s:
            await trio.sleep(ENDING_S)
        if addresses:
            raise CniError(
                ATTACHED,
                f"{call.container} already has {address_text(min(addresses))}, and that is still in a namespace behind"
                " a veth: stop the container and its sidecars, or delete the namespace. If a socket keeps it, wait two"
                " minutes",
            )
        self._leases.pending_del.difference_update(lease.lease for lease in held)

    async def _check_elsewhere(self, call: Call, held: Sequence[Lease]) -> None:
        """Raise CniError 8 if this ADD's namespace is gone and the container is running in another one.

        Otherwise the lease would name the missing namespace, and would be released while the container is running.
        """
        gone = await self._leases.without_container(held)
        for lease in held:
            if NETNS_ID in lease.labels and lease not in gone:
                raise CniError(
                    BAD_NETNS,
                    f"CNI_NETNS {call.netns} is gone, and {call.container} runs elsewhere with {lease.address}",
                )

    # ── DEL ──────────────────────────────────────────────────────────────────────────────────────

    async def _delete(self, call: Call, network: NetworkConfig) -> None:
        """Release the addresses of an attachment, if it has any (SPEC: "should complete a DEL without error").

        A lease stays if its address does, and the reaper ends it later. The DEL of `ctr` names no namespace, and also
        comes for a container that goes on. `ctr` leaves the task of a failed ADD. A main plugin leaves an interface
        that was renamed, or whose namespace it does not find.
        """
        async with self._leases.locks.of(call.container):
            leases = await self._leases.held(call, network.name)
            held = [lease for lease in leases if not self._is_of_a_later_add(lease, call)]
            may_stay = call.undoes_add or any(str(lease.address) in call.addresses for lease in held)
            outliving = partial(self._leases.outliving_del, may_stay=may_stay, is_stored=call.is_stored)
            if used := await outliving(held, call.netns):
                await trio.sleep(ENDING_S)
                used = await outliving(used, call.netns)
            ended = [lease for lease in held if lease not in used]
            try:
                await self._leases.release_all(ended)
            finally:
                self.leftovers.note(ended)
        self._exhausted.pop(network.name, None)

    def _is_of_a_later_add(self, lease: Lease, call: Call) -> bool:
        """Return whether the container was added again in this boot, with another namespace. Then this DEL is late.

        That happens if its tombstone was in a directory that this daemon did not read, or if the runtime gave up on the
        program, which continued.
        """
        given = _plain(call.netns)
        known = _plain(lease.labels.get(NETNS, ""))
        return lease.labels.get(BOOT) == self._leases.boot != "" and bool(given and known) and given != known

    # ── CHECK, STATUS, GC ────────────────────────────────────────────────────────────────────────

    async def _check(self, call: Call, network: NetworkConfig) -> None:
        """Compare the leases with prevResult. Addresses from other plugins are ignored."""
        in_result = results.read_prev_result(network)
        ipam = await read_ipam(network, self._leases.asker, pod=_pod(call, network))
        sets = await self._sets(network, ipam)
        async with self._leases.locks.of(call.container):
            held = await self._leases.held(call, network.name)
            if not held:  # after lost data, a replica may still bring them
                await recovered_leases(self._leases.asker, RECOVERY_MS)
                held = await self._leases.held(call, network.name)
        if not held:
            raise CniError(
                UNKNOWN_CONTAINER, f"{call.container} holds no address of {network.name} on {call.interface}"
            )
        ours = [lease.at for lease in held]
        for lease in held:
            if lease.at not in in_result:
                raise CniError(DIFFERS, f"{call.container} holds {lease.address}, which is missing in prevResult")
        for address in in_result:
            if address not in ours and any(range_with(ranges, address) for ranges in sets):
                raise CniError(DIFFERS, f"{call.container} does not hold {to_address(address)}, which is in prevResult")

    async def _status(self, call: Call, network: NetworkConfig) -> None:
        """Check whether an ADD would succeed. Raises CniError 50 or 51 if not, and 7 if the ranges are wrong."""
        try:
            ipam = await read_ipam(network, self._leases.asker)
        except NotReadyError as error:
            raise CniError(UNAVAILABLE, error.message, code=error.code) from None
        if ipam.settle_ms:
            await self._sets(network, ipam)
            if not may_change_routes():
                raise CniError(UNAVAILABLE, "the daemon may not change routes: start it as root", code="not_ready")
            return
        await check_node(self._leases, network, ipam)
        try:
            await self.tombstones.clear()
        except CniError as error:
            raise CniError(UNAVAILABLE, error.message, code=error.code) from None
        until_s, why = self._exhausted.get(network.name, (0.0, ""))
        if trio.current_time() < until_s:
            raise CniError(UNAVAILABLE, why, code="no_space")

    async def _collect(self, call: Call, network: NetworkConfig) -> None:
        """Release the leases of this network whose attachments the runtime does not list (GC).

        The runtime's list may be older than a container, and another runtime may use the network too. So an address is
        kept while its network namespace exists, even if no process is in it yet, or if it may be another one.
        """
        valid = valid_attachments(network)
        if valid is None:
            return
        ours = [lease for lease in await self._leases.of() if lease.labels.get(NETWORK) == network.name]
        unlisted = [lease for lease in ours if (lease.id, lease.labels.get(INTERFACE)) not in valid]
        unlisted = [lease for lease in unlisted if ASKED_FOR not in lease.labels]
        stale = await self._leases.unused(await self._leases.without_container(unlisted))
        for container in sorted({lease.id for lease in stale}):
            async with self._leases.locks.of(container):
                unchanged = [lease for lease in await self._leases.of(container) if lease in stale]
                # check again, as the container may have started
                await self._leases.release_all(await self._leases.without_container(unchanged))
        self._exhausted.pop(network.name, None)


def _pod(call: Call, network: NetworkConfig) -> Pod | None:
    """Return the pod of a call, if its Kubernetes namespace chooses the pools."""
    args = split_args(call.args) if is_by_namespace(network) else {}
    return Pod(namespace, args.get("K8S_POD_NAME", "")) if (namespace := args.get("K8S_POD_NAMESPACE")) else None


def _pod_network(network: NetworkConfig, ipam: Ipam, sets: Sequence[RangeSet]) -> PodNetwork:
    sources = [source for ranges in sets for source in ranges]
    families = {source.subnet.family for source in sources if source.host_is_gateway}
    bridge = bridge_of(network) if is_gateway_bridge(network) else ""
    by_routes = [source.subnet for source in sources] if ipam.settle_ms else []
    return PodNetwork(families, bridge, by_routes)


def _parent(network: NetworkConfig) -> str:
    """Return the interface of this host on whose wire the containers are, if the main plugin names one."""
    is_on_wire = network.data.get("type") in ON_A_PARENT and network.data.get("mode") not in ROUTED_MODES
    return network.text("master") if is_on_wire and not network.data.get("linkInContainer") else ""


def _plain(netns: str) -> str:
    """Return one spelling for a path below `/run`, as `/var/run` leads there."""
    return netns.removeprefix("/var") if netns.startswith("/var/run/") else netns


def _check_unattached(call: Call, held: Sequence[Lease]) -> None:
    """Raise CniError 101 if the container is running with one of these addresses.

    If this ADD succeeded, `ptp` would find that the interface exists, fail, and call DEL, which releases the address.
    After an error no main plugin calls DEL. The interface alone proves nothing, as `bridge` and `macvlan` create it
    before they request an address. A DEL is never refused, as `ptp` and `macvlan` call it before they remove the
    interface.
    """
    for lease in held:
        if str(lease.address) in call.addresses:
            raise CniError(
                ATTACHED,
                f"{call.container} already has {lease.address} and keeps it: stop it before you add it again",
            )
