"""Metrics for Prometheus: the state of the node, and the number and latency of requests."""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, get_args

from prometheus_client import Metric, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily

from ringipam.api.views import NodeState

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

LATENCY_BOUNDS_S = (0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.5, 1.0, 5.0, 30.0)
STATES = get_args(NodeState)


class Metrics:
    """Counts requests. It needs no locks, unlike prometheus_client's counters, as there is only one thread."""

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
        return generate_latest(_Page([*own, *more]))

    def _counts(self) -> Iterator[Metric]:
        requests = CounterMetricFamily("ringipam_requests", "Requests answered.", labels=["verb", "code"])
        for (verb, code), count in sorted(self._requests.items()):
            requests.add_metric([verb, code], count)
        yield requests
        buckets, total = [], 0
        for bound, count in zip([*map(str, LATENCY_BOUNDS_S), "+Inf"], self._allocations, strict=True):
            total += count
            buckets.append((bound, total))
        yield HistogramMetricFamily(
            "ringipam_allocation_seconds",
            "Time from a request to its stored address.",
            buckets=buckets,
            sum_value=self._allocations_s,
        )


class _Page:
    """The part of a prometheus_client registry that `generate_latest` uses."""

    def __init__(self, metrics: list[Metric]) -> None:
        self._metrics = metrics

    def collect(self) -> list[Metric]:
        return self._metrics


def _figures(status: Mapping[str, Any]) -> Iterator[Metric]:
    addresses = GaugeMetricFamily("ringipam_addresses", "Addresses of this node.", labels=["range", "state"])
    reachable = GaugeMetricFamily(
        "ringipam_range_free_addresses", "Free addresses on all reachable nodes.", labels=["range"]
    )
    for shown in status["ranges"]:
        for state in ("owned", "free"):
            addresses.add_metric([shown["range"], state], shown[state])
        reachable.add_metric([shown["range"]], shown["range_free"])
    yield addresses
    yield reachable
    yield _by_state("ringipam_peers", "Other hosts.", status["peers"])
    states = {state: int(status["state"] == state) for state in STATES}
    yield _by_state("ringipam_state", "1 for the node's state.", states)
    yield GaugeMetricFamily("ringipam_leases", "Leases of this node.", status["leases"])
    yield GaugeMetricFamily(
        "ringipam_guests_without_link",
        "Guests whose link has been gone for two minutes, and whose lease remains.",
        status["guests_without_link"],
    )
    yield GaugeMetricFamily("ringipam_pending_requests", "Requests that wait for space.", len(status["pending"]))
    yield GaugeMetricFamily("ringipam_warnings", "Warnings in `ringipam status`.", len(status["warnings"]))
    yield GaugeMetricFamily(
        "ringipam_slow_commit_seconds",
        "The longest commit of the last minute if it took 1 s or more, or 0.",
        status["slow_commit_s"],
    )


def _pools(host: str, usage: Mapping[str, Any]) -> Iterator[Metric]:
    addresses = GaugeMetricFamily(
        "ringipam_pool_addresses", "Addresses of this node by pool.", labels=["pool", "cidr", "state"]
    )
    full = GaugeMetricFamily(
        "ringipam_pool_full_in_hours", "When a pool will be full if its steady growth goes on.", labels=["pool", "cidr"]
    )
    for area in usage["usage"]:
        where = [area["pool"], area["cidr"]]
        for usage_there in area["hosts"]:
            if usage_there["host"] == host:
                for state in ("leased", "resting", "free"):
                    addresses.add_metric([*where, state], usage_there[state])
        if area["full_in_hours"] is not None:
            full.add_metric(where, area["full_in_hours"])
    yield addresses
    yield full


def _by_state(name: str, about: str, values: Mapping[str, int]) -> Metric:
    gauge = GaugeMetricFamily(name, about, labels=["state"])
    for state, value in values.items():
        gauge.add_metric([state], value)
    return gauge
