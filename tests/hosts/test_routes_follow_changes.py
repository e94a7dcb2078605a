"""Routes that follow each change lead every address where routes that are made anew lead it."""

import os
import random
from collections.abc import Iterator
from copy import copy
from itertools import count

import pytest
from support.following import Follower, key_of
from support.peers import B, C
from support.solo import ME, Solo

from ringipam.core.ownership.possession import RECENT_MAX
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.gossip import Rumour
from ringipam.core.wire.members import Health, Member
from ringipam.features.routes.lans import Lans
from ringipam.features.routes.requests import FindRoutes
from ringipam.features.routes.rules import NextHops
from ringipam.features.routes.strays import Strays
from ringipam.features.routes.table import BATCH
from ringipam.features.routes.unused import UnusedRanges
from ringipam.kernel.links import add_veth, index_of, set_up
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace
from ringipam.kernel.netlink import Netlink
from ringipam.kernel.routes import BY_HAND, NetworkChanges, Route, delete_route, put_route, routes, way_to
from ringipam.model.address import Cidr, Range, parse_cidr

pytestmark = [pytest.mark.root, pytest.mark.feature("routes")]

RANGE = parse_cidr("10.0.0.0/26")
FORMER_C = "c.00000000c0c0"
"""An earlier peer of the host c."""


@pytest.fixture
def host() -> Iterator[str]:
    """A network namespace with an interface for each of the hosts b and c."""
    add_namespace(name := f"ri{os.getpid()}-follow")
    with inside(name, Netlink) as netlink:
        add_veth(netlink, "b", "c", name)
        for link in "lo", "b", "c":
            set_up(netlink, link)
    yield name
    remove_namespace(name)


def span(chance: random.Random) -> Range:
    start = chance.randrange(RANGE.start + 1, RANGE.range.end)
    return Range(start, min(start + chance.choice([1, 3, 8, 40]), RANGE.range.end))


def news(chance: random.Random, number: int) -> Rumour:
    """Addresses get another owner, or a host has other strays, next hops or health."""
    if chance.random() < 0.7:
        return Rumour(number, (Segment(*span(chance), Claim(0, number, chance.choice([B, C, FORMER_C, ME]), B)),), ())
    peer = chance.choice([B, C])
    member = Member(peer, f"{peer}:1", number, chance.choice([Health.ALIVE, Health.ALIVE, Health.DEAD]), ())
    return Rumour(number, (), (member._replace(strays=(span(chance),)[: chance.randrange(2)], next_hops=(number,)),))


def made_anew(solo: Solo) -> dict[Cidr, str]:
    """Return prefix → host from a part that has seen no change."""
    state = copy(solo.peer.state)  # with a list of its own, so that the peer gets no further parts
    state.parts = []
    state.has_all_parts = False
    unused, lans = UnusedRanges(state), Lans(state)
    NextHops(state, Strays(state, solo.peer.disputes, lans, unused), lans, unused).verbs()[FindRoutes](0, FindRoutes())
    solo.submit(FindRoutes())  # carries out the effects
    return {one.prefix: one.host for one in solo.structs[0].others}


def looked_up(table: dict[Cidr, object], address: int) -> object:
    matching = [prefix for prefix in table if address in prefix.range]
    return table[max(matching, key=lambda prefix: prefix.prefix_len)] if matching else None


def take_reports(follower: Follower, changes: NetworkChanges, own: Netlink) -> None:
    for is_added, route in notices.routes if (notices := changes.read(own)) else ():
        follower.table.note(is_added, route)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(10))
async def test_the_kernel_and_the_tunnel_forward_each_address_as_after_a_full_comparison(host: str, seed: int) -> None:
    chance, solo = random.Random(seed), Solo(str(RANGE))
    solo.link(B)
    with inside(host, Netlink) as own, inside(host, Netlink) as other, inside(host, NetworkChanges) as changes:
        devices = {name: index_of(own, name) for name in "bc"}
        follower, number = Follower(solo, own, devices), 10
        for _ in range(40):
            for _ in range(chance.choices([1, 5, 2 * RECENT_MAX], [30, 10, 1])[0]):
                solo.receive(B, news(chance, number := number + 1))
            if chance.random() < 0.2 and (there := routes(other)):
                delete_route(other, chance.choice(there))
            if chance.random() < 0.2:
                put_route(other, Route(Cidr(span(chance).start, 32), devices["b"]))
            take_reports(follower, changes, own)

            await follower.follow()

            wanted = made_anew(solo)
            keys = {prefix: key for key, peer in follower.peers.there.items() for prefix in peer.allowed}
            assert keys == {prefix: key_of(name) for prefix, name in wanted.items()}
            for address in range(RANGE.start + 1, RANGE.range.end):
                way = way_to(own, address)
                assert (way and way.device) == devices.get(looked_up(wanted, address))


@pytest.mark.parametrize("is_replaced", [False, True], ids=["deleted", "replaced"])
async def test_what_others_change_during_a_full_comparison_is_put_right(host: str, is_replaced: bool) -> None:
    solo = Solo("10.0.0.0/24")
    solo.link(B)
    every_other = range(RANGE.start + 1, RANGE.start + 256, 2)
    solo.receive(B, Rumour(1, tuple(Segment(at, at + 1, Claim(0, 9, B, B)) for at in every_other), ()))
    with inside(host, Netlink) as own, inside(host, Netlink) as other:
        follower = Follower(solo, own, {"b": index_of(own, "b")})
        await follower.follow()
        before, pauses = routes(own), count()
        with inside(host, NetworkChanges) as changes:

            def meddle() -> None:
                if next(pauses) == 1:
                    if is_replaced:
                        put_route(other, before[-1]._replace(device=index_of(own, "c"), protocol=BY_HAND))
                    else:
                        delete_route(other, before[-1])
                take_reports(follower, changes, own)

            follower.on_pause, follower.table.is_stale = meddle, True
            await follower.follow()

        assert next(pauses) > 256 // BATCH, "requests could pass"
        assert routes(own) == before
