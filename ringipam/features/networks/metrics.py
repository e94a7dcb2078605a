"""Shows how many packets the daemon's tables have dropped, those of other features too."""

from collections.abc import Iterator
from contextlib import suppress

from ringipam.kernel.filter.counters import read_counters
from ringipam.kernel.filter.nftables import MARK
from ringipam.server.exposition import Metric


def dropped_packets(port: int) -> Iterator[Metric]:
    tables = {}
    with suppress(OSError):  # the kernel has no nftables, or the daemon no right
        tables = read_counters()
    dropped = Metric(
        "ringipam_dropped_packets_total", "Packets that this host's rules have dropped or refused.", "counter"
    )
    for table, counters in sorted(tables.items()):
        own, _, purpose = table.removeprefix(MARK).partition("-")
        if table.startswith(MARK) and own == str(port):
            for rule, packets in sorted(counters.items()):
                dropped.add(packets, table=purpose or "zones", rule=rule)
    if dropped.samples:
        yield dropped
