"""A host gets every block that is wholly free on one other host, and no block goes back and forth."""

from collections import Counter

import pytest
from support.peers import B
from support.solo import Solo, granted, ip
from support.strangers import Network
from support.verbs import answer, refusal, until
from support.worlds import world_of

from ringipam.api.cluster import Apply
from ringipam.api.leases import AllocateBlock, ClaimAddress, Leased, Release
from ringipam.core.wire.links import Envelope, Message
from ringipam.core.wire.space import Denial, Denied, Grant, SpaceRequest
from ringipam.errors import NoSpaceError
from ringipam.model.address import Cidr, parse_cidr
from ringipam.model.plan import Plan, Pool
from sim.assembly import World


def all_blocks(world: World, host: str, prefix_len: int, pool: str = "") -> list[Cidr]:
    found = []
    for number in range(100):
        verb = AllocateBlock(f"{host}-{prefix_len}-{number}", prefix_len, None, 10_000, pool=pool)
        leased = answer(world, host, verb, may_fail=NoSpaceError)
        if not isinstance(leased, Leased):
            break
        found.append(leased.lease.block)
    return found


def free_blocks(world: World, within: str, prefix_len: int) -> list[int]:
    """The starts of the blocks that are wholly free on one host."""
    whole = parse_cidr(within)
    size = 1 << (whole.bits - prefix_len)
    return [
        start
        for start in range(*whole.range, size)
        for host in world.hosts.values()
        if host.peer.space.count_free(start, start + size) == size
        and not host.peer.state.leases.in_blocks(start, start + size)
    ]


def watch_grants(world: World) -> Counter[int]:
    """Counts the grants by their first address."""
    starts: Counter[int] = Counter()

    def note(source: str, target: str, message: Message, now: int, arrives: int | None) -> None:
        if isinstance(message, Envelope) and isinstance(message.body, Grant):
            starts[message.body.segments[0].start] += 1

    world.network.on_send = note
    return starts


@pytest.mark.parametrize(
    ("whole", "prefix_len", "at_least"),
    [("10.0.0.0/20", 24, 14), ("10.0.0.0/20", 22, 1), ("10.0.0.0/24", 29, 28), ("fd00::/60", 64, 14)],
)
def test_a_block_is_refused_only_if_no_host_has_one(whole: str, prefix_len: int, at_least: int) -> None:
    world = world_of(hosts=3, address_range=whole)

    blocks = all_blocks(world, "h2", prefix_len)

    assert len(set(blocks)) == len(blocks) >= at_least
    assert not free_blocks(world, whole, prefix_len)


def test_the_last_blocks_of_a_pool_go_only_to_requests_for_the_pool() -> None:
    world = world_of(hosts=2, address_range="10.0.0.0/22")
    pool = parse_cidr("10.0.3.0/24")
    answer(world, "h1", Apply(Plan({"nets": Pool(str(pool))})))
    world.run_for(2_000)

    outside = all_blocks(world, "h1", 26)
    inside = all_blocks(world, "h1", 27, pool="nets")

    assert len(outside) >= 10
    assert not any(pool.range.covers(block.range) for block in outside)
    assert len(inside) == 8


def test_the_only_free_block_is_found_among_many_that_are_in_use() -> None:
    world = world_of(hosts=2, address_range="10.0.0.0/23")
    for start in range(0, 512, 16):
        if start != 336:
            host = "h1" if start < 256 else "h2"
            answer(world, host, ClaimAddress(f"c{start}", ip("10.0.0.0") + start + 5, 23, 5_000))

    assert all_blocks(world, "h1", 28) == [parse_cidr("10.0.1.80/28")]


def test_hosts_that_want_the_last_blocks_at_once_do_not_pass_them_around() -> None:
    world = world_of(hosts=4, address_range="10.0.0.0/21")
    grants = watch_grants(world)

    requests = [
        world.ask(host, AllocateBlock(f"{host}-{number}", 24, None, 20_000))
        for number in range(5)
        for host in ("h1", "h2")
    ]
    until(world, lambda: not any(request.open for request in requests), 10_000)
    world.run_for(60_000)

    assert {type(request.answer) for request in requests} == {Leased, NoSpaceError}
    assert not free_blocks(world, "10.0.0.0/21", 24)
    assert max(grants.values()) == 1


def test_no_part_of_a_leased_block_is_given_as_a_last_block() -> None:
    world = world_of(hosts=2, address_range="10.0.0.0/23")
    answer(world, "h1", Release("first"))
    world.run_for(31_000)
    for host in world.hosts:
        answer(world, host, AllocateBlock(host, 24, None, 5_000))

    refusal(world, "h1", AllocateBlock("small", 26, None, 5_000), NoSpaceError)


def test_a_resting_block_stays_with_its_owner_and_is_given_after_its_rest() -> None:
    world = world_of(hosts=2, address_range="10.0.0.0/23")
    block = answer(world, "h2", AllocateBlock("old", 24, None, 5_000)).lease.block
    answer(world, "h2", Release("old"))
    grants = watch_grants(world)

    refusal(world, "h1", AllocateBlock("new", 24, None, 5_000), NoSpaceError)
    assert not grants
    world.run_for(31_000)

    assert all_blocks(world, "h1", 24) == [block]


def test_a_block_that_is_being_searched_for_a_request_is_not_given_away() -> None:
    solo = Network(Solo("10.0.0.0/25")).solo
    solo.link(B)
    whole = parse_cidr("10.0.0.0/25").range
    solo.submit(AllocateBlock("net", 26, None, 5_000))

    first = solo.receive(B, SpaceRequest(1, *whole, 64, True, True, 1_000, any_block=True))
    second = solo.receive(B, SpaceRequest(2, *whole, 64, True, True, 1_000, any_block=True))

    assert granted(first).segments[0].start == ip("10.0.0.64")
    assert [body.reason for body in second if isinstance(body, Denied | Grant)] == [Denial.NOT_YET]
