"""Shows how many packets the daemon's tables have dropped, those of other features too."""

from collections.abc import Iterator
from contextlib import suppress

from prometheus_client import Metric
from prometheus_client.core import CounterMetricFamily

from ringipam.kernel.filter.counters import read_counters
from ringipam.kernel.filter.nftables import MARK


def dropped_packets(port: int) -> Iterator[Metric]:
    tables = {}
    with suppress(OSError):  # the kernel has no nftables, or the daemon no right
        tables = read_counters()
    dropped = CounterMetricFamily(
        "ringipam_dropped_packets", "Packets that this host's rules have dropped or refused.", labels=["table", "rule"]
    )
    for table, counters in sorted(tables.items()):
        own, _, purpose = table.removeprefix(MARK).partition("-")
        if table.startswith(MARK) and own == str(port):
            for rule, packets in sorted(counters.items()):
                dropped.add_metric([purpose or "zones", rule], packets)
    if dropped.samples:
        yield dropped
