"""Pools and networks that come and go one by one give the same answers as if all had been read at once."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringipam.core.plan.pools import Pools
from ringipam.model.address import Cidr, Range, parse_cidr
from ringipam.model.closed import RETIRED
from ringipam.model.networks import Network, Networks
from ringipam.model.plan import Pool

WHOLE = parse_cidr("10.0.0.0/26")
SUBNETS = [Cidr(WHOLE.start + place, length) for length in (26, 28, 29, 30) for place in range(0, 64, 1 << 32 - length)]
names = st.sampled_from("abcdef")
cidrs = st.sampled_from(SUBNETS).map(str)
pools = st.builds(
    Pool, cidrs, hosts=st.sampled_from([(), ("here",), ("there",)]), exclude_ends=st.sampled_from([0, 0, 0, 1])
)


def answers(known: Pools) -> list[object]:
    found: list[object] = [known.never_issued, known.overlaps, dict(known.special), set(known.for_other_hosts())]
    for subnet in (subnet.range for subnet in SUBNETS):
        part = Range(subnet.start + 1, subnet.end - 1)
        found += known.of(subnet.start), sorted(known.within(subnet)), known.available(subnet, part)
        found += known.unavailable(subnet), known.unavailable(subnet, any_host=True)
    return found


def pools_of(named: dict[str, Pool], is_retired: bool) -> Pools:
    known = Pools(("here",), "direct")
    known.closed = {SUBNETS[1]: RETIRED} if is_retired else {}
    known.set(dict(sorted(named.items())), [WHOLE.start + 33])
    return known


@pytest.mark.long
@given(st.lists(st.dictionaries(names, st.none() | pools, max_size=2), max_size=8), st.booleans())
def test_changed_pools_answer_like_new_ones(changes: list[dict[str, Pool | None]], is_retired: bool) -> None:
    named: dict[str, Pool] = {}
    known = pools_of(named, is_retired)
    for changed in changes:
        named = {name: pool for name, pool in (named | changed).items() if pool}
        if not known.change(changed):
            known.set(dict(sorted(named.items())), [WHOLE.start + 33])
        assert known.all == named
        assert answers(known) == answers(pools_of(named, is_retired))


@given(
    st.lists(
        st.dictionaries(names, st.none() | st.builds(Network, st.tuples(cidrs) | st.tuples(cidrs, cidrs)), max_size=2)
    )
)
def test_changed_networks_answer_like_new_ones(changes: list[dict[str, Network | None]]) -> None:
    named: dict[str, Network] = {}
    known = Networks()
    for changed in changes:
        named = {name: table for name, table in (named | changed).items() if table}
        before, known = known, known.changed(changed)
        assert known == Networks(named)
        assert known.within(WHOLE.range) == Networks(named).within(WHOLE.range)
        kept = set(before.pairs()) - set(before.unlike(known).pairs())
        assert kept | set(known.unlike(before).pairs()) == set(known.pairs())
