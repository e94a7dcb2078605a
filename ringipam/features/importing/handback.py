"""Decides which addresses host-local must not issue when it takes over the networks of this host."""

__lazy_modules__ = ["ringipam"]

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from ringipam import Client
from ringipam.api.host import NAMED_GATEWAY
from ringipam.api.leases import LeaseList, Leases
from ringipam.core.holders.book import is_open
from ringipam.errors import NotReadyError, RequestError
from ringipam.features.importing.cluster import addresses_of, pools_of
from ringipam.features.importing.formats.hostlocal import NETWORK_NAME
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import routes
from ringipam.model.address import Cidr, Range, address_text, parse_address, parse_cidr
from ringipam.model.attachment import NETWORK
from ringipam.model.lease import BLOCK, CONTAINER, Lease, gateway_id, with_helpers
from ringipam.model.plan import Pool

RESERVED_MAX = 65_536
"""In one subnet. Each is a file, and host-local reads all of them for each container."""
NAMED_MAX = 5
"""How many users or subnets a warning names."""


def addresses(
    daemon: Client, named: Sequence[tuple[str, Cidr]], warn: Callable[[str], None]
) -> dict[str, dict[int, Lease | None]]:
    """Return network → address → the lease of its container on this host, or None if somebody else has it.

    `named` adds to the subnets that the leases of a network tell, and replaces those that it overlaps.
    Raises RingIpamError if leases may be missing.
    """
    obstacles = daemon.import_obstacles()
    if obstacles["recovering"]:
        raise NotReadyError(
            "nothing was written: this host may have had leases that it does not know now."
            " Try again when it has heard from the other hosts; see `ringipam status`"
        )
    status = daemon.status()
    plan = daemon.plan()["plan"]
    host = status["peer"]["name"]
    own = with_helpers(daemon.leases())
    leases = _of_cluster(daemon, warn)
    subnets: dict[str, set[Cidr]] = {}
    listed_here = [lease for lease in leases if lease.host == host]  # also those of a former peer
    for lease in _of_containers([*own, *listed_here]):
        subnets.setdefault(lease.labels[NETWORK], set()).add(lease.block)
    pools = list(pools_of(plan).values())
    unleased = [*map(parse_address, (*obstacles["own"], *obstacles.get("offered", ())))]
    unleased += [at for group in plan.get("group", {}).values() for at in addresses_of(group)]
    spans = _with_named(subnets, named)
    if not spans:
        warn("no CNI container of this host has a lease, so there is nothing to hand back without --network NAME=CIDR")
    networks: dict[str, dict[int, Lease | None]] = {name: {} for name in spans}
    for name, cidrs in spans.items():
        for cidr in cidrs:
            around = [known for known in subnets.get(name, ()) if known.range.covers(cidr.range)]
            subnet = max(around, key=lambda known: known.size, default=cidr)  # the operator may name only a part
            taken = [*_taken(subnet, leases, pools, host), *(Range(at, at + 1) for at in unleased)]
            if not around:
                for block in (lease for lease in leases if _is_block_of(subnet, lease, host)):
                    advice = f"name another subnet, unless that block is for {name}"
                    warn(f"{cidr} lies in the block of {block.id}: {advice}")
            networks[name] |= dict.fromkeys(_addresses_in(name, cidr, taken))
    for lease in _of_containers(own):
        networks[lease.labels[NETWORK]][lease.at] = lease
    _warn_of_gateways(networks, spans | subnets, own, pools, warn)
    withheld = [Range(parse_address(first), parse_address(last) + 1) for first, last in obstacles["withheld"]]
    for name, cidrs in spans.items():  # not before the gateways are checked, as those are among them
        networks[name] = {at: None for cidr in cidrs for at in _addresses_in(name, cidr, withheld)} | networks[name]
    by_routes = {lease.block for lease in own if lease.ticket}
    by_routes |= {pool.subnet for pool in pools if pool.unique_by == "routes"}
    managed = [parse_cidr(whole["range"]) for whole in status["ranges"]]
    by_routes |= {cidr for _, cidr in named if not _overlaps(cidr.range, managed)}  # they can only be by routes
    _reserve_routed(networks, spans, by_routes, warn)
    _warn_of_sharing(spans, [lease for lease in leases if lease.host != host], warn)
    _warn_of_other_subnets(spans, subnets, leases, warn)
    return networks


def _reserve_routed(
    networks: dict[str, dict[int, Lease | None]],
    spans: Mapping[str, set[Cidr]],
    by_routes: set[Cidr],
    warn: Callable[[str], None],
) -> None:
    for name, cidrs in spans.items():
        for cidr in (cidr for cidr in cidrs if _overlaps(cidr.range, by_routes)):
            routed = [
                part for subnet in by_routes if subnet.range.intersect(cidr.range) for part in _routed_within(subnet)
            ]
            networks[name] = dict.fromkeys(_addresses_in(name, cidr, routed)) | networks[name]
            warn(
                f"{name} shares {cidr} by routes, which host-local does not read, and which end with the leases here:"
                " give it a rangeStart and rangeEnd that no other host uses, and that leave out any excludeEnds"
            )


def _routed_within(subnet: Cidr) -> list[Range]:
    """The parts of a subnet that lie behind other hosts, which need not be members."""
    try:
        with Netlink() as netlink:
            destinations = [route.destination for route in routes(netlink, 0) if route.gateway is not None]
    except OSError as error:
        raise RequestError(f"nothing was written: the routes cannot be read: {error.strerror}") from None
    return [cidr.range for cidr in destinations if cidr.size < subnet.size and subnet.range.covers(cidr.range)]


def _with_named(subnets: Mapping[str, set[Cidr]], named: Sequence[tuple[str, Cidr]]) -> dict[str, set[Cidr]]:
    spans = dict(subnets)
    for name in dict(named):
        cidrs = {cidr for network, cidr in named if network == name}
        spans[name] = cidrs | {subnet for subnet in subnets.get(name, ()) if not _overlaps(subnet.range, cidrs)}
    return spans


def _overlaps(span: Range, cidrs: Iterable[Cidr]) -> bool:
    return any(span.intersect(cidr.range) for cidr in cidrs)


def _warn_of_gateways(
    networks: Mapping[str, Mapping[int, Lease | None]],
    subnets: Mapping[str, set[Cidr]],
    own: Sequence[Lease],
    pools: Sequence[Pool],
    warn: Callable[[str], None],
) -> None:
    for name, cidrs in subnets.items():
        for cidr in cidrs:
            of_cni = (lease for lease in own if lease.via in ("cni", NAMED_GATEWAY))
            gateways = [str(lease.address) for lease in of_cni if lease.id == gateway_id(cidr)]
            gateways += [pool.gateway for pool in pools if pool.gateway and pool.subnet == cidr]
            first = address_text(cidr.start + 1)
            default = f"unless the configuration of {name} names a gateway, host-local takes {first}"
            if gateways and gateways[0] != first:
                warn(f'{default}. The containers have another one: add "gateway": "{gateways[0]}"')
            elif not gateways and cidr.start + 1 in networks[name]:
                warn(f"{default}, which is in use. Name the gateway that the containers have")


def _warn_of_other_subnets(
    spans: Mapping[str, set[Cidr]], known: Mapping[str, set[Cidr]], leases: Iterable[Lease], warn: Callable[[str], None]
) -> None:
    """A network can have further subnets, in which this host has no container just now."""
    seen = set[Cidr]().union(*spans.values(), *known.values())
    if seen and (others := sorted({lease.block for lease in leases if not _overlaps(lease.span, seen)}, key=str)):
        more = f" and {len(others) - NAMED_MAX} more" if len(others) > NAMED_MAX else ""
        warn(
            f"nothing was reserved for the leases in {', '.join(map(str, others[:NAMED_MAX]))}{more}. If host-local"
            " will issue addresses there, repeat this with --network NAME=CIDR"
        )


def _warn_of_sharing(spans: Mapping[str, set[Cidr]], elsewhere: Iterable[Lease], warn: Callable[[str], None]) -> None:
    """host-local knows only the files of one network on one host."""
    users = {(f"the network {name}", cidr) for name, cidrs in spans.items() for cidr in cidrs}
    users |= {(f"the host {lease.host}", lease.block) for lease in elsewhere if lease.class_ == CONTAINER}
    for name, cidrs in spans.items():
        for cidr in cidrs:
            sharing = {user for user, other in users if other.range.intersect(cidr.range)} - {f"the network {name}"}
            if sharing:
                warn(
                    f"{name} shares {cidr} with {', '.join(sorted(sharing)[:NAMED_MAX])}, and host-local does not learn"
                    " what is issued there: give each its own rangeStart and rangeEnd"
                )


def _of_cluster(daemon: Client, warn: Callable[[str], None]) -> Sequence[Lease]:
    listed: LeaseList = daemon.perform(Leases, cluster=True)
    if listed.unreachable:
        raise NotReadyError(
            f"nothing was written: the leases of {', '.join(listed.unreachable)} are missing."
            " Try again when all hosts can be reached, or remove those that are off for good"
        )
    if listed.incomplete:
        raise NotReadyError(
            f"nothing was written: {listed.incomplete[0]} has lost data, and may lack leases."
            " First do what `ringipam status` says there"
        )
    for host, age_s in listed.copied:
        warn(f"{host} cannot be reached: addresses that it has issued in the last {age_s} s may not be reserved")
    return listed.leases


def _of_containers(leases: Iterable[Lease]) -> Iterator[Lease]:
    return (lease for lease in leases if lease.via == "cni" and NETWORK_NAME.fullmatch(lease.labels.get(NETWORK, "")))


def _taken(subnet: Cidr, leases: Iterable[Lease], pools: Iterable[Pool], host: str) -> Iterator[Range]:
    """Yield what is leased or kept free. A pool around the subnet, or such a block of this host, is the network's."""
    for lease in leases:
        if not _is_block_of(subnet, lease, host):
            yield lease.span
    for pool in pools:
        if pool.subnet.range.covers(subnet.range):
            yield from pool.excluded
        else:
            yield pool.subnet.range


def _is_block_of(subnet: Cidr, lease: Lease, host: str) -> bool:
    """Whether containers that name a subnet on this host get addresses of this lease (S33)."""
    return lease.class_ == BLOCK and is_open(lease) and lease.host == host and lease.span.covers(subnet.range)


def _addresses_in(name: str, subnet: Cidr, spans: Iterable[Range]) -> set[int]:
    taken: set[int] = set()
    for span in spans:
        if inside := span.intersect(subnet.range):
            taken.update(range(inside.start, min(inside.end, inside.start + RESERVED_MAX + 1)))
        if len(taken) > RESERVED_MAX:
            raise RequestError(
                f"nothing was written: more than {RESERVED_MAX:,} addresses of {subnet} are taken. Limit host-local"
                f" to a part of it with rangeStart and rangeEnd, and name that part with --network {name}=CIDR"
            )
    return taken
