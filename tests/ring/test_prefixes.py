"""Routes to ranges: as few prefixes as possible, and every address reaches the host that has it."""

from collections import Counter
from itertools import groupby, product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringipam.core.ring.shares import split
from ringipam.features.routes.prefixes import Prefixes, Stretch
from ringipam.model.address import Cidr, parse_cidr

NETWORK = parse_cidr("10.32.0.0/27")
hosts = st.lists(st.sampled_from(["", "a", "b", "c"]), min_size=NETWORK.size, max_size=NETWORK.size)
"""The host of each address; "" if no route may lead there."""


def stretches(owners: list[str], start: int) -> list[Stretch]:
    found = []
    for owner, those in groupby(owners):
        length = len(list(those))
        found.append(Stretch(start, start + length, owner))
        start += length
    return found


def fewest_prefixes(stretches: list[Stretch], within: Cidr) -> dict[Cidr, str]:
    return Prefixes(within).assign(stretches)


def looked_up(routes: dict[Cidr, str], address: int) -> str:
    """Return where a routing table sends packets: the longest prefix has priority."""
    matching = [route for route in routes if address in route.range]
    return routes[max(matching, key=lambda route: route.prefix_len)] if matching else ""


@given(hosts)
def test_every_address_leads_to_its_host_and_all_others_nowhere(owners: list[str]) -> None:
    routes = fewest_prefixes(stretches(owners, NETWORK.start), NETWORK)

    assert [looked_up(routes, NETWORK.start + at) for at in range(NETWORK.size)] == owners


changes = st.lists(
    st.tuples(st.integers(0, NETWORK.size - 1), st.integers(1, NETWORK.size), st.sampled_from(["", *"abc"]))
)


@given(hosts, changes)
def test_routes_that_follow_changes_are_those_made_anew(owners: list[str], changes: list[tuple[int, int, str]]) -> None:
    prefixes = Prefixes(NETWORK, apart="a")
    routes = prefixes.assign(stretches(owners, NETWORK.start))

    for first, length, hop in changes:
        end = min(first + length, NETWORK.size)
        owners[first:end] = [hop] * (end - first)
        routes |= prefixes.assign([Stretch(NETWORK.start + first, NETWORK.start + end, hop)])
        routes = {prefix: hop for prefix, hop in routes.items() if hop}

        assert routes == Prefixes(NETWORK, apart="a").assign(stretches(owners, NETWORK.start))
        others = {prefix: hop for prefix, hop in routes.items() if hop != "a"}
        assert [looked_up(others, at) or "a" for at in range(*NETWORK.range)] == [one or "a" for one in owners]
        assert [looked_up(routes, at) for at in range(*NETWORK.range)] == owners


@pytest.mark.parametrize("hosts", [2, 3, 5, 10, 33, 100])
def test_a_new_ring_needs_at_most_three_routes_for_each_host(hosts: int) -> None:
    network = parse_cidr("10.32.0.0/12")
    shares = split(network.range, [f"h{number}" for number in range(hosts)])
    others = [Stretch(start, end, claim.owner if claim.owner != "h0" else "") for start, end, claim in shares]

    assert max(Counter(fewest_prefixes(others, network).values()).values()) <= 3


def test_no_table_with_fewer_routes_does_the_same() -> None:
    """Compares with all routing tables for four addresses and two hosts."""
    network = parse_cidr("10.32.0.0/30")
    blocks = [Cidr(at, length) for length in (30, 31, 32) for at in range(*network.range, 1 << (32 - length))]
    fewest: dict[tuple[str, ...], int] = {}
    for hops in product(["", "a", "b"], repeat=len(blocks)):
        table = {block: hop for block, hop in zip(blocks, hops, strict=True) if hop}
        owners = tuple(looked_up(table, at) for at in range(*network.range))
        fewest[owners] = min(len(table), fewest.get(owners, len(blocks)))

    assert len(fewest) == 3**4
    for owners, count in fewest.items():
        assert len(fewest_prefixes(stretches(list(owners), network.start), network)) == count
