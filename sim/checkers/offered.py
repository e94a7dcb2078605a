"""Finds the addresses that a host may issue to a request, without those in blocks that it does not name."""

from collections.abc import Mapping, Sequence
from itertools import chain

from ringipam.api.leases import Allocate, Source
from ringipam.core.documents.kinds import CLOSED
from ringipam.core.peer import Peer
from ringipam.core.plan.current import by_range
from ringipam.core.ring.intervals import difference
from ringipam.model.address import Cidr, Range, parse_address
from ringipam.model.closed import RETIRED
from ringipam.model.lease import BLOCK, group_id
from ringipam.model.plan import Plan, read_documents
from sim.world.host import Host
from sim.world.names import pool_subnet


def sources(verb: Allocate, ranges: Sequence[Cidr], host: Host) -> list[Source]:
    """The subnets for a request. If it names none, they are all IPv4 ranges, or else all IPv6 ranges."""
    if verb.pool:
        plan = read_documents(host.peer.shared.contents) if host.peer is not None else Plan()
        found = plan.pool.get(verb.pool)  # it may have been deleted meanwhile
        return [Source(found.subnet if found else pool_subnet(verb.pool, host.world.address_range), verb.span)]
    if verb.subnet is not None:
        return [Source(verb.subnet, verb.span, verb.avoid), *verb.instead]
    family = min((cidr.family for cidr in ranges), default=4)
    return [Source(cidr, verb.span, verb.avoid) for cidr in ranges if cidr.family == family]


def closed(host: Host) -> Mapping[Cidr, str]:
    """The ranges that a host knows to be draining or retired. Runs with two releases close no ranges."""
    return by_range(host.peer.shared.of(CLOSED).items()) if isinstance(host.peer, Peer) else {}


def of_groups(plan: Plan) -> list[tuple[str, int]]:
    """The addresses that a plan keeps for groups, each with the id of its group."""
    texts = ((name, text) for name, group in plan.group.items() for text in group.addresses)
    return [(group_id(name), parse_address(text.partition("/")[0])) for name, text in texts]


def offered(host: Host, verb: Allocate, ranges: Sequence[Cidr], *, asked: bool) -> list[Range]:
    """The addresses that `host` may issue to this request, or donate for it if another host was `asked`.

    Addresses of a leased block are issued by its host only, to requests that name the block or a part of it. Those
    of an engine's block are not issued at all.
    """
    assert host.peer is not None
    plan = read_documents(host.peer.shared.contents)
    pools = plan.pool.values()
    virtual = tuple(address for _, address in of_groups(plan))
    peer = host.peer
    # A spare address stays a host's own until its daemon says that it has taken it down.
    own = (
        (*peer.state.unleased.own, *chain(*peer.state.unleased.reports.needs.values()))
        if isinstance(peer, Peer)
        else ()
    )
    kept = peer.state.pools.kept if isinstance(peer, Peer) else {}  # only a claim gets these, like those of groups
    blocks = [lease.block.range for lease in host.peer.leases.values() if lease.class_ == BLOCK]
    of_engines = [lease.block.range for lease in host.peer.leases.values() if lease.returned_by]
    may_name_block = asked and verb.subnet is not None and not getattr(verb, "pool", "")
    found: list[Range] = []
    for subnet, span, avoid, *_ in sources(verb, ranges, host):
        wanted = subnet.issuable if span is None else subnet.range.intersect(span)
        others = [block for block in blocks if not (may_name_block and block.covers(subnet.range))]
        others += of_engines
        others += [cidr.range for cidr, state in closed(host).items() if state == RETIRED or subnet == cidr]
        for pool in pools:
            named = pool.subnet.range.covers(subnet.range) and (pool.admits(host.settings.tags) or not asked)
            others += pool.never_issued if named else (pool.subnet.range,)
        found += difference(
            [wanted] if wanted else [], [*others, *(Range(at, at + 1) for at in (*avoid, *virtual, *kept, *own))]
        )
    return found
