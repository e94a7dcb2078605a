"""Tests the way from a container of this host to containers of each other host, and finds the hop that is missing.

    container ──▶ this host ──▶ network ──▶ other host ──▶ container

Pings are sent from inside a running container, so they meet the same rules as its own packets. If a small one is
answered, large ones follow. If not, pings with a hop limit, and one to the other host itself, show how far they get.
It runs in the command, as the daemon may not enter network namespaces.
"""

import os
import socket
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import islice, zip_longest
from pathlib import Path
from typing import NamedTuple

from ringipam.kernel import wireguard
from ringipam.kernel.addresses import addresses
from ringipam.kernel.links import links
from ringipam.kernel.namespaces import connected_namespaces, inside
from ringipam.kernel.netlink import Netlink, family_number
from ringipam.kernel.pings import Outcome, Ping, Reply, ping_all
from ringipam.kernel.routes import MAIN, Route, Way, forwarding_route, routes, way_to
from ringipam.kernel.rules import rules_for
from ringipam.model.address import Cidr, Range, address_text, family_of, parse_address
from ringipam.model.apart import name_at
from ringipam.model.lease import CONTAINER, GATEWAY, SETUP, STATIC, Lease
from ringipam.model.networks import Networks
from ringipam.model.paths import FOREIGN_ADDRESSES

TARGETS_MAX = 3
"""How many containers of a host are tried. Some may have ended, or ignore pings."""
SOURCES_MAX = 2
NEIGHBOUR_S = 2.0
"""The further wait for the first answers. A host looks for 3 s on a bridge before it says that nobody is there."""
SIZES = (9_000, 1_500, 1_480, 1_450, 1_420, 1_400, 1_380, 1_340, 1_280)
"""Common limits of networks and tunnels."""
HOPS_MAX = 6
FORWARDING = {4: "net.ipv4.ip_forward", 6: "net.ipv6.conf.all.forwarding"}


class Tested(NamedTuple):
    host: str
    source: str
    target: str
    result: str
    """`ok`, `failed` or `not tested`."""
    detail: str


class Routing(NamedTuple):
    """What the daemon says of its routes."""

    ranges: Collection[Cidr]
    unrouted: Collection[Cidr]
    problems: Mapping[tuple[str, int], str]
    """Host and family → why its routes are missing, or "" if they lead straight to it."""
    networks: Networks
    tenants: Networks = Networks()
    docker: Mapping[str, Mapping[Cidr, str]] = {}
    """Host → the names of its Docker networks."""

    def place(self, host: str, address: int) -> _Place:
        if network := self.networks.of(address):
            return _Place(network)
        return _Place("", self.tenants.of(address), name_at(self.docker.get(host, {}), address) or "")


class _Place(NamedTuple):
    """What decides whom a container may reach."""

    network: str
    tenant: str = ""
    docker: str = ""

    def meets(self, other: _Place) -> bool:
        tenants = {self.tenant, other.tenant} - {""}
        docker = {self.docker, other.docker} - {""}
        return self.network == other.network and len(tenants) < 2 and len(docker) < 2


class _Container(NamedTuple):
    namespace: Path
    address: int
    mtu: int


def check_hosts(here: str, others: Collection[str], leases: Iterable[Lease], routing: Routing) -> list[Tested]:
    """Test each other host, once for each family in which both hosts have containers that may meet."""
    held: dict[str, list[Lease]] = {}
    lent: dict[str, list[Range]] = {}  # blocks in which only the engine knows its containers
    # A runtime's newest containers are the most likely ones to be running.
    for lease in sorted(leases, key=lambda lease: (bool(lease.via), lease.lease), reverse=True):
        if (
            lease.id == SETUP
            or lease.id.startswith(GATEWAY)
            or any(lease.at in part.range for part in routing.unrouted)
        ):
            continue
        if lease.class_ in (CONTAINER, STATIC):
            held.setdefault(lease.host, []).append(lease)
        elif lease.returned_by:
            lent.setdefault(lease.host, []).append(lease.span)
    own: dict[tuple[int, _Place], list[Range]] = {}  # by family and place
    for span in (*(lease.span for lease in held.pop(here, ())), *lent.get(here, ())):
        own.setdefault((family_of(span.start), routing.place(here, span.start)), []).append(span)
    held = {host: held[host] for host in held if host in others}
    found: list[Tested] = []
    try:
        with Netlink() as netlink:
            for (family, place), spans in sorted(own.items()):
                done = {test.host for test in found if family_of(parse_address(test.source)) == family}
                reached = {host: _targets(held[host], family, place, routing) for host in held.keys() - done}
                if targets := {host: ats for host, ats in sorted(reached.items()) if ats}:
                    found += _check_family(netlink, spans, targets, routing)
        why = "no container here is routed to one there" if os.geteuid() == 0 else "it needs root"
    except OSError as error:
        why = f"cannot send from a container: {error.strerror}"
    for host in set(others) - {test.host for test in found}:
        unknown = f"no container of {host} is known"
        if host in lent:
            unknown = f"only the engine on {host} knows the addresses of its containers: ping one yourself"
        detail = why if host in held else unknown
        found.append(Tested(host, source="", target="", result="not tested", detail=detail))
    return sorted(found)


def _targets(leases: Iterable[Lease], family: int, place: _Place, routing: Routing) -> list[int]:
    """Choose a few addresses, from different subnets where possible, as an engine may close some of its networks."""
    subnets: dict[Cidr, list[int]] = {}
    for lease in leases:
        if lease.block.family == family and place.meets(routing.place(lease.host, lease.at)):
            subnets.setdefault(lease.block, []).append(lease.at)
    return list(islice(_round_robin(subnets.values()), TARGETS_MAX))


def _round_robin(groups: Iterable[list[int]]) -> Iterator[int]:
    """Yield the first address of each group, then the second of each, and so on."""
    for turn in zip_longest(*groups):
        yield from (address for address in turn if address)


def _check_family(
    netlink: Netlink, leased: Collection[Range], targets: Mapping[str, list[int]], routing: Routing
) -> list[Tested]:
    """If all fails, try a container of another network: the first one may be in an internal network."""
    first: list[Tested] = []
    of_first_host = next(iter(targets.values()))
    for source in islice(_find_containers(netlink, leased, of_first_host[0]), SOURCES_MAX):
        found = list(_check(netlink, source, targets, routing))
        if any(test.result != "failed" for test in found):
            return found
        first = first or found
    return first


def _find_containers(netlink: Netlink, leased: Collection[Range], target: int) -> Iterator[_Container]:
    """Yield containers of this host that send to `target` from a leased address, one for each gateway."""
    gateways = set()
    for namespace in connected_namespaces(netlink):
        with suppress(FileNotFoundError), inside(namespace, Netlink) as within:
            way = way_to(within, target)
            if way and way.source and way.gateway not in gateways and any(way.source in span for span in leased):
                gateways.add(way.gateway)
                mtu = next((link.mtu for link in links(within) if link.number == way.device), min(SIZES))
                yield _Container(namespace, way.source, min(mtu, max(SIZES)))


def _check(
    netlink: Netlink, source: _Container, targets: Mapping[str, list[int]], routing: Routing
) -> Iterator[Tested]:

    def tested(host: str, target: int, result: str, detail: str) -> Tested:
        return Tested(host, address_text(source.address), address_text(target), result, detail)

    small = [Ping(at) for ats in targets.values() for at in ats]
    replies = _send(source, small, NEIGHBOUR_S)
    reached = {host: at for host, ats in targets.items() for at in ats if _is_answered(replies, Ping(at))}
    unused = _unused_targets(netlink, family_of(source.address), targets, replies, routing)
    running = {host: [at for at in ats if at not in unused] for host, ats in targets.items() if host not in reached}
    missed = {host: ats[0] for host, ats in running.items() if ats}
    for host in running.keys() - missed.keys():
        target = targets[host][0]
        sender = address_text(replies[Ping(target)].sender)
        yield tested(host, target, "not tested", f"packets get to {sender}, which knows no running container there")

    sizes = [source.mtu, *(size for size in SIZES if size < source.mtu)]
    large = [Ping(at, size) for at in reached.values() for size in sizes]
    replies |= _send(source, large + _tracing_pings(netlink, missed.values()))
    for host, target in reached.items():
        yield tested(host, target, *_judge_sizes(target, sizes, replies))

    main = routes(netlink, 0, [family_number(source.address)]) if missed else []
    for host, target in missed.items():
        detail = (
            _not_forwarded(source, target)
            or routing.problems.get((host, family_of(source.address)))
            or _taken_by_rule(netlink, main, source.address, target, routing.ranges)
            or _lost_here(netlink, target, replies)
            or _lost_later(netlink, host, target, replies)
        )
        yield tested(host, target, "failed", detail)


def _send(source: _Container, pings: list[Ping], longer_s: float = 0.0) -> dict[Ping, Reply]:
    return inside(source.namespace, partial(ping_all, source.address, pings, longer_s))


def _unused_targets(
    netlink: Netlink, family: int, targets: Mapping[str, list[int]], replies: Mapping[Ping, Reply], routing: Routing
) -> set[int]:
    """Return the targets at which the other host has no container.

    With no router in between, only this host or the other host can say "unreachable".
    """
    own = {interface.address for interface in addresses(netlink)}
    errors = {ping.target for ping, reply in replies.items() if reply.outcome is Outcome.UNREACHABLE}
    direct = (at for host, ats in targets.items() if routing.problems.get((host, family)) == "" for at in ats)
    return {at for at in direct if at in errors and replies[Ping(at)].sender not in own}


def _tracing_pings(netlink: Netlink, targets: Iterable[int]) -> list[Ping]:
    """Return the pings that show how far packets get on the way to targets that do not answer."""
    pings = []
    for target in targets:
        pings += [Ping(target, hops=hops) for hops in range(2, HOPS_MAX + 1)]
        pings += [Ping(hop) for hop in _next_hop(netlink, target)]
    return pings


def _judge_sizes(target: int, sizes: list[int], replies: Mapping[Ping, Reply]) -> tuple[str, str]:
    """Return the result and its detail for a target that answers small pings. `sizes` begins with the largest."""
    largest = next((size for size in sizes if _is_answered(replies, Ping(target, size))), 0)
    # A sender that is told "too large" goes on with smaller packets.
    lost = [size for size in sizes if size > largest and Ping(target, size) not in replies]
    if not lost:
        return "ok", f"packets of {largest or Ping(target).size} bytes pass"
    advice = f"set the MTU of the containers to {largest}" if largest else "check the MTU of the network"
    return "failed", f"packets of {lost[-1]} bytes are lost, small ones pass: {advice}"


def _is_answered(replies: Mapping[Ping, Reply], ping: Ping) -> bool:
    return ping in replies and replies[ping].outcome is Outcome.ANSWERED


def _next_hop(netlink: Netlink, target: int) -> list[int]:
    """Return the next hop to an address, if a container can ping it."""
    way = way_to(netlink, target)
    if way is None or way.gateway is None or family_of(way.gateway) != family_of(target):
        return []
    return [] if address_text(way.gateway).startswith("fe80:") else [way.gateway]


def _not_forwarded(source: _Container, target: int) -> str:
    """Say why this host does not even look for a route for the packets, or ""."""
    with inside(source.namespace, Netlink) as within:
        if (way := way_to(within, target)) is not None and way.is_direct:
            return (
                "the container looks for it on its own bridge: with Docker, create the network without --subnet;"
                " with CNI, use ptp; or connect the bridges (docs/operations/unreachable-containers.md)"
            )
    setting = FORWARDING[family_of(target)]
    if Path("/proc/sys", *setting.split(".")).read_text().strip() == "0":
        return f"this host does not forward packets: run `sysctl -w {setting}=1`"
    return ""


def _taken_by_rule(netlink: Netlink, main: list[Route], source: int, target: int, ranges: Collection[Cidr]) -> str:
    """Name the rule of policy routing that keeps the packets or their answers from the main table, or ""."""
    out = _best(main, target)
    back = _best(main, source)
    if out is None or back is None:
        return ""
    refusal = ""
    for what, sender, receiver, arrival, meant in (
        ("the packets", source, target, back, out),
        ("the answers", target, source, out, back),
    ):
        if not (rules := rules_for(netlink, sender, receiver)) or not _forwards(arrival):
            continue
        within = next((whole for whole in ranges if receiver in whole.range), meant.destination)
        ip = "ip -6" if within.family == 6 else "ip"
        before = rules[0].priority - 1
        add = f"{ip} rule add to {within} lookup main suppress_prefixlength 0 priority {before}"
        step = f"see `{ip} rule`"
        if before >= 0:
            step += f". To let the main table decide first, run `{add}`"
        if (found := forwarding_route(netlink, sender, arrival.device, receiver)) is None:
            # With `rp_filter`, the cause can be a rule for the other direction.
            refusal = refusal or f"a rule of policy routing on this host refuses {what}: {step}"
            continue
        table, taken = found
        if table != MAIN and (taken.device, taken.gateway) != (meant.device, meant.gateway):
            culprit = next((f"the rule {rule.priority}" for rule in rules if rule.table == table), "a rule")
            way = f"table {table}, device {socket.if_indextoname(taken.device)}" if taken.device else f"table {table}"
            return f"{culprit} of policy routing on this host takes {what} ({way}): {step}"
    return refusal


def _forwards(arrival: Route) -> bool:
    """Whether packets from the device of a route are forwarded. If not, a lookup fails as if a rule refused them."""
    setting = Path("/proc/sys/net/ipv4/conf", socket.if_indextoname(arrival.device), "forwarding")
    return arrival.destination.family == 6 or setting.read_text().strip() != "0"


def _best(main: Iterable[Route], address: int) -> Route | None:
    """Return the route that the main table has for a container. A default route does not count."""
    found = (route for route in main if route.destination.prefix_len and address in route.destination.range)
    best = min(found, key=lambda route: (-route.destination.prefix_len, route.metric), default=None)
    return best if best is not None and best.device else None


def _is_tunnel(way: Way | None) -> bool:
    return way is not None and socket.if_indextoname(way.device).startswith(wireguard.PREFIX)


def _lost_here(netlink: Netlink, target: int, replies: Mapping[Ping, Reply]) -> str:
    """Say why packets do not leave this host, or ""."""
    if (way := way_to(netlink, target)) is None:
        return "this host has no route there"
    reply = replies.get(Ping(target))
    if reply is None or reply.sender not in {interface.address for interface in addresses(netlink)}:
        return ""
    if reply.outcome is Outcome.UNREACHABLE and _is_tunnel(way):
        return "no tunnel leads there: see `ringipam tunnels`"
    if reply.outcome is Outcome.REJECTED:
        return "the firewall of this host rejects the packets: accept the cluster's ranges there (docs/routes.md)"
    return f"the next hop does not answer on {socket.if_indextoname(way.device)}: see `ringipam peers`"


def _lost_later(netlink: Netlink, host: str, target: int, replies: Mapping[Ping, Reply]) -> str:
    """Say how far packets get."""
    there = f"run `ringipam routes` on {host}"
    if (reply := replies.get(Ping(target))) is not None:
        sender = address_text(reply.sender)
        if reply.outcome is Outcome.REJECTED:
            return f"a firewall at {sender} rejects the packets: {there}"
        return f"packets get to {sender}, which has no way to that address: {there}"
    passed = [replies[ping].sender for hops in range(HOPS_MAX + 1) if (ping := Ping(target, hops=hops)) in replies]
    if passed:
        last = address_text(passed[-1])
        return (
            f"packets get to {last}; then a firewall drops them, as Docker's does for an internal network, or the"
            f" container does not answer: {there}"
        )
    if _is_tunnel(way_to(netlink, target)):
        return (
            f"nothing comes back through the tunnel: check that its UDP port is open (`ringipam tunnels`), and {there}"
        )
    if hops := [hop for hop in _next_hop(netlink, target) if _is_answered(replies, Ping(hop))]:
        setting = FORWARDING[family_of(target)]
        return (
            f"{address_text(hops[0])} answers, but packets for containers vanish. {FOREIGN_ADDRESSES}. Otherwise check"
            f" its routes, its `sysctl {setting}`, and the firewalls there and here"
        )
    return (
        f"nothing comes back from {host}: it is off or has no route back, or a firewall here or in the network drops"
        f" the addresses of containers: {there}. If the network drops them, run `ringipam tunnels on`"
    )
