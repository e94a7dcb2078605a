"""Says which addresses the operator keeps for devices, by the address plan or by `--exclude`.

Only a claim can lease an excluded address. A holder that had the address before the exclusion keeps it.
"""

from collections.abc import Iterable, Iterator

from ringipam.model.address import Range
from ringipam.model.plan import Pool


def exclusions(pools: Iterable[Pool], of_host: Iterable[Range]) -> Iterator[Range]:
    """Yield the excluded spans. They can overlap, and are in no order."""
    yield from of_host
    for pool in pools:
        yield from pool.never_issued
