"""What one host reports of the ranges binds the allocator of every host (docs/foreign-prefixes.md)."""

from dataclasses import replace

import pytest
from support.solo import ME, Solo
from support.verbs import answer, cut_off, refusal, restart, submit, warnings
from support.worlds import with_old_host, world_of

from ringipam.api.cluster import AddRange, RemovePeers, UsePrefix
from ringipam.api.host import LookAround, NoteSubnet
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, Release
from ringipam.api.views import ShowStatus
from ringipam.core.leases.finding.sources import SourceChooser
from ringipam.core.members.gossip import READING_MS
from ringipam.core.unleased.own_prefixes import LINGER_S, REMEMBERED_S, Memory
from ringipam.core.unleased.prefixes import Foreign, read_words, table_of
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.space import Grant
from ringipam.errors import NoSpaceError, OutOfRangeError, RequestError
from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.lease import VIA
from ringipam.model.prefixes import OtherPath
from sim.assembly import World

RANGE, LAN = parse_cidr("10.0.0.0/24"), parse_cidr("10.0.0.0/26")
ROUTER = parse_address("198.51.100.1")


def ring() -> World:
    return world_of(3, checked=False)


def sees(world: World, host: str, *paths: OtherPath) -> None:
    submit(world, host, LookAround(paths=paths))
    world.run_for(2_000)


def foreign(world: World, host: str) -> dict[str, str]:
    return {shown["prefix"]: shown["why"] for shown in answer(world, host, ShowStatus())["foreign"]}


def address(world: World, host: str, holder: str, subnet=None) -> int:
    return answer(world, host, Allocate(holder, subnet, 5_000)).lease.at


def exclude(world: World, host: str, *prefixes) -> None:
    settings = world.hosts[host].settings
    world.hosts[host].settings = replace(settings, excluded=tuple(prefix.range for prefix in prefixes))
    restart(world, host, run_ms=5_000)


def owner_of_lan(world: World) -> str:
    return world.hosts["h1"].peer.ring.at(LAN.start).owner.partition(".")[0]


@pytest.mark.parametrize("is_inner", [False, True])
def test_a_prefix_of_one_host_serves_only_requests_that_name_it_on_every_host(is_inner: bool) -> None:
    world = ring()
    owner = owner_of_lan(world)
    other = next(name for name in world.hosts if name != owner)

    sees(world, other, OtherPath(LAN, "eth1", is_inner=is_inner))

    assert address(world, owner, "plain") not in LAN.range
    assert answer(world, owner, AllocateBlock("block", 29, None, 5_000)).lease.at not in LAN.range
    assert address(world, owner, "named", LAN) in LAN.range
    assert answer(world, other, ClaimAddress("printer", LAN.start + 20, 24, 5_000)).lease.at == LAN.start + 20


def test_a_request_for_a_span_inside_the_prefix_has_named_it() -> None:
    world, span = ring(), parse_cidr("10.0.0.16/28").range

    sees(world, "h2", OtherPath(LAN, "eth1"))

    assert answer(world, "h2", Allocate("pod", RANGE, 5_000, span=span)).lease.at in span


def test_a_host_whose_vpn_is_the_whole_range_warns_that_it_has_no_routes() -> None:
    world = ring()
    world.hosts["h2"].settings = replace(world.hosts["h2"].settings, routes="direct")
    restart(world, "h2", run_ms=3_000)

    sees(world, "h2", OtherPath(RANGE, "tun0"))

    assert f"the range {RANGE} gets no routes, as it is the network of h2 (tun0)" in str(warnings(world, "h2"))


def test_a_lease_that_is_older_than_the_news_stays_and_is_counted() -> None:
    world = ring()
    owner = owner_of_lan(world)
    before = address(world, owner, "old")
    assert before in LAN.range

    sees(world, "h2", OtherPath(LAN, "eth1"))

    assert address(world, owner, "old") == before
    (shown,) = answer(world, owner, ShowStatus())["foreign"]
    assert (shown["hosts"], shown["why"]) == (["h2"], "the network of h2 (eth1)")
    assert shown["leases"] >= 1


def test_a_host_that_is_cut_off_and_restarts_still_avoids_the_prefix() -> None:
    world = ring()
    owner = owner_of_lan(world)
    sees(world, next(name for name in world.hosts if name != owner), OtherPath(LAN, "eth1"))

    cut_off(world, owner)
    restart(world, owner, run_ms=3_000)

    assert address(world, owner, "alone") not in LAN.range


@pytest.mark.parametrize("prefix", ["10.0.0.0/8", "10.0.0.0/24", "10.0.1.0/24"])
def test_a_network_around_equal_to_or_beside_the_range_blocks_nothing_for_the_others(prefix: str) -> None:
    world = ring()

    sees(world, "h2", OtherPath(parse_cidr(prefix), "wlan0"))

    assert foreign(world, "h1") == {}
    assert address(world, "h2", "own") in RANGE.range


def test_a_host_takes_at_most_half_of_a_range_from_the_others() -> None:
    quarters = [Foreign(parse_cidr(f"10.0.0.{start}/26"), "card", "h2") for start in (0, 64, 128, 192)]

    table = table_of([RANGE], {"h2": quarters}, own=(), declared=(), used=())

    assert sum(span.size for span in table.closed_in(RANGE.range)) == RANGE.size // 2


def test_the_error_of_a_range_that_prefixes_fill_names_them_and_their_hosts() -> None:
    world = ring()
    sees(world, "h2", OtherPath(parse_cidr("10.0.0.0/25"), "eth1"))
    sees(world, "h3", OtherPath(parse_cidr("10.0.0.128/25"), "tun0"))

    text = "10.0.0.0/25 is the network of h2 (eth1), 10.0.0.128/25 is the network of h3 (tun0)"
    refusal(world, "h1", Allocate("c1", None, 5_000), OutOfRangeError, text)


def test_the_error_of_a_full_range_names_the_prefix_and_its_host() -> None:
    world = world_of(3, address_range="10.0.0.0/28", checked=False)
    sees(world, "h2", OtherPath(parse_cidr("10.0.0.8/29"), "eth1"))
    for number in range(7):
        answer(world, "h1", Allocate(f"c{number}", None, 5_000), may_fail=NoSpaceError)

    refusal(world, "h1", Allocate("last", None, 5_000), NoSpaceError, "10.0.0.8/29 is the network of h2")
    refusal(world, "h1", AllocateBlock("block", 30, None, 5_000), NoSpaceError, "10.0.0.8/29 is the network of h2")


def test_a_route_through_a_router_counts_only_with_direct_routes_and_never_through_a_member() -> None:
    world = ring()
    world.hosts["h2"].settings = replace(world.hosts["h2"].settings, routes="direct")
    restart(world, "h2", run_ms=3_000)
    member = parse_address("198.51.100.3")
    answer(world, "h3", LookAround(needs={member: "its own address"}))
    world.run_for(7_000)
    paths = OtherPath(LAN, "eth0", ROUTER), OtherPath(parse_cidr("10.0.0.64/26"), "eth0", member)

    sees(world, "h1", *paths)
    assert foreign(world, "h3") == {}
    sees(world, "h2", *paths)
    assert foreign(world, "h3") == {str(LAN): "behind a router of h2 (eth0)"}


def test_an_exclusion_binds_all_hosts_and_outlasts_its_option_until_range_use() -> None:
    world = ring()
    owner = owner_of_lan(world)
    other = next(name for name in world.hosts if name != owner)
    exclude(world, other, LAN)
    refusal(world, other, UsePrefix(LAN), RequestError, "first remove that option")
    exclude(world, other)

    assert address(world, owner, "plain") not in LAN.range
    refusal(world, owner, Allocate("named", LAN, 5_000), OutOfRangeError, f"{LAN} is excluded by {other}")
    assert answer(world, owner, AllocateBlock("block", 28, parse_cidr("10.0.0.48/28"), 5_000)).lease.at in LAN.range

    assert answer(world, other, UsePrefix(LAN))["foreign"] == []
    world.run_for(2_000)
    assert address(world, owner, "named", LAN) in LAN.range


def test_an_exclusion_returns_while_a_host_has_the_option() -> None:
    world = ring()
    exclude(world, "h2", LAN)

    answer(world, "h1", UsePrefix(LAN))
    world.run_for(3_000)

    assert foreign(world, "h3") == {str(LAN): "excluded by h2"}


@pytest.mark.parametrize("is_shim", [False, True])
def test_a_path_into_a_part_of_the_lan_is_foreign_unless_it_leads_to_macvlan_containers(is_shim: bool) -> None:
    world = ring()

    sees(world, "h2", OtherPath(RANGE, "eth0"), OtherPath(LAN, "dev1", is_shim=is_shim))

    assert (str(LAN) in foreign(world, "h1")) != is_shim


def test_a_waiting_request_does_not_spill_into_a_range_that_turns_out_to_be_a_lan() -> None:
    world, second = world_of(1, checked=False), parse_cidr("10.0.8.0/24")
    answer(world, "h1", AddRange(second, 5_000))
    state = world.hosts["h1"].peer.state
    chooser, verb = SourceChooser(state, None), Allocate("c1", None, 5_000)
    sources = chooser.choose(verb)

    sees(world, "h1", OtherPath(second, "eth1"))

    assert chooser.are_outdated(sources, verb)


def test_range_use_overrules_one_prefix_until_it_is_undone() -> None:
    world, inside = ring(), parse_cidr("10.0.0.16/28")
    sees(world, "h2", OtherPath(LAN, "eth1"))
    sees(world, "h3", OtherPath(inside, "eth1"))

    assert answer(world, "h1", UsePrefix(LAN))["foreign"] == [str(inside)]
    world.run_for(2_000)
    assert list(foreign(world, "h2")) == [str(inside)]

    answer(world, "h1", UsePrefix(LAN, undo=True))
    assert list(foreign(world, "h1")) == [str(LAN), str(inside)]
    refusal(world, "h1", UsePrefix(parse_cidr("10.9.0.0/24")), OutOfRangeError, "does not lie inside")


def test_a_newcomer_waits_for_the_documents_but_not_for_long() -> None:
    solo, member = Solo(init="observer"), "b.00000000bbbb"
    solo.link(member, "cluster", has_documents=True)
    solo.receive(member, Grant(0, (Segment(*RANGE.range, Claim(0, 2, ME, member)),), ()))

    request = solo.ask(Allocate("c1", None, 60_000))

    assert request not in solo.answers
    solo.wait(READING_MS)
    assert isinstance(solo.answers[request], Leased)


def test_a_host_of_the_release_before_passes_the_reports_on() -> None:
    world = with_old_host()

    sees(world, "h1", OtherPath(LAN, "eth1"))

    assert any(name.startswith("told/prefixes/") for name in world.hosts["h3"].disk.durable.documents)
    assert all(address(world, "h2", f"c{number}") not in LAN.range for number in range(150))


def test_the_list_of_a_host_ends_with_its_membership() -> None:
    world = ring()
    sees(world, "h3", OtherPath(LAN, "eth1"))
    world.hosts["h3"].crash()
    world.run_for(20_000)
    assert list(foreign(world, "h1")) == [str(LAN)]

    answer(world, "h1", RemovePeers(("h3",), 30_000, off=True))

    assert foreign(world, "h1") == {}


def test_a_subnet_that_a_runtime_names_is_avoided_and_its_bridge_is_never_foreign() -> None:
    world, docker = ring(), parse_cidr("10.0.0.128/28")
    answer(world, "h2", Allocate("pod", LAN, 5_000, labels={VIA: "cni"}))
    answer(world, "h3", NoteSubnet(docker))
    answer(world, "h3", NoteSubnet(RANGE))
    answer(world, "h2", Release("pod"))
    restart(world, "h2", run_ms=3_000)

    sees(world, "h2", OtherPath(LAN, "cni0", is_inner=True))

    assert foreign(world, "h1") == {str(LAN): "a runtime's subnet on h2", str(docker): "a runtime's subnet on h3"}
    assert address(world, owner_of_lan(world), "plain") not in LAN.range


def test_the_bridge_of_a_leased_block_is_not_foreign_even_if_it_goes_after_the_block() -> None:
    world = ring()
    block = answer(world, "h2", AllocateBlock("net", 28, None, 5_000)).lease.block

    bridge = OtherPath(block, "br-1", is_inner=True)
    sees(world, "h2", bridge)

    answer(world, "h2", Release("net"))
    sees(world, "h2", bridge, OtherPath(parse_cidr("198.51.100.0/24"), "eth0"))

    assert foreign(world, "h1") == {}


def test_a_range_that_is_added_inside_the_own_network_is_covered_until_range_use() -> None:
    world, added = ring(), parse_cidr("172.16.5.0/24")
    sees(world, "h1", OtherPath(parse_cidr("172.16.0.0/16"), "eth0"))

    answer(world, "h1", AddRange(added, 10_000))
    world.run_for(2_000)
    assert foreign(world, "h2") == {str(added): "inside the network of h1"}
    assert address(world, "h2", "named", added) in added.range

    answer(world, "h2", UsePrefix(added))
    assert foreign(world, "h2") == {}


def test_a_ring_that_is_founded_inside_the_own_network_warns_that_it_has_no_routes() -> None:
    world = World(hosts=3, checked=False, start=False)
    for host in world.hosts.values():
        host.settings = replace(host.settings, routes="direct")
        host.start()
        answer(world, host.name, LookAround(paths=(OtherPath(parse_cidr("10.0.0.0/8"), "eth0"),)))

    assert address(world, "h1", "first") in RANGE.range
    world.run_for(4_000)

    assert f"run `ringipam range use {RANGE}`" in str(warnings(world, "h2"))


def test_a_full_range_does_not_spill_into_a_range_that_is_the_lan() -> None:
    world, lan = world_of(3, address_range="10.0.0.0/29", checked=False), parse_cidr("172.16.5.0/24")
    answer(world, "h1", AddRange(lan, 10_000))
    sees(world, "h1", OtherPath(lan, "eth0"))
    for number in range(5):
        answer(world, "h1", Allocate(f"c{number}", None, 5_000))

    refusal(world, "h1", Allocate("last", None, 5_000), NoSpaceError, "no free address in 10.0.0.0/29:")
    assert address(world, "h1", "named", lan) in lan.range


def test_a_vanished_prefix_is_told_for_a_week_and_a_short_absence_writes_nothing() -> None:
    memory, report = Memory(), Foreign(LAN, "card", "h1", "tun0")

    assert memory.remembered([report], 1_000) == [report]
    (dated,) = memory.remembered([report], 1_000 + LINGER_S)

    assert list(read_words("h1", [dated.word])) == [report._replace(gone_s=1_000)]
    assert Memory().remembered([dated], 999 + REMEMBERED_S) == [dated]
    assert Memory().remembered([dated], 1_000 + REMEMBERED_S) == []


def test_words_that_no_correct_member_writes_are_left_out() -> None:
    words = [
        "",
        "card",
        "card,10.0.0.1/24,0,",
        "excluded,10.0.0.0/25,0,",
        "card,10.0.0.0/25,x,",
        "later,10.0.0.0/25,0,",
    ]

    assert list(read_words("h2", words)) == []
