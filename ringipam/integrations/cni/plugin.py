"""The verbs of the CNI plugin: what each asks of the node, and what it prints (SPEC, section 4)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from http import HTTPStatus
from pathlib import Path
from typing import Any

import trio

from ringipam.address import Cidr, parse_cidr, to_address
from ringipam.errors import InUseError, NoSpaceError, NotFoundError, RequestTimeoutError, RingIpamError
from ringipam.integrations.cni import results
from ringipam.integrations.cni.call import (
    Call,
    Network,
    asked_version,
    brief,
    check_names,
    parse_call,
    read_network,
)
from ringipam.integrations.cni.errors import (
    ATTACHED,
    BAD_CONFIG,
    BAD_ENVIRONMENT,
    BAD_NETNS,
    BUG,
    DIFFERS,
    LIMITED_CONNECTIVITY,
    UNAVAILABLE,
    UNKNOWN_CONTAINER,
    CniError,
    cni_error,
)
from ringipam.integrations.cni.keyedlock import KeyedLock
from ringipam.integrations.cni.labels import (
    BOOT,
    INTERFACE,
    NETNS,
    NETNS_ID,
    NETWORK,
    SAME,
    SET,
    belongs_to,
    is_ours,
    labels_of,
)
from ringipam.integrations.cni.netns import Machine, is_quick
from ringipam.integrations.cni.ranges import (
    IPAM_KEYS,
    Pool,
    Pools,
    check_keys,
    member,
    read_sets,
    read_settle_ms,
    takes_gateway,
    text,
)
from ringipam.integrations.cni.reaper import without_container
from ringipam.integrations.cni.requested import Attachment, assign_to_sets, read_args, read_requested, valid_attachments
from ringipam.integrations.cni.resolvconf import read_dns
from ringipam.integrations.cni.tombstones import Tombstones
from ringipam.kernel.routes import may_change_routes
from ringipam.lease import NAMED, VIA, Lease, gateway_id, network
from ringipam.plan import pool_named
from ringipam.server.connection import caller_process, came_over_tcp
from ringipam.server.http import Response
from ringipam.server.questions import default_subnets, leases_of, planned_pools, release, subnets_in
from ringipam.server.routes import Arguments, Asker
from ringipam.verbs import AllLeased, Allocate, AllocateAll, CheckGateway, ClaimAddress, Leased, ShowStatus, Source

ADD_MS = 10_000
"""Timeout for space from other hosts. Runtimes give a plugin a minute or more."""
DEFAULT_S = 10.0
"""How long the default subnets are cached. They change when a range is added."""
UNDO_S = 10.0
NO_DEFAULT = ("electing", "no_space")
"""States in which a host without a free address in the default subnets may have free addresses in others."""
READS_AT_ONCE = 8
"""Threads that read files named by calls. They have their own limit, as a disk or network that hangs may block them."""
STATUS_S = 2.0
EXHAUSTED_S = 30.0
"""How long STATUS reports that an ADD found no free address, unless one was released or issued since."""


_Request = Allocate | ClaimAddress


@dataclass(frozen=True, slots=True)
class _Wanted:
    """One set of an ADD. It gives one address."""

    pools: Pools
    address: int | None
    labels: dict[str, str]
    settle_ms: int = 0
    """If the address is unique by routes: how long to wait for those of other hosts."""
    pool: str = ""
    """In that case, the pool that the configuration names."""
    checks_gateway: bool = False
    """Whether this host takes the gateway, and the ring knows who has that address."""


class Plugin:
    """Answers the CNI program. Requests about one container are handled one after another."""

    def __init__(self, asker: Asker, locks: KeyedLock, tombstones: Path, machine: Machine, boot: str) -> None:
        self.tombstones = Tombstones(tombstones, self.replay)
        self._asker = asker
        self._locks = locks
        self._machine = machine
        self._boot = boot
        self._own_netns = machine.own()
        self._processes = machine.processes()
        self._reads = trio.CapacityLimiter(READS_AT_ONCE)
        self._default: tuple[Cidr, ...] = ()
        self._default_until_s = 0.0
        self._gateways: set[int] = set()
        """Those that nobody had when an ADD returned them, so that this host took them."""
        self._exhausted: dict[str, tuple[float, str]] = {}
        """By network: until when STATUS reports the error of the last ADD, and that error."""
        self._verbs: dict[str, Callable[[Call, Network], Awaitable[bytes]]] = {
            "ADD": self._add,
            "DEL": self._delete,
            "CHECK": self._check,
            "STATUS": self._status,
            "GC": self._collect,
        }

    async def respond(self, asker: Asker, arguments: Arguments) -> Response:
        """Handle a request of the CNI program, which prints the answer. Raises CniError.

        Requests over TCP are refused, as a network configuration may name files, which the daemon then opens.
        """
        if came_over_tcp():
            raise CniError(BAD_ENVIRONMENT, "the CNI plugin is served on the daemon's unix socket only")
        return Response(HTTPStatus.OK, await self.answer(parse_call(arguments.body)))

    async def answer(self, call: Call) -> bytes:
        if call.command == "VERSION":
            return results.versions(asked_version(call.stdin))
        network = read_network(call.stdin, call.command)
        try:
            if call.command not in ("STATUS", "GC"):
                check_names(call)
            return await self._verbs[call.command](call, network)
        except RingIpamError as error:
            raise cni_error(error, network.version, later=call.command == "DEL") from error

    async def replay(self, body: bytes) -> None:
        """Carry out a DEL that was stored as a tombstone. Raises CniError."""
        call = parse_call(body)
        if call.command != "DEL":
            raise CniError(BAD_CONFIG, f"only a DEL can be left for later, not {brief(call.command)}")
        await self.answer(call)

    # ── ADD ──────────────────────────────────────────────────────────────────────────────────────

    async def _add(self, call: Call, network: Network) -> bytes:
        if not self.tombstones.empty:
            await self.tombstones.clear()
        ipam = await self._ipam(network)
        args = read_args(call.args)
        settle_ms = read_settle_ms(ipam)
        pool = text(ipam, "pool", "ipam.") or "" if settle_ms else ""
        sets = await self._sets(network, ipam)
        checks_gateway = takes_gateway(network) and not settle_ms
        requested = assign_to_sets(sets, read_requested(network, args))
        routes = results.read_routes(ipam)
        resolv_conf = text(ipam, "resolvConf", "ipam.")
        dns: dict[str, object] = {}
        if resolv_conf is not None:
            dns = await trio.to_thread.run_sync(read_dns, resolv_conf, abandon_on_cancel=True, limiter=self._reads)
        labels = labels_of(call, network.name, args, self._boot, await self._namespace(call), self._processes)
        wanted = [
            _Wanted(pools, address, {**labels, SET: str(index)}, settle_ms, pool, checks_gateway)
            for index, (pools, address) in enumerate(zip(sets, requested, strict=True))
        ]
        async with self._locks.of(call.container):
            issued = await self._issue(call, network, wanted)
        return results.result(network, issued, routes, dns)

    async def _namespace(self, call: Call) -> str:
        """Return the container's network namespace, or "" if it cannot be identified for sure.

        Raises CniError 8 if it is the host's.
        """
        caller = caller_process()
        if caller == 0:
            return ""  # the daemon does not see the caller, so it would not see the container either
        if is_quick(call.netns):
            found = self._machine.identify(call.netns, caller)
        else:
            found = await trio.to_thread.run_sync(self._machine.identify, call.netns, caller)
        if found and found == self._own_netns and not call.shares_netns:
            raise CniError(BAD_NETNS, f"CNI_NETNS {call.netns} is the network namespace of the host, not a container's")
        return found

    async def _ipam(self, network: Network) -> Mapping[str, object]:
        """Return the part `ipam` of the configuration, with the subnet and gateway of its `pool`. Raises CniError 7."""
        ipam = member(network.data, "ipam", dict, "an object")
        if ipam is None:
            raise CniError(BAD_CONFIG, "ipam is missing in the network configuration")
        check_keys(ipam, IPAM_KEYS, "ipam")
        name = text(ipam, "pool", "ipam.")
        if name is None:
            return ipam
        if text(ipam, "subnet", "ipam."):
            raise CniError(BAD_CONFIG, "ipam names a subnet and a pool: remove one of them")
        try:
            pool = pool_named(await planned_pools(self._asker), name)
        except NotFoundError as error:
            raise CniError(BAD_CONFIG, f"ipam.pool: {error.message}") from None
        shared = {"uniqueBy": pool.unique_by, "settle": pool.settle, "excludeEnds": pool.exclude_ends}
        return {"gateway": pool.gateway, **ipam, "subnet": pool.cidr, **shared}

    async def _sets(self, network: Network, ipam: Mapping[str, object]) -> tuple[Pools, ...]:
        """Return the sets of ranges. Only those without a subnet, or in the ring, need a ring. Raises CniError 7."""
        return read_sets(network, ipam, () if read_settle_ms(ipam) else await self._default_subnets())

    async def _check_gateways(self, pools: Iterable[Pool]) -> set[int]:
        """Raise CniError 7 if somebody has the address that this host is about to get as a gateway.

        Returns those that need no further check if the ADD succeeds. Nobody can get them then, as they are the host's.
        """
        certain = set()
        for pool in pools:
            if pool.host_gateway or pool.gateway is None or pool.gateway in self._gateways:
                continue
            try:
                answer: Any = await self._asker.ask(CheckGateway(pool.gateway))
            except InUseError as error:
                raise CniError(BAD_CONFIG, error.message) from None
            if answer["is_certain"]:
                certain.add(pool.gateway)
        return certain

    async def _default_subnets(self) -> tuple[Cidr, ...]:
        if trio.current_time() >= self._default_until_s:
            self._default = await default_subnets(self._asker)
            self._default_until_s = trio.current_time() + DEFAULT_S
        return self._default

    async def _issue(self, call: Call, network: Network, wanted: Sequence[_Wanted]) -> list[results.Issued]:
        """Lease one address from every set, or none at all."""
        before = await self._held(call, network)
        _check_unattached(call, before)
        if NETNS_ID not in wanted[0].labels and is_quick(call.netns) and self._machine.at(call.netns) is None:
            await self._check_elsewhere(call, before)
        requests = [_request(call, want, _in_order(want, before)) for want in wanted]
        try:
            issued = await self._lease(wanted, requests)
        except (NoSpaceError, RequestTimeoutError) as error:
            self._exhausted[network.name] = trio.current_time() + EXHAUSTED_S, error.message
            raise
        self._exhausted.pop(network.name, None)
        kept = {lease.lease for lease, _ in issued}
        await self._release([lease for lease in before if lease.lease not in kept])
        return [(str(lease.address), pool) for lease, pool in issued]

    async def _lease(self, wanted: Sequence[_Wanted], requests: Sequence[_Request]) -> list[tuple[Lease, Pool]]:
        """Make the requests, and lease gateways for this host where it has none. Return each lease with its range."""
        # If a set has several ranges, the address decides where a gateway is needed. Else one commit stores both.
        checked = await self._check_gateways(
            want.pools[0] for want in wanted if want.checks_gateway and len(want.pools) == 1
        )
        first = _without_gateway(want.pools[0] for want in wanted if len(want.pools) == 1)
        leased = await self._ask(*map(_gateway_request, first.values()), *requests)
        gateways, leased = leased[: len(first)], leased[len(first) :]
        try:
            await trio.lowlevel.checkpoint_if_cancelled()  # if the caller has hung up, nobody learns of the addresses
            pools = [_pool_of(want, one.lease) for want, one in zip(wanted, leased, strict=True)]
            checked |= await self._check_gateways(
                pool for want, pool in zip(wanted, pools, strict=True) if want.checks_gateway and len(want.pools) > 1
            )
            if later := [pool for subnet, pool in _without_gateway(pools).items() if subnet not in first]:
                gateways += await self._ask(*map(_gateway_request, later))
        except BaseException:
            with trio.move_on_after(UNDO_S, shield=True):
                await self._release([one.lease for one in leased if one.new])
            raise
        self._gateways |= checked
        own = {one.lease.block: one.lease.at for one in gateways}
        return [
            (one.lease, replace(pool, gateway=own[pool.subnet]) if pool.host_gateway else pool)
            for one, pool in zip(leased, pools, strict=True)
        ]

    async def _ask(self, *requests: _Request) -> tuple[Leased, ...]:
        answer = await self._asker.ask(AllocateAll(requests, ADD_MS))
        assert isinstance(answer, AllLeased)
        return answer.leased

    async def _check_elsewhere(self, call: Call, held: Sequence[Lease]) -> None:
        """Raise CniError 8 if this ADD's namespace is gone and the container is running in another one.

        Otherwise the lease would name the missing namespace, and would be released while the container is running.
        """
        gone = await self._without_container(held)
        for lease in held:
            if NETNS_ID in lease.labels and lease not in gone:
                raise CniError(
                    BAD_NETNS,
                    f"CNI_NETNS {call.netns} is gone, and {call.container} runs elsewhere with {lease.address}",
                )

    # ── DEL ──────────────────────────────────────────────────────────────────────────────────────

    async def _delete(self, call: Call, network: Network) -> bytes:
        """Release the addresses of an attachment, if it has any (SPEC: "should complete a DEL without error")."""
        async with self._locks.of(call.container):
            held = await self._held(call, network)
            await self._release([lease for lease in held if not self._is_of_a_later_add(lease, call)])
        self._exhausted.pop(network.name, None)
        return b""

    def _is_of_a_later_add(self, lease: Lease, call: Call) -> bool:
        """Return whether the container was added again in this boot, with another namespace. Then this DEL is late.

        That happens if its tombstone was in a directory that this daemon did not read, or if the runtime gave up on the
        program, which continued.
        """
        told, known = (_plain(path) for path in (call.netns, lease.labels.get(NETNS, "")))
        return lease.labels.get(BOOT) == self._boot != "" and bool(told and known) and told != known

    async def _held(self, call: Call, network: Network) -> list[Lease]:
        held = await leases_of(self._asker, call.container)
        return [lease for lease in held if belongs_to(lease, network.name, call.interface)]

    async def _release(self, leases: Sequence[Lease]) -> None:
        """Release all leases that can be released. Then raise RingIpamError if one could not."""
        errors = []
        for lease in leases:
            try:
                await release(self._asker, lease.id, lease.lease)
            except RingIpamError as error:
                errors.append(error)
        if errors:
            raise errors[0]

    async def _without_container(self, leases: Sequence[Lease]) -> list[Lease]:
        return await trio.to_thread.run_sync(without_container, self._machine, leases)

    # ── CHECK, STATUS, GC ────────────────────────────────────────────────────────────────────────

    async def _check(self, call: Call, network: Network) -> bytes:
        """Compare the leases with prevResult. Addresses from other plugins are ignored."""
        told = results.read_prev_result(network)
        sets = await self._sets(network, await self._ipam(network))
        async with self._locks.of(call.container):
            held = await self._held(call, network)
        if not held:
            raise CniError(
                UNKNOWN_CONTAINER, f"{call.container} holds no address of {network.name} on {call.interface}"
            )
        ours = [lease.at for lease in held]
        for lease in held:
            if lease.at not in told:
                raise CniError(DIFFERS, f"{call.container} holds {lease.address}, which is missing in prevResult")
        for address in told:
            if address not in ours and any(address in pool.span for pools in sets for pool in pools):
                shown = to_address(address)
                raise CniError(DIFFERS, f"{call.container} does not hold {shown}, which is in prevResult")
        return b""

    async def _status(self, call: Call, network: Network) -> bytes:
        """Check whether an ADD would succeed. Raises CniError 50 or 51 if not, and 7 if the ranges are wrong."""
        if read_settle_ms(ipam := await self._ipam(network)):
            await self._sets(network, ipam)
            if not may_change_routes():
                raise CniError(UNAVAILABLE, "the daemon may not change routes: start it as root", code="not_ready")
            return b""
        status = await self._status_of_node()
        if status["state"] == "fenced":
            raise CniError(LIMITED_CONNECTIVITY, f"this host issues nothing: {status['reason']}", code="fenced")
        known = bool(status["ranges"])  # otherwise this host has joined no ring yet
        sets = read_sets(network, await self._ipam(network), subnets_in(status)) if known else ()
        within = [_ranges_of(pools, status) for pools in sets]
        has_free = all(any(shown["free"] for shown in ranges) for ranges in within)
        if not status["serving"] and not (status["state"] in NO_DEFAULT and has_free):
            raise CniError(UNAVAILABLE, f"no address can be issued now: {status['reason']}", code="not_ready")
        for ranges in within:
            if not any(shown["range_free"] for shown in ranges):
                names = " or ".join(shown["range"] for shown in ranges)
                raise CniError(UNAVAILABLE, f"no free address in {names}", code="no_space")
        try:
            await self.tombstones.clear()
        except CniError as error:
            raise CniError(UNAVAILABLE, error.message, code=error.code) from None
        until_s, why = self._exhausted.get(network.name, (0.0, ""))
        if trio.current_time() < until_s:
            raise CniError(UNAVAILABLE, why, code="no_space")
        return b""

    async def _status_of_node(self) -> dict[str, Any]:
        try:
            with trio.fail_after(STATUS_S):
                status = await self._asker.ask(ShowStatus())
        except trio.TooSlowError:  # the answer waits for earlier commits
            raise CniError(UNAVAILABLE, f"the disk has not answered for {STATUS_S:.0f} s") from None
        except RingIpamError as error:
            raise CniError(UNAVAILABLE, error.message, code=error.code) from None
        assert isinstance(status, dict)
        return status

    async def _collect(self, call: Call, network: Network) -> bytes:
        """Release the leases of this network whose attachments the runtime does not list (GC).

        The runtime's list may be older than a container, and another runtime may use the network too. So an address is
        kept while its network namespace exists, even if no process is in it yet.
        """
        valid = valid_attachments(network)
        if valid is None:
            return b""
        stale = [lease for lease in await leases_of(self._asker) if _is_stale(lease, network.name, valid)]
        stale = await self._without_container(stale)
        for container in sorted({lease.id for lease in stale}):
            async with self._locks.of(container):
                held = await leases_of(self._asker, container)
                # check again, as the container may have started
                await self._release(await self._without_container([lease for lease in stale if lease in held]))
        self._exhausted.pop(network.name, None)
        return b""


def _plain(netns: str) -> str:
    """Return one spelling for a path below `/run`, as `/var/run` leads there."""
    return netns.removeprefix("/var") if netns.startswith("/var/run/") else netns


def refuse(error: RingIpamError) -> Response:
    """Return an error result of CNI. After a 503 the program stores a DEL as a tombstone."""
    shown = error if isinstance(error, CniError) else CniError(BUG, error.message, code=error.code, later=True)
    status = HTTPStatus.SERVICE_UNAVAILABLE if shown.later else HTTPStatus.BAD_REQUEST
    return Response(status, shown.as_json())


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


def _request(call: Call, want: _Wanted, pools: Sequence[Pool]) -> _Request:
    if want.address is not None:
        prefix_len = next(pool.subnet.prefix_len for pool in pools if want.address in pool.span)
        return ClaimAddress(
            call.container,
            want.address,
            prefix_len,
            ADD_MS,
            labels={**want.labels, NAMED: "1"},
            class_="container",
            same=SAME,
            settle_ms=want.settle_ms,
            is_new=True,
        )
    first, *others = (Source(pool.subnet, pool.span, (pool.gateway,) if pool.gateway else ()) for pool in pools)
    return Allocate(
        call.container,
        first.subnet,
        ADD_MS + 3 * want.settle_ms,
        "container",
        want.labels,
        first.span,
        first.avoid,
        tuple(others),
        SAME,
        pool=want.pool,
        settle_ms=0 if want.pool else want.settle_ms,
    )


def _in_order(want: _Wanted, before: Sequence[Lease]) -> Sequence[Pool]:
    """Return the ranges of a set, first the one from which the attachment already has its address."""
    subnets = [lease.subnet for lease in before if lease.labels.get(SET) == want.labels[SET]]
    return sorted(want.pools, key=lambda pool: network(pool.subnet) not in subnets) if subnets else want.pools


def _pool_of(want: _Wanted, lease: Lease) -> Pool:
    return next((pool for pool in want.pools if lease.at in pool.span), want.pools[0])


def _without_gateway(pools: Iterable[Pool]) -> dict[Cidr, Pool]:
    """Return the ranges in which this host leases a gateway, one for each subnet."""
    return {pool.subnet: pool for pool in pools if pool.host_gateway}


def _gateway_request(pool: Pool) -> Allocate:
    """Return the request for this host's gateway in a subnet. It gets the same address each time.

    The lease has no network or boot in its labels, so DEL, GC and the reaper leave it alone.
    """
    span = pool.span.intersect(pool.subnet.issuable)
    return Allocate(gateway_id(pool.subnet), pool.subnet, ADD_MS, "static", {VIA: "cni"}, span, same=(VIA,))


def _is_stale(lease: Lease, network_name: str, valid: set[Attachment]) -> bool:
    labels = lease.labels
    return is_ours(lease) and labels.get(NETWORK) == network_name and (lease.id, labels.get(INTERFACE)) not in valid


def _ranges_of(pools: Pools, status: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return the status of the ranges from which a set takes addresses. Raises CniError 7 if an ADD would."""
    ranges = {parse_cidr(shown["range"]): shown for shown in status["ranges"]}
    within = []
    for pool in pools:
        found = [one for one in ranges if one.range.intersect(pool.span)]
        larger = pool.subnet in subnets_in(status)  # only the default subnet may be larger than a range
        if not found or not (larger or any(one.range.covers(pool.subnet.range) for one in found)):
            names = " or ".join(map(str, ranges))
            raise CniError(BAD_CONFIG, f"the subnet {pool.subnet} does not lie inside {names}", code="out_of_range")
        within += found
    return [ranges[one] for one in dict.fromkeys(within)]
