"""Judges from the status of the node whether it could serve an ADD (SPEC, section 4, "STATUS")."""

from typing import Any

import trio

from ringipam.api.request import as_json
from ringipam.api.views import ShowStatus
from ringipam.errors import OutOfRangeError, RingIpamError
from ringipam.model.address import Cidr, parse_cidr
from ringipam.model.closed import closed_ranges
from ringipam.runtimes.cni.attachments import Attachments
from ringipam.runtimes.cni.bridges import kept_first
from ringipam.runtimes.cni.call import NetworkConfig
from ringipam.runtimes.cni.errors import LIMITED_CONNECTIVITY, UNAVAILABLE, CniError
from ringipam.runtimes.cni.ranges import Ipam, RangeSet, read_sets, uses_default
from ringipam.server.questions import subnets_in

STATUS_S = 2.0
NO_DEFAULT = ("electing", "no_space")
"""States in which a host without a free address in the default subnets may have free addresses in others."""


async def check_node(leases: Attachments, network: NetworkConfig, ipam: Ipam) -> None:
    """Raise CniError 50 or 51 if the node cannot issue an address of every set, and 7 if the ranges are wrong."""
    try:
        with trio.fail_after(STATUS_S):
            status = as_json(await leases.asker.ask(ShowStatus(counts_available=True)))
            closed = closed_ranges(status["ranges"])
            if closed and not uses_default(ipam, read_sets(network, ipam, subnets_in(status))):
                closed = ()
            default = await kept_first(network, subnets_in(status), closed, leases)
    except trio.TooSlowError:  # the answer waits for earlier commits
        raise CniError(UNAVAILABLE, f"the disk has not answered for {STATUS_S:.0f} s") from None
    except RingIpamError as error:
        raise CniError(UNAVAILABLE, error.message, code=error.code) from None
    if status["state"] == "fenced":
        raise CniError(LIMITED_CONNECTIVITY, f"this host issues nothing: {status['reason']}", code="fenced")
    sets = read_sets(network, ipam, default) if status["ranges"] else []  # it has none without a ring
    within = [_cluster_ranges(ranges, status) for ranges in sets]
    has_free = all(any(shown["free"] for shown in ranges) for ranges in within)
    needs_default = any({source.subnet for source in ranges} <= set(subnets_in(status)) for ranges in sets)
    if not status["serving"] and (needs_default or not (status["state"] in NO_DEFAULT and has_free)):
        raise CniError(UNAVAILABLE, f"no address can be issued now: {status['reason']}", code="not_ready")
    for ranges in within:
        if not any(shown["range_free"] for shown in ranges):
            names = " or ".join(shown["range"] for shown in ranges)
            raise CniError(UNAVAILABLE, f"no free address in {names}", code="no_space")


def _cluster_ranges(sources: RangeSet, status: Any) -> list[Any]:
    """Return the status of the ranges from which a set takes addresses. Raises OutOfRangeError if an ADD would."""
    ranges = {parse_cidr(shown["range"]): shown for shown in status["ranges"]}
    within: dict[Cidr, Any] = {}
    for source in sources:
        found = {cidr: shown for cidr, shown in ranges.items() if cidr.range.intersect(source.span)}
        is_default = source.subnet in subnets_in(status)  # only the default subnet may be larger than a range
        if not found or not (is_default or any(cidr.range.covers(source.subnet.range) for cidr in found)):
            raise OutOfRangeError(f"the subnet {source.subnet} does not lie inside {' or '.join(map(str, ranges))}")
        within |= found
    return list(within.values())
