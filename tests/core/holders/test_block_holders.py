"""A block belongs to its holder as a whole, also on a host that has lost data, and after its release."""

from collections.abc import Callable
from dataclasses import replace

import pytest
from support.blocks import lost, put_back, with_default_subnet
from support.holders import allocate_all, in_doubt, leased
from support.solo import ip
from support.two_rings import STAYS, give_up, two_rings
from support.verbs import answer, refusal, submit
from support.worlds import SOON_MS, allocate, filled, leases_on, world_of

from ringipam.api.cluster import AddRange, Rejoin, RemovePeers, Resolve
from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, Release
from ringipam.api.request import Answer
from ringipam.api.views import ShowStatus, Why
from ringipam.core.unleased.address_reports import OWN
from ringipam.core.wire.space import Dispute
from ringipam.errors import InUseError, NoSpaceError, NotFoundError, RequestTimeoutError
from ringipam.model.address import Cidr, Range, address_text, parse_address, parse_cidr
from ringipam.model.lease import VIA, Lease
from sim.assembly import World

pytestmark = pytest.mark.long

OF_DOCKER = {VIA: "docker"}
"""The labels of a block that ends with its host. A removal adopts a block that was made by hand."""


def block_of(world: World, host: str) -> Lease:
    found = answer(world, host, AllocateBlock("network", 28, None, 5_000))
    assert isinstance(found, Leased), found
    return found.lease


def issued_inside(world: World, block: Range) -> list[str]:
    """The holders of single addresses of a block, on any host."""
    leases = [lease for host in world.hosts.values() for lease in host.disk.durable.leases.values()]
    return sorted(f"{lease.address} of {lease.id}" for lease in leases if lease.class_ != "block" and lease.at in block)


@pytest.mark.parametrize("accident", [lost, put_back])
def test_a_block_keeps_all_its_addresses_when_the_former_peer_of_its_host_is_removed(
    accident: Callable[[World, Callable[[], Lease]], Lease],
) -> None:
    """`status` proposes this removal once the leases are back."""
    world = world_of(checked=False)
    former = world.hosts["h2"].settings.peer
    block = accident(world, lambda: block_of(world, "h2")).block.range
    world.restart("h2")
    world.run_for(10_000)
    assert "network" in leases_on(world, "h2"), "its leases are back"

    answer(world, "h3", RemovePeers((former,), 10_000, off=True))
    world.run_for(35_000)
    filled(world, "h1", "h3", "h4")

    assert issued_inside(world, block) == []


def test_a_block_keeps_all_its_addresses_when_its_host_was_removed_by_mistake_and_is_back_in_time() -> None:
    """The addresses of single leases are in doubt then, and issued to nobody."""
    world = world_of(checked=False)
    block, peer = block_of(world, "h2").block.range, world.hosts["h2"].settings.peer
    for other in ("h1", "h3", "h4"):
        world.cut("h2", other)
    world.run_for(12_000)
    answer(world, "h3", RemovePeers((peer,), 10_000, off=True))
    world.network.mend_all()
    world.run_for(5_000)

    answer(world, "h2", Rejoin())
    world.run_for(40_000)
    filled(world, "h1", "h3", "h4")

    assert issued_inside(world, block) == []


def test_all_addresses_of_a_released_block_rest() -> None:
    """Its containers may still be running for a moment, as with a single address (S20)."""
    world = world_of(checked=False)
    block = block_of(world, "h2")

    answer(world, "h2", Release("network"))
    allocate(world, "h2", [f"c{number}" for number in range(40)])

    assert issued_inside(world, block.block.range) == [], "other addresses are free"


@pytest.mark.parametrize("holder", ["user:bob", "machine:m1", "group:web"])
def test_only_containers_get_an_address_inside_a_block(holder: str) -> None:
    """A user, say, would lose it with the block."""
    world = world_of(checked=False)
    block = block_of(world, "h2")

    refusal(world, "h2", ClaimAddress(holder, block.at + 3, 28, 5_000), InUseError)
    refusal(world, "h2", Allocate(holder, block.block, 2_000), NoSpaceError)
    assert isinstance(answer(world, "h2", ClaimAddress("c1", block.at + 3, 28, 5_000)), Leased)


def test_a_block_that_a_host_has_forgotten_can_be_claimed_at_once() -> None:
    """After a disk was rolled back, docs/operations/rolled-back.md says so. Its addresses still rest."""
    world = world_of(checked=False)
    block = block_of(world, "h2")
    answer(world, "h2", Release("network"))

    found = answer(world, "h2", AllocateBlock("network", 28, block.block, 5_000))

    assert isinstance(found, Leased)
    assert found.lease.block == block.block


@pytest.mark.parametrize("first", ["a block", "a container", "a user"])
def test_a_block_and_an_address_in_it_that_were_both_issued_are_a_conflict(first: str) -> None:
    """The disk of h2 was put back. It was cut off then, and issued again what it had forgotten."""
    world = world_of(checked=False)
    host = world.hosts["h2"]
    earlier = host.disk.read()
    inside = parse_address("10.0.0.70")

    def one() -> Answer:
        return answer(world, "h2", ClaimAddress("user:eve" if first == "a user" else "c1", inside, 24, 5_000))

    def whole() -> Answer:
        return answer(world, "h2", AllocateBlock("network", 28, Cidr(inside & ~15, 28), 5_000))

    issue, again = (whole, one) if first == "a block" else (one, whole)
    assert isinstance(issue(), Leased)
    world.run_for(SOON_MS)
    world.crash("h2")
    world.went_back(host, earlier, "its disk was put back")
    for other in ("h1", "h3", "h4"):
        world.cut("h2", other)
    world.restart("h2")
    world.run_for(5_000)
    assert isinstance(again(), Leased)
    world.network.mend_all()
    world.run_for(20_000)

    assert in_doubt(world, "h2")


def test_a_block_that_is_chosen_does_not_cover_the_default_subnet() -> None:
    world = with_default_subnet(parse_cidr("10.0.0.0/28"))
    block = block_of(world, "h1")

    assert leased(answer(world, "h1", Allocate("c1", None, 5_000))).at not in Range(*block.span)


def test_no_block_is_chosen_that_would_be_the_whole_range_around_the_default_subnet() -> None:
    world = with_default_subnet(parse_cidr("10.0.0.0/28"))

    refusal(world, "h1", AllocateBlock("network", 24, None, 5_000), NoSpaceError)


def test_a_user_gets_no_address_of_a_block_that_is_the_default_subnet() -> None:
    world = with_default_subnet(subnet := parse_cidr("10.0.0.16/28"))
    leased(answer(world, "h1", AllocateBlock("network", 28, subnet, 5_000)))

    refusal(world, "h1", Allocate("user:ann", None, 5_000), NoSpaceError)


def test_a_block_that_is_a_whole_range_is_not_used_when_the_other_range_is_full() -> None:
    world, added = world_of(1, address_range="10.0.0.0/29", checked=False), parse_cidr("10.1.0.0/28")
    answer(world, "h1", AddRange(added, 9_000))
    leased(answer(world, "h1", AllocateBlock("network", 28, added, 5_000)))

    allocate_all(world, "h1")

    assert issued_inside(world, added.range) == []
    assert answer(world, "h1", ShowStatus())["subnet"] == "10.0.0.0/29", "CNI and Weave's paths name these subnets"


def test_the_owner_of_a_part_of_a_block_is_told_of_a_part_that_it_has_got_since() -> None:
    """h2 was removed by mistake. It reports its block just as the parts pass from h1 to h3."""
    world = world_of(address_range="10.0.0.0/26", checked=False)
    block = leased(answer(world, "h2", AllocateBlock("network", 28, None, 5_000, OF_DOCKER))).block.range
    removed = world.hosts["h2"]
    world.network.cut_between(["h2"], ["h1", "h3", "h4"])
    world.run_for(12_000)
    answer(world, "h1", RemovePeers((removed.settings.peer,), 10_000, off=True))

    def pass_to_h3(address: int) -> None:
        leased(answer(world, "h3", ClaimAddress("brief", address, 26, 5_000)))
        answer(world, "h3", Release("brief"))

    pass_to_h3(block.start + 1)
    world.network.unsaid = frozenset({Dispute})
    world.network.mend_all()
    world.run_for(12_000)
    world.network.cut_between(["h2"], ["h1", "h3", "h4"])
    pass_to_h3(block.start + 2)

    reported = removed.peer.state.holders.leased_not_owned()[world.hosts["h3"].settings.peer]

    assert removed.peer.ring.at(block.start + 2).owner == world.hosts["h1"].settings.peer
    assert reported == (block,)


def test_an_address_in_the_block_of_a_silent_host_is_explained_from_the_replica() -> None:
    world = world_of(checked=False)
    block = block_of(world, "h2")
    inside = leased(answer(world, "h2", ClaimAddress("web", block.at + 5, 28, 5_000)))
    world.run_for(SOON_MS)
    world.crash("h2")
    world.run_for(20_000)

    def holders(address: int) -> list[str]:
        return [lease["id"] for lease in answer(world, "h1", Why(address))["leases"]]

    assert holders(block.at + 9) == ["network"]
    assert holders(inside.at) == ["web"]
    assert holders(block.at + 16) == []


def test_a_block_that_is_asked_for_by_its_subnet_is_granted_although_it_is_much_of_the_owners_space() -> None:
    """So a host can lease a forgotten block again, whoever has removed its old peer."""
    world = world_of(2)
    block = parse_cidr("10.0.0.64/26")
    assert world.owner_of("10.0.0.64") == "h1"

    assert leased(answer(world, "h2", AllocateBlock("network", 26, block, 5_000))).block == block


def test_a_block_that_waits_for_the_former_address_of_a_machine_loses_no_other_meanwhile() -> None:
    world = world_of(3, address_range="10.0.0.0/26", checked=False)
    subnet, former = parse_cidr("10.0.0.32/29"), world.hosts["h2"].settings.peer
    leased(answer(world, "h2", ClaimAddress("machine:vm", subnet.start + 1, 26, 8_000)))
    answer(world, "h2", Release("machine:vm"))
    block = AllocateBlock("network", 29, subnet, 700_000)
    leased(answer(world, "h2", AllocateBlock("network", 29, subnet, 700_000, OF_DOCKER)))
    world.crash("h2")
    world.add_host("new", None, ["h1"]).start()
    world.run_for(20_000)
    assert answer(world, "new", RemovePeers((former,), 30_000, off=True))["taken"]

    refusal(
        world,
        "new",
        AllocateBlock("network", 29, subnet, 35_000),
        RequestTimeoutError,
        "ask again at once",
        limit_ms=40_000,
    )
    allocate_all(world, "h1")

    assert issued_inside(world, subnet.range) == []
    assert leased(answer(world, "new", block, limit_ms=700_000)).block == subnet


def test_a_block_that_was_enlarged_after_a_snapshot_is_not_issued_after_a_boot_from_that() -> None:
    world = world_of(3, address_range="10.0.0.0/26", checked=False)
    host, small, large = world.hosts["h2"], parse_cidr("10.0.0.32/30"), parse_cidr("10.0.0.32/29")
    leased(answer(world, "h2", AllocateBlock("network", 30, small, 8_000)))
    former = host.settings.peer

    def enlarge() -> Lease:
        answer(world, "h2", Release("network"))
        return leased(answer(world, "h2", AllocateBlock("network", 29, large, 8_000)))

    put_back(world, enlarge)
    host.settings = replace(host.settings, boot_id="another")
    world.restart("h2")
    world.run_for(20_000)
    answer(world, "h2", Rejoin())
    world.run_for(15_000)
    assert answer(world, "h2", RemovePeers((former,), 30_000, off=True))["taken"]
    world.run_for(35_000)
    allocate_all(world, "h1", "h3")

    assert issued_inside(world, large.range) == []


def test_a_block_keeps_an_address_in_conflict_whose_container_has_ended() -> None:
    """Both rings have issued it. The operator releases both leases, and resolves the conflict on each host."""
    world, _ = two_rings()
    subnet, both = parse_cidr("10.0.0.12/30"), ip("10.0.0.13")
    block = leased(answer(world, "h5", AllocateBlock("net", 30, subnet, 9_000)))
    leased(answer(world, "h5", ClaimAddress("inside", both, 30, 9_000)))
    leased(answer(world, "h2", ClaimAddress("other", both, 27, 9_000)))
    give_up(world)
    world.run_for(20_000)
    assert "10.0.0.13" in in_doubt(world, "h2")

    answer(world, "h5", Release("inside"))
    answer(world, "h2", Release("other"))
    for _ in range(2):
        for host in world.hosts:
            if in_doubt(world, host):
                answer(world, host, Resolve(both, both + 1), may_fail=NotFoundError)  # if it shows another conflict
        world.run_for(60_000)

    assert not {*map(address_text, range(*block.span))} & allocate_all(world, *STAYS).keys()


def test_a_block_that_docker_tries_does_not_cover_the_default_subnet() -> None:
    """After Docker has refused a block, the driver looks in parts of the range, which can be as small as a block."""
    world = with_default_subnet(subnet := parse_cidr("10.0.0.16/28"))

    refusal(world, "h1", AllocateBlock("net", 28, subnet, 5_000, is_new=True), NoSpaceError)


def test_a_block_that_is_named_does_not_cover_the_own_address_of_another_host() -> None:
    """On that host it may, as the gateway of a block that it has forgotten is on its bridge."""
    world = World(checked=False)
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    submit(world, "h2", LookAround((), (), {ip("10.0.0.20"): OWN}, {}))
    world.run_for(8_000)
    block = AllocateBlock("net", 28, parse_cidr("10.0.0.16/28"), 5_000)

    refused = refusal(world, "h1", block, InUseError)

    assert refused.message.startswith("10.0.0.20 is used by h2")
    leased(answer(world, "h2", block))
