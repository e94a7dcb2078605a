"""A host gives its own addresses to no container, also if it has not told them to the others (S37)."""

import pytest
from support.holders import allocate_all, apply, in_doubt, leased
from support.solo import ip
from support.verbs import answer, refusal, restart, submit, warnings

from ringipam.api.cluster import RemovePeers
from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate, ClaimAddress, Release
from ringipam.api.views import Why
from ringipam.core.unleased.address_reports import HAD, OWN
from ringipam.core.unleased.probes import LASTING_MS
from ringipam.core.wire.gossip import CompareMembers, Members, Rumour
from ringipam.core.wire.leases import StoreLasting
from ringipam.errors import InUseError, RequestTimeoutError
from ringipam.model.address import address_text
from ringipam.model.lease import NAMED, VIA
from ringipam.model.plan import Group
from sim.assembly import World


def test_a_host_does_not_give_its_own_address_to_the_request_that_forms_the_ring() -> None:
    world = World(checked=False)
    answer(world, "h1", LookAround((), (), {ip("10.0.0.1"): OWN}, {}))

    assert leased(answer(world, "h1", Allocate("first", None, 20_000))).at == ip("10.0.0.2")


def test_a_host_issues_none_of_its_own_addresses_if_it_has_more_than_it_can_tell() -> None:
    world = World(hosts=1, address_range="10.100.100.0/23", init="alone", checked=False)
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    own = range(ip("10.100.100.3"), ip("10.100.101.200"), 2)
    answer(world, "h1", LookAround((), (), dict.fromkeys(own, OWN), {}))
    world.run_for(7_000)

    assert not {*map(address_text, own)} & allocate_all(world, "h1").keys()


def test_each_host_can_claim_an_address_that_several_have() -> None:
    """Such as the gateway on the bridge of each. No host is sent to another one."""
    world, address = World(checked=False), ip("10.0.0.9")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    for host in world.hosts:
        answer(world, host, LookAround((), (), {address: OWN}, {}))
    world.run_for(12_000)

    for host in world.hosts:
        leased(answer(world, host, ClaimAddress("gateway", address, 24, 5_000)))
        answer(world, host, Release("gateway"))


@pytest.mark.parametrize("asker", ["h1", "h3"], ids=["one of them", "another host"])
def test_no_host_claims_an_address_that_several_hosts_have_for_a_user(asker: str) -> None:
    world, address = World(copies=2, checked=False), ip("10.0.0.9")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    for host in ("h1", "h2"):
        answer(world, host, LookAround((), (), {address: OWN}, {}))
    world.run_for(12_000)

    error = refusal(world, asker, ClaimAddress("user:bob", address, 24, 45_000), InUseError)

    assert str(error).startswith("10.0.0.9 is used by h1 and h2, as their own address")


@pytest.mark.parametrize(
    ("claimed_on", "is_on_bridge", "is_shown"), [("h1", True, True), ("h2", True, False), ("h1", False, False)]
)
def test_conflicts_shows_a_user_with_the_address_that_a_host_has_on_a_bridge_of_containers(
    claimed_on: str, is_on_bridge: bool, is_shown: bool
) -> None:
    """Such as the gateway of a host from another ring. On another interface, the user can be that host."""
    world, address = World(copies=2, checked=False), ip("10.0.0.9")
    leased(answer(world, claimed_on, ClaimAddress("user:bob", address, 24, 20_000)))
    world.run_for(5_000)

    answer(world, "h2", LookAround((), ((world.address_range,),) if is_on_bridge else (), {address: OWN}, {}))

    assert in_doubt(world, "h2") == (["10.0.0.9"] if is_shown else [])


@pytest.mark.long
@pytest.mark.parametrize("seed", range(1, 31))
@pytest.mark.parametrize("holder", ["fixed", "claimed", "user:bob"])
def test_a_host_that_was_down_gets_no_address_of_another_one_before_it_has_heard_of_that(
    holder: str, seed: int
) -> None:
    """The grant can be faster than the comparison of documents, above all if there are many."""
    world, address = World(seed, copies=2, checked=False), ip("10.0.0.9")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    world.run_for(5_000)
    world.crash("h3")
    answer(world, "h2", LookAround((), (), {address: OWN}, {}))
    world.run_for(20_000)

    world.restart("h3")
    for _ in range(4):
        world.network.drop_next(CompareMembers)
    if seed % 2 == 0:
        world.network.drop_next(StoreLasting)  # the report that the owner sends ahead

    claim = ClaimAddress(holder, address, 24, 20_000, is_new=holder == "fixed")
    refusal(world, "h3", claim, InUseError)
    refusal(world, "h3", claim, InUseError)


def test_a_claim_of_a_resting_address_waits_for_the_owners_first_documents() -> None:
    """The owner asks for no grant, so no donor can tell it that the address is another host's own."""
    world = World(1, hosts=4, init="consensus=4", copies=2, checked=False)
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    world.run_for(5_000)
    address = leased(answer(world, "h4", Allocate("gone", None, 20_000))).at + 5
    world.crash("h4")
    world.run_for(15_000)
    answer(world, "h1", RemovePeers(("h4",), 10_000, off=True))  # what h1 takes over rests
    world.crash("h1")
    answer(world, "h2", LookAround((), (), {address: OWN}, {}))
    world.run_for(7_000)

    world.restart("h1")
    for _ in range(4):
        world.network.drop_next(CompareMembers)

    refusal(world, "h1", ClaimAddress("claimed", address, 24, 20_000), InUseError)


@pytest.mark.parametrize("asker", ["h1", "h2"], ids=["its host", "another host"])
def test_the_address_of_a_user_is_not_issued_after_its_release_while_its_owner_has_it(asker: str) -> None:
    world, address = World(address_range="10.0.0.0/27", copies=2, checked=False), ip("10.0.0.5")
    leased(answer(world, "h1", ClaimAddress("user:bob", address, 27, 40_000)))
    answer(world, "h1", LookAround((), (), {address: OWN}, {}))
    world.run_for(10_000)

    answer(world, "h1", Release("user:bob"))
    world.run_for(2_000)

    refusal(world, asker, ClaimAddress("fixed", address, 27, 2_000, is_new=True), InUseError)


@pytest.mark.parametrize("former", ["gateway:10.0.0.0/27", "web"])
@pytest.mark.parametrize("holder", ["claimed", "user:bob"])
def test_no_other_host_claims_an_address_that_is_still_on_its_owner_after_a_release(former: str, holder: str) -> None:
    world, address = World(address_range="10.0.0.0/27", copies=2, checked=False), ip("10.0.0.5")
    leased(answer(world, "h1", ClaimAddress(former, address, 27, 40_000, labels={VIA: "cni"})))
    answer(world, "h1", look := LookAround((), (), {address: OWN}, {}))
    world.run_for(10_000)
    answer(world, "h1", Release(former))

    request = world.ask("h2", ClaimAddress(holder, address, 27, 20_000))
    world.run_for(3_000)
    submit(world, "h1", look)
    world.run_for(10_000)

    assert "is used by h1, as its own address" in str(request.answer)


def test_an_address_that_is_still_on_its_owner_is_not_claimed_for_a_user_by_a_host_with_that_gateway() -> None:
    world, address = World(address_range="10.0.0.0/27", copies=2, checked=False), ip("10.0.0.5")
    leased(answer(world, "h1", ClaimAddress("gateway:10.0.0.0/27", address, 27, 40_000, labels={VIA: "docker"})))
    for host in ("h1", "h2"):
        answer(world, host, LookAround((), (), {address: OWN}, {}))
    world.run_for(10_000)
    answer(world, "h1", Release("gateway:10.0.0.0/27"))

    refusal(world, "h2", ClaimAddress("user:bob", address, 27, 3_000), RequestTimeoutError)


def test_an_address_that_is_still_on_its_owner_is_not_claimed_before_gossip_has_told_of_that() -> None:
    world, address = World(address_range="10.0.0.0/27", copies=2, checked=False), ip("10.0.0.5")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    world.run_for(10_000)
    world.network.unsaid = frozenset({CompareMembers, Members, Rumour})
    answer(world, "h1", LookAround((), (), {address: OWN}, {}))
    world.run_for(10_000)

    refusal(world, "h2", ClaimAddress("claimed", address, 27, 20_000), InUseError, "is used by h1, as its own address")


def reported_by_h1(world: World, look: LookAround) -> dict[int, str]:
    submit(world, "h1", look)  # a calm host answers only within a minute
    world.run_for(10_000)
    return world.hosts["h2"].peer.state.unleased.reports.needs.get(world.hosts["h1"].settings.peer, {})


def test_an_address_that_only_a_route_kept_is_free_as_soon_as_that_is_gone() -> None:
    """`status` proposes to delete that route."""
    world, own, lost = World(checked=False), ip("192.168.0.1"), ip("10.61.0.2")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    for _ in range(2):
        assert reported_by_h1(world, LookAround(needs={own: OWN}, kept=frozenset({lost}))) == {own: OWN, lost: OWN}
        world.run_for(60_000)
    restart(world, "h1")
    reported_by_h1(world, LookAround(needs={own: OWN}, kept=frozenset({lost})))

    assert reported_by_h1(world, LookAround()) == {own: HAD}


@pytest.mark.parametrize("are_kept", [False, True], ids=["link-local", "lost leases"])
def test_many_addresses_outside_the_ranges_do_not_displace_what_matters(are_kept: bool) -> None:
    world, own = World(checked=False), ip("192.168.0.1")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    many = frozenset(ip(f"{'10.61' if are_kept else '169.254'}.{number}.100") for number in range(200))
    look = LookAround(needs={own: OWN}, kept=many) if are_kept else LookAround(needs=dict.fromkeys({own, *many}, OWN))

    assert reported_by_h1(world, look)[own] == OWN


@pytest.mark.parametrize("asked", ["h1", "h3"])
def test_why_does_not_say_that_the_address_of_a_host_may_be_issued(asked: str) -> None:
    world, address = World(checked=False), ip("10.0.0.9")
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    for _ in range(2):
        answer(world, "h2", LookAround((), (), {address: OWN}, {}))
        world.run_for(LASTING_MS + 12_000)
    assert answer(world, asked, Why(address, 5_000))["free"] == f"it is not issued while it is used by h2, as {OWN}"

    answer(world, "h2", LookAround((), (), {}, {}))
    world.run_for(12_000)
    assert answer(world, asked, Why(address, 5_000))["free"] == f"it is kept for h2, as {HAD}: it can only be claimed"


def test_status_warns_of_a_container_whose_address_a_host_has_got() -> None:
    world = World(copies=2, checked=False)
    web = leased(answer(world, "h1", Allocate("web", None, 20_000)))

    answer(world, "h2", LookAround((), (), {web.at: OWN}, {}))
    world.run_for(12_000)

    assert "1 leased address is also a host's own" in warnings(world, "h1")


@pytest.mark.parametrize(
    ("labels", "is_shown"),
    [({VIA: "cni", NAMED: "1"}, True), ({VIA: "docker"}, True), ({VIA: "docker", NAMED: "1"}, False), ({}, False)],
)
def test_conflicts_shows_a_container_whose_address_is_on_a_bridge_of_its_host(
    labels: dict[str, str], is_shown: bool
) -> None:
    """An auxiliary address of Docker, or one that was allocated by hand, can be meant for that bridge."""
    world = World(copies=2, checked=False)
    web = leased(answer(world, "h1", Allocate("web", None, 20_000, labels=labels)))

    answer(world, "h1", LookAround((), ((web.block,),), {web.at: OWN}, {}))

    assert in_doubt(world, "h1") == [str(web.address)] * is_shown


@pytest.mark.feature("virtual")
def test_why_names_who_has_an_address_outside_the_ranges() -> None:
    world = World(copies=2, checked=False)
    leased(answer(world, "h1", Allocate("first", None, 20_000)))
    apply(world, "h1", web=Group(("192.168.7.8/24", "192.168.7.9/24")))
    answer(world, "h2", LookAround((), (), dict.fromkeys(map(ip, ("192.168.7.2", "192.168.7.8")), OWN), {}))
    world.run_for(12_000)

    found = [answer(world, "h3", Why(ip(f"192.168.7.{number}"), 5_000)).get("used_by") for number in (9, 2, 8, 3)]

    assert found == ["the group web", f"h2, as {OWN}", f"the group web and h2, as {OWN}", None]


def test_why_does_not_say_that_the_first_address_of_the_range_may_be_issued() -> None:
    world = World(copies=2, checked=False)
    subnet = leased(answer(world, "h1", Allocate("first", None, 20_000))).subnet

    found = answer(world, "h1", Why(ip(str(subnet.network_address)), 5_000))

    assert found["free"] == f"it is an end of {subnet}, which is never issued"
