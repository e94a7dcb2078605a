"""Metrics for Prometheus: the state of the node, and the number and latency of requests."""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from itertools import accumulate
from typing import Any, get_args

from ringipam.api.views import NodeState
from ringipam.server.exposition import Metric, page

LATENCY_BOUNDS_S = (0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.5, 1.0, 5.0, 30.0)
STATES = get_args(NodeState)


class Metrics:
    """Counts requests. It needs no locks, as there is only one thread."""

    def __init__(self) -> None:
        self._requests: Counter[tuple[str, str]] = Counter()
        self._allocations = [0] * (len(LATENCY_BOUNDS_S) + 1)
        self._allocations_s = 0.0

    def count(self, verb: str, code: str, elapsed_s: float) -> None:
        """Count a request. `code` is `ok` or the code of the error."""
        self._requests[verb, code] += 1
        if verb == "allocate" and code == "ok":
            self._allocations[bisect_left(LATENCY_BOUNDS_S, elapsed_s)] += 1
            self._allocations_s += elapsed_s

    def render(self, status: Mapping[str, Any], usage: Mapping[str, Any], more: Iterable[Metric] = ()) -> bytes:
        """Return the page for Prometheus, with the request counts, the node's status and the use of pools."""
        own = *self._counts(), *_figures(status), *_pools(status["peer"]["name"], usage)
        return page([*own, *more])

    def _counts(self) -> Iterator[Metric]:
        requests = Metric("ringipam_requests_total", "Requests answered.", "counter")
        for (verb, code), count in sorted(self._requests.items()):
            requests.add(count, verb=verb, code=code)
        yield requests
        latency = Metric("ringipam_allocation_seconds", "Time from a request to its stored address.", "histogram")
        for bound, total in zip([*map(str, LATENCY_BOUNDS_S), "+Inf"], accumulate(self._allocations), strict=True):
            latency.add(total, "_bucket", le=bound)
        latency.add(sum(self._allocations), "_count")
        latency.add(self._allocations_s, "_sum")
        yield latency


def _figures(status: Mapping[str, Any]) -> Iterator[Metric]:
    addresses = Metric("ringipam_addresses", "Addresses of this node.")
    reachable = Metric("ringipam_range_free_addresses", "Free addresses on all reachable nodes.")
    for shown in status["ranges"]:
        for state in ("owned", "free"):
            addresses.add(shown[state], range=shown["range"], state=state)
        reachable.add(shown["range_free"], range=shown["range"])
    yield addresses
    yield reachable
    yield _by_state("ringipam_peers", "Other hosts.", status["peers"])
    states = {state: int(status["state"] == state) for state in STATES}
    yield _by_state("ringipam_state", "1 for the node's state.", states)
    yield Metric("ringipam_leases", "Leases of this node.").add(status["leases"])
    about = "Guests whose link has been gone for two minutes, and whose lease remains."
    yield Metric("ringipam_guests_without_link", about).add(status["guests_without_link"])
    yield Metric("ringipam_pending_requests", "Requests that wait for space.").add(len(status["pending"]))
    yield Metric("ringipam_warnings", "Warnings in `ringipam status`.").add(len(status["warnings"]))
    about = "The longest commit of the last minute if it took 1 s or more, or 0."
    yield Metric("ringipam_slow_commit_seconds", about).add(status["slow_commit_s"])


def _pools(host: str, usage: Mapping[str, Any]) -> Iterator[Metric]:
    addresses = Metric("ringipam_pool_addresses", "Addresses of this node by pool.")
    full = Metric("ringipam_pool_full_in_hours", "When a pool will be full if its steady growth goes on.")
    for area in usage["usage"]:
        where = {"pool": area["pool"], "cidr": area["cidr"]}
        for usage_there in area["hosts"]:
            if usage_there["host"] == host:
                for state in ("leased", "resting", "free"):
                    addresses.add(usage_there[state], state=state, **where)
        if area["full_in_hours"] is not None:
            full.add(area["full_in_hours"], **where)
    yield addresses
    yield full


def _by_state(name: str, about: str, values: Mapping[str, int]) -> Metric:
    gauge = Metric(name, about)
    for state, value in values.items():
        gauge.add(value, state=state)
    return gauge
