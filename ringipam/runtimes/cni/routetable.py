"""Answers calls that were meant for the plugin `route-table`, which takes everything from CNI_ARGS (docs/edge.md).

Its callers do not go by attachments. `vxlan-cni` asks twice in the name of a host's first container: for the address of
the host, then for that of the container. It releases the host's address in the name of the last container. So:

- Each ADD gets a lease of its own, even if it looks like a repetition.
- A lease records no network namespace, and so outlives its container until a DEL or a reboot.
- A DEL names an address. It releases one of another container only if the host has it itself. Otherwise a repeated DEL
  could take an address from its next user.
"""

import re
import secrets
import socket
from collections.abc import Mapping
from contextlib import suppress

import trio

from ringipam.api.leases import Leased
from ringipam.errors import RequestError
from ringipam.host import BeforePod, PodNetwork
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import ROUTE_TABLE, Route, delete_route, put_route, way_to
from ringipam.model.address import Cidr, Range, enclosing, family_of, parse_interface, parse_subnet
from ringipam.model.attachment import BOOT, CALL, SET
from ringipam.model.lease import VIA, Lease
from ringipam.runtimes.cni import results
from ringipam.runtimes.cni.attachments import Attachments
from ringipam.runtimes.cni.call import Call, NetworkConfig, brief, check_names
from ringipam.runtimes.cni.errors import BAD_ENVIRONMENT, CniError, about
from ringipam.runtimes.cni.issuer import ADD_MS, UNDO_S, address_request
from ringipam.runtimes.cni.ranges import AddressRange, Ipam
from ringipam.runtimes.cni.requested import split_args
from ringipam.server.questions import leases_of, planned_pools

WITHOUT_INPUT = b'{"cniVersion": "0.4.0", "name": "route-table"}'


def is_meant(call: Call) -> bool:
    """Whether CNI_ARGS has CIDR, and not just for another plugin beside a configuration of ringipam's own."""
    if call.command not in ("ADD", "DEL", "CHECK") or ";CIDR=" not in f";{call.args}":
        return False
    ipam = network_of(call).data.get("ipam")
    is_ours = isinstance(ipam, dict) and ipam.get("type") != "route-table"
    return not (is_ours and "IgnoreUnknown=" in call.args)


def network_of(call: Call) -> NetworkConfig:
    return NetworkConfig(call.stdin.strip() or WITHOUT_INPUT)


class RouteTable:
    def __init__(self, attachments: Attachments, before_pod: BeforePod | None) -> None:
        self._before_pod = before_pod
        self._leases = attachments

    async def answer(self, call: Call, network: NetworkConfig) -> bytes:
        """Return what the program prints. Raises RingIpamError."""
        check_names(call)
        args = split_args(call.args)
        with about("CIDR of CNI_ARGS", BAD_ENVIRONMENT):
            address, length = parse_interface(args["CIDR"])
            subnet = parse_subnet(str(enclosing(address, length)))
        named = None if address == subnet.start else address
        async with self._leases.locks.of(call.container):
            if call.command == "ADD":
                return await self._add(call, network, args, subnet, named)
            if call.command == "DEL":
                await self._delete(call, subnet, named)
        return b""

    async def _add(
        self, call: Call, network: NetworkConfig, args: Mapping[str, str], subnet: Cidr, named: int | None
    ) -> bytes:
        link = _link(args)
        if self._before_pod is not None:
            await self._before_pod(PodNetwork(by_routes=[subnet]))
        source = AddressRange(subnet, _span(args, subnet, named), None, host_is_gateway=False)
        labels = {VIA: "cni", SET: "0", CALL: secrets.token_hex(8)} | (
            {BOOT: self._leases.boot} if self._leases.boot else {}
        )
        request = address_request(call.container, await self._ipam(subnet), (source,), named, labels, (), (CALL,))
        leased = await self._leases.asker.ask(request)
        assert isinstance(leased, Leased)
        try:
            await trio.lowlevel.checkpoint_if_cancelled()  # if the caller has hung up, nobody learns of the address
            if link:
                _put(_route(leased.lease.at, link))
        except BaseException:
            with trio.move_on_after(UNDO_S, shield=True):
                await self._leases.release(leased.lease)
            raise
        return results.result(network, [(leased.lease, source)], routes=(), dns={})

    async def _ipam(self, subnet: Cidr) -> Ipam:
        """A pool with just these addresses says how long to wait for other hosts, and what else to exclude."""
        for name, pool in (await planned_pools(self._leases.asker, ADD_MS)).items():
            if pool.subnet == subnet and pool.unique_by == "routes":
                return Ipam({"uniqueBy": "routes", "pool": name, "settle": pool.settle})
        return Ipam({"uniqueBy": "routes"})

    async def _delete(self, call: Call, subnet: Cidr, named: int | None) -> None:
        """Release the named address, or else those of the container in the subnet that the host does not use."""
        if named is None:
            leases = [lease for lease in await self._leases.of(call.container) if lease.at in subnet.range]
        else:
            leases = [lease for lease in await leases_of(self._leases.asker, None) if lease.at == named]
        with Netlink() as netlink:
            if named is not None and not leases:  # `route-table` itself may have issued it
                _withdraw(netlink, named)
            for lease in leases:
                if _is_deleted_by(call, lease, netlink, is_named=named is not None):
                    _withdraw(netlink, lease.at)
                    await self._leases.release(lease)


def _is_deleted_by(call: Call, lease: Lease, netlink: Netlink, *, is_named: bool) -> bool:
    """An address that the host itself uses is released only if the call names it."""
    way = way_to(netlink, lease.at)
    if way is not None and way.is_local:
        return CALL in lease.labels and is_named
    return CALL in lease.labels and lease.id == call.container


def _number(args: Mapping[str, str], key: str) -> int:
    text = args.get(key, "0")
    if not re.fullmatch(r"[+-]?[0-9]{1,18}", text):
        raise CniError(BAD_ENVIRONMENT, f"{key} of CNI_ARGS is a number, not {brief(text)}")
    return int(text)


def _link(args: Mapping[str, str]) -> int:
    """Return the index of the interface behind which the address is, or 0 for none."""
    link = max(0, _number(args, "LINK_INDEX"))
    with suppress(OSError, OverflowError):
        if not link or socket.if_indextoname(link):
            return link
    raise CniError(BAD_ENVIRONMENT, f"LINK_INDEX of CNI_ARGS: this host has no interface {link}")


def _span(args: Mapping[str, str], subnet: Cidr, named: int | None) -> Range:
    """Return the addresses that may be issued. Exclusions count from the ends of the subnet, unless one is named."""
    first = _number(args, "EXCLUDE_FIRST")
    last = _number(args, "EXCLUDE_LAST")
    if named is not None:
        if named not in subnet.issuable:
            raise CniError(BAD_ENVIRONMENT, f"CIDR of CNI_ARGS is the broadcast address of {subnet}")
        return subnet.issuable
    span = subnet.issuable.intersect(Range(subnet.start + first, subnet.range.end - last))
    if span is None or min(first, last) < 0:
        raise CniError(BAD_ENVIRONMENT, f"EXCLUDE_FIRST={first} and EXCLUDE_LAST={last} do not fit {subnet}")
    return span


def _route(address: int, link: int = 0) -> Route:
    """Return the route of `route-table`. Its metric is the kernel's default, so it wins against that of the lease."""
    return Route(Cidr(address, 32 if family_of(address) == 4 else 128), link, None, ROUTE_TABLE, 0)


def _put(route: Route) -> None:
    try:
        with Netlink() as netlink:
            put_route(netlink, route)
    except OSError as error:
        raise RequestError(f"cannot add a route to the interface {route.device}: {error.strerror}") from None


def _withdraw(netlink: Netlink, address: int) -> None:
    with suppress(PermissionError):  # then this daemon has added none
        delete_route(netlink, _route(address))
