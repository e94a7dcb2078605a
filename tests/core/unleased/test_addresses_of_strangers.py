"""An address that something else on the network uses gets no new holder, and keeps the one that it has (S37)."""

from dataclasses import replace
from typing import Any

import pytest
from support.peers import B
from support.solo import Solo, ip
from support.strangers import NEAR, PRINTER, Network, allocate
from support.verbs import answer, answer_or_refusal, refusal, submit
from support.worlds import world_of

from ringipam.api.cluster import Apply, Resolve
from ringipam.api.host import CheckGateway, GatewayAllowed, LookAround
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, Release
from ringipam.api.request import Verb
from ringipam.api.views import ShowConflicts, ShowStatus, ShowUsage
from ringipam.core.settings import name_of
from ringipam.core.unleased.address_reports import HAD_MS, OWN
from ringipam.core.unleased.addresses import AGAIN_MS, AHEAD, SILENT_MS, VALID_MS
from ringipam.core.wire.gossip import DocumentVersion, Members
from ringipam.core.wire.members import Health, Member, Standing
from ringipam.errors import InUseError, NoSpaceError, NotFoundError, NotReadyError
from ringipam.model.address import parse_cidr
from ringipam.model.lease import FOREIGN, ROLE, VIA
from ringipam.model.plan import Group, Plan, Pool


def test_a_container_gets_no_address_of_a_stranger() -> None:
    network = Network(Solo(), "10.0.0.1", "10.0.0.2")

    assert [allocate(network, holder) for holder in ("a", "b")] == ["10.0.0.3", "10.0.0.4"]


def test_addresses_are_searched_ahead_of_time_so_that_a_request_does_not_wait() -> None:
    network = Network(Solo())
    assert len(network.searched) == AHEAD

    found = network.solo.answer(Allocate("c1", None, 5_000))

    assert isinstance(found, Leased)


def test_where_nothing_can_be_searched_addresses_are_issued_as_before() -> None:
    far = Network(Solo(), near=(parse_cidr("192.168.0.0/24"),))
    assert allocate(far) == "10.0.0.1"
    assert far.searched == []

    gone = Network(Solo())
    for number in range(AHEAD):
        allocate(gone, f"c{number}")
    gone.solo.wait(SILENT_MS)  # the daemon's part hangs
    assert isinstance(gone.solo.answer(Allocate("c", None, 5_000)), Leased)


@pytest.mark.parametrize(
    "verb", [Allocate("c", None, 5_000), ClaimAddress("c", ip("10.0.0.1"), 24, 5_000, is_new=True)]
)
def test_a_daemon_that_was_frozen_searches_before_it_issues_an_address(verb: Verb) -> None:
    """The printer was switched on meanwhile."""
    network = Network(Solo())
    network.solo.now += VALID_MS
    network.unleased.add(ip("10.0.0.1"))

    found = network.answer_or_refusal(verb)

    assert isinstance(found, InUseError) or str(found.lease.address) == "10.0.0.2"


def test_behind_a_bridge_strangers_are_searched_if_another_member_may_be_there() -> None:
    alone = Network(Solo(), near=(), bridged=(NEAR,))
    assert alone.searched == []

    solo = Solo()
    solo.link(B)
    solo.receive(B, Members((), ()))
    assert solo.peer.state.unleased.reports.needs == {}
    unknown = Network(solo, "10.0.0.1", near=(), bridged=(NEAR,))
    assert allocate(unknown) == "10.0.0.2"

    said = '{"its own address":"192.0.2.1"}'
    solo.receive(B, Members((), (), (DocumentVersion(f"needs/{B}", 1, B, said),)))
    elsewhere = Network(solo, near=(), bridged=(NEAR,))
    assert elsewhere.searched == []


def test_nobody_gets_the_own_address_of_a_member() -> None:
    network = Network(Solo(), near=())
    network.look(needs={ip("10.0.0.1"): "its own address"})
    network.solo.wait(5_000)

    assert allocate(network) == "10.0.0.2"
    network.refusal(
        ClaimAddress("c2", ip("10.0.0.1"), 24, 5_000, class_="container", is_new=True), InUseError, "its own address"
    )


def test_a_host_keeps_its_own_addresses_while_they_are_not_there() -> None:
    """Its interface is down for a moment, or it boots and waits for its DHCP server."""
    network = Network(Solo(), near=())
    for _ in range(15):
        network.look(needs={ip("10.0.0.1"): "its own address"})
        network.solo.wait(5_000)
    network.look(needs={})
    network.solo.wait(5_000)
    assert allocate(network, "c1") == "10.0.0.2"

    network.solo.restart()
    assert allocate(network, "c2") == "10.0.0.3"
    assert allocate(Network(network.solo, near=()), "c3") == "10.0.0.4"

    asked_for = network.answer(ClaimAddress("c4", ip("10.0.0.1"), 24, 5_000, class_="container", is_new=True))
    assert isinstance(asked_for, Leased), "who asks for it gets it"


def test_a_host_that_was_removed_can_come_back_with_its_addresses() -> None:
    solo = Solo()
    solo.link(B)
    said = '{"its own address":"10.0.0.1-10.0.0.3"}'
    solo.receive(B, Members((), (), (DocumentVersion(f"needs/{B}", 1, B, said),)))
    solo.receive(B, Members((Member(B, "b:6783", 50, Health.DEAD, (), Standing.REMOVED),), ()))

    assert allocate(Network(solo, near=())) == "10.0.0.4"
    solo.now += HAD_MS
    assert allocate(Network(solo, near=()), "c2") == "10.0.0.1"


def test_a_host_that_gets_the_address_of_a_container_by_itself_is_shown_as_a_conflict() -> None:
    solo = Solo()
    solo.link(B)
    network = Network(solo, near=())
    assert allocate(network) == "10.0.0.1"
    said = '{"its own address":"10.0.0.1"}'
    solo.receive(B, Members((), (), (DocumentVersion(f"needs/{B}", 1, B, said),)))

    (shown,) = solo.answer(ShowConflicts())["conflicts"]  # type: ignore[index, call-overload]

    assert shown["first"] == "10.0.0.1"
    assert name_of(B) in shown["advice"]
    assert "c1" in shown["advice"]


def test_a_fixed_address_is_refused_to_a_new_container_and_given_to_what_runs_already() -> None:
    network = Network(Solo(), "10.0.0.200")
    claim = ClaimAddress("c1", ip("10.0.0.200"), 24, 5_000, class_="container", is_new=True)
    refused = network.refusal(claim, InUseError)
    assert PRINTER in refused.message

    taken = network.answer(ClaimAddress("printer", ip("10.0.0.200"), 24, 5_000))

    assert isinstance(taken, Leased)
    assert taken.lease.labels[FOREIGN] == PRINTER


def test_a_block_contains_no_address_of_a_stranger() -> None:
    network = Network(Solo(), "10.0.0.20")

    found = network.answer(AllocateBlock("network", 27, None, 5_000))

    assert isinstance(found, Leased)
    assert str(found.lease.subnet) == "10.0.0.32/27"


def test_a_holder_keeps_its_address_whatever_answers_later() -> None:
    network = Network(Solo())
    address = allocate(network)
    network.unleased.add(ip(address))
    network.solo.wait(VALID_MS)
    network.look()

    assert allocate(network) == address


def test_an_address_that_somebody_takes_meanwhile_is_not_issued() -> None:
    network = Network(Solo())

    network.look({ip("10.0.0.1"): PRINTER})

    assert allocate(network) == "10.0.0.2"


def test_a_released_address_is_searched_again() -> None:
    network = Network(Solo(quarantine_ms=0))
    address = allocate(network)
    network.unleased.add(ip(address))
    network.solo.answer(Release("c1"))
    network.look()

    assert allocate(network, "c2") != address


def test_an_address_that_a_stranger_gave_up_is_tried_again() -> None:
    network = Network(Solo(), "10.0.0.1")
    network.unleased.clear()
    network.solo.wait(VALID_MS)
    network.look()

    assert allocate(network) == "10.0.0.1"


def test_conflicts_shows_who_answered_and_an_operator_can_accept_it() -> None:
    network = Network(Solo(), "10.0.0.1")
    (shown,) = network.solo.answer(ShowConflicts())["conflicts"]  # type: ignore[index, call-overload]
    assert shown["first"] == "10.0.0.1"
    assert shown["used_by"] == PRINTER

    network.solo.answer(Resolve(ip("10.0.0.1"), ip("10.0.0.1") + 1))

    assert allocate(network) == "10.0.0.1"
    assert network.solo.answer(ShowConflicts()) == {"conflicts": []}


def test_taking_an_address_accepts_no_answer() -> None:
    """The operator wants it kept for whoever has it."""
    network = Network(Solo(), "10.0.0.1")

    network.solo.refusal(Resolve(ip("10.0.0.1"), ip("10.0.0.1") + 1, take=True), NotFoundError)

    assert allocate(network) == "10.0.0.2"


@pytest.mark.feature("virtual")
def test_a_plan_with_a_virtual_address_of_a_stranger_is_refused_while_the_stranger_is_there() -> None:
    network = Network(Solo(), "10.0.0.50")
    plan = Plan(group={"web": Group(("10.0.0.50/24",))})

    network.refusal(Apply(plan), InUseError)
    network.unleased.clear()
    network.solo.wait(AGAIN_MS)
    network.answer(Apply(plan))


@pytest.mark.feature("virtual")
@pytest.mark.parametrize("is_heard_first", [False, True])
def test_the_host_of_a_deleted_group_is_not_remembered_as_a_stranger(is_heard_first: bool) -> None:
    network = Network(Solo(), near=(parse_cidr("192.0.2.0/24"),))
    plan, announced = Plan(group={"web": Group(("192.0.2.50/24",))}), {ip("192.0.2.50"): PRINTER}
    network.answer(Apply(plan))
    network.look(announced if is_heard_first else {})
    network.solo.peer.shared.change({"searched/web": "majority 192.0.2.50"})
    network.look({} if is_heard_first else announced)

    network.answer(Apply(Plan()))

    assert network.answer(ShowConflicts())["conflicts"] == []
    network.answer(Apply(plan))


@pytest.mark.feature("virtual")
def test_a_group_that_is_added_again_is_searched_for_although_it_was_deleted_before_its_start_was_heard() -> None:
    network = Network(Solo(), near=())
    network.solo.peer.shared.change({"searched/web": "majority 192.0.2.50"})
    network.answer(Apply(Plan(group={"web": Group(("192.0.2.50/24",))})))

    network.look({ip("192.0.2.50"): PRINTER})

    assert [one["used_by"] for one in network.answer(ShowConflicts())["conflicts"]] == [PRINTER]


@pytest.mark.feature("virtual")
def test_a_virtual_address_cannot_be_a_hosts_own() -> None:
    network = Network(Solo(), near=())
    network.look(needs={ip("192.0.2.1"): "its own address"})
    network.solo.wait(5_000)

    network.refusal(
        Apply(Plan(group={"web": Group(("192.0.2.1/24",))})), InUseError, "192.0.2.1 is used by me, as its own address"
    )


def test_a_gateway_is_no_address_that_a_container_has() -> None:
    network = Network(Solo(), near=())
    taken = allocate(network)

    network.refusal(Apply(Plan({"web": Pool("10.0.0.0/25", gateway=taken)})), InUseError, "c1")

    network.answer(Apply(Plan({"web": Pool("10.0.0.0/25", gateway="10.0.0.9")})))
    network.refusal(ClaimAddress("c2", ip("10.0.0.9"), 25, 5_000, class_="container", is_new=True), InUseError)


def test_a_container_that_answers_is_no_stranger() -> None:
    """The daemon watches free addresses, and hears a container as soon as that has one."""
    network = Network(Solo())
    address = ip(allocate(network))

    network.look({address: "02:42:00:00:00:01 on br0"})

    assert network.solo.answer(ShowConflicts()) == {"conflicts": []}
    network.answer(Release("c1"))
    again = network.answer(ClaimAddress("c1", address, 24, 5_000, class_="container", is_new=True))
    assert isinstance(again, Leased)


@pytest.mark.parametrize("use", ["its next hop", "its name server"])
def test_a_container_that_serves_the_hosts_can_start_again_and_nobody_else_gets_its_address(use: str) -> None:
    network = Network(Solo())
    network.look(needs={ip("10.0.0.1"): use})
    network.solo.wait(5_000)

    assert allocate(network) == "10.0.0.2"
    dns = network.answer(ClaimAddress("dns", ip("10.0.0.1"), 24, 5_000, class_="container", is_new=True))
    assert isinstance(dns, Leased)


def test_a_network_that_disappears_during_a_search_ends_that() -> None:
    network = Network(Solo())
    request = network.solo.ask(ClaimAddress("c1", ip("10.0.0.200"), 24, 5_000))
    network.near = ()

    network.look()

    assert isinstance(network.solo.answers[request], Leased)


def test_a_short_loss_of_the_link_forgets_no_stranger() -> None:
    network = Network(Solo(), "10.0.0.1")
    network.near = ()
    network.look()

    assert allocate(network) == "10.0.0.2"


def test_a_block_that_is_too_large_to_search_is_issued_at_once() -> None:
    network = Network(Solo("fd00::/64"), near=(parse_cidr("fd00::/64"),))

    assert isinstance(network.solo.answer(AllocateBlock("net", 80, None, 5_000)), Leased)


def test_addresses_whose_answers_were_accepted_are_issued() -> None:
    network = Network(Solo("10.0.0.0/29"), *(f"10.0.0.{number}" for number in range(1, 7)))
    network.solo.refusal(Resolve(ip("10.0.0.1"), ip("10.0.0.4")), NotFoundError)  # one at a time
    for number in (1, 2, 3):
        network.solo.answer(Resolve(ip(f"10.0.0.{number}"), ip(f"10.0.0.{number}") + 1))

    assert [allocate(network, holder) for holder in "abc"] == ["10.0.0.1", "10.0.0.2", "10.0.0.3"]


def test_a_range_that_is_full_of_strangers_says_so() -> None:
    network = Network(Solo("10.0.0.0/29"), *(f"10.0.0.{number}" for number in range(1, 7)))

    network.refusal(Allocate("c1", None, 5_000), NoSpaceError, "ringipam conflicts")

    status: Any = network.solo.answer(ShowStatus())
    assert status["ranges"][0]["free"] == 0
    [area] = network.solo.answer(ShowUsage(is_local=True))["usage"]
    assert (area["leased"], area["free"]) == (0, 0)


def test_a_range_whose_free_addresses_lie_in_a_block_is_shown_as_full() -> None:
    network = Network(Solo("10.0.0.0/28"), near=())
    assert isinstance(network.answer(AllocateBlock("bridge", 29, None, 5_000)), Leased)
    answers = [network.answer(Allocate(f"c{number}", None, 5_000), may_fail=NoSpaceError) for number in range(8)]
    assert isinstance(answers[-1], NoSpaceError)

    assert network.answer(ShowStatus())["state"] == "no_space"


def test_addresses_that_were_asked_for_by_name_prevent_no_new_block() -> None:
    solo = Solo("10.0.0.0/28")
    for number in range(1, 15):
        at = ip(f"10.0.0.{number}")
        assert isinstance(solo.answer(ClaimAddress(f"c{number}", at, 28, 5_000, class_="static")), Leased)
    for number in range(1, 15):
        solo.answer(Release(f"c{number}"))
    solo.refusal(AllocateBlock("net", 30, None, 5_000), NoSpaceError)  # they rest

    solo.wait(30_000)

    assert isinstance(solo.answer(AllocateBlock("net", 30, None, 5_000)), Leased)


def test_an_address_that_a_host_had_for_a_moment_only_is_free() -> None:
    """A network of containers was deleted, and its bridge had an address for a moment longer."""
    network = Network(Solo(), near=())
    network.look(needs={ip("10.0.0.1"): "its own address"})
    network.solo.wait(5_000)
    network.look(needs={})
    network.solo.wait(5_000)

    assert allocate(network) == "10.0.0.1"


def test_an_own_address_that_was_claimed_for_its_host_stays_with_that_when_the_host_is_removed() -> None:
    solo = Solo()
    solo.settings = replace(solo.settings, address="me:6783")
    network = Network(solo, near=())
    assert isinstance(network.answer(ClaimAddress("host-me", ip("10.0.0.1"), 24, 5_000)), Leased)

    network.look(needs={ip("10.0.0.1"): "its own address"})
    solo.wait(5_000)

    assert "10.0.0.1" in solo.peer.shared.contents[f"needs/{solo.settings.peer}"]


def test_the_own_address_of_another_host_cannot_be_claimed() -> None:
    solo = Solo()
    solo.link(B)
    said = '{"its own address":"10.0.0.1"}'
    solo.receive(B, Members((), (), (DocumentVersion(f"needs/{B}", 1, B, said),)))

    Network(solo, near=()).refusal(ClaimAddress("db", ip("10.0.0.1"), 24, 5_000), InUseError, name_of(B))


def test_a_device_that_was_found_is_remembered_until_its_network_can_be_searched_again() -> None:
    """The host reboots, and has no address of its own yet when its containers start."""
    network = Network(Solo(), "10.0.0.1")
    network.look()
    network.solo.wait(5_000)
    network.solo.restart()
    early = Network(network.solo, near=())

    assert allocate(early) == "10.0.0.2"
    later = Network(network.solo)  # the device is gone
    assert allocate(later, "c2") == "10.0.0.1"


def test_a_router_that_boots_more_slowly_than_the_host_keeps_its_address() -> None:
    network = Network(Solo(), near=())
    for _ in range(15):
        network.look(needs={ip("10.0.0.1"): "its next hop"})
        network.solo.wait(5_000)
    network.solo.restart()

    assert allocate(Network(network.solo, near=())) == "10.0.0.2"


def test_a_device_that_comes_later_and_says_nothing_is_found_within_a_minute() -> None:
    network = Network(Solo())
    network.unleased.add(ip("10.0.0.1"))
    for _ in range(12):
        network.solo.wait(5_000)
        network.look()

    assert allocate(network) == "10.0.0.2"


def test_a_gateway_whose_owner_is_silent_is_taken_only_if_a_host_has_it_already() -> None:
    world = world_of(checked=False)
    address = answer(world, "h2", Allocate("db", None, 5_000)).lease.at  # type: ignore[union-attr]
    answer(world, "h2", Release("db"))
    world.run_for(5_000)
    assert answer(world, "h1", CheckGateway(address)) == GatewayAllowed(is_certain=True, must_lease=True)

    world.crash("h2")
    refusal(world, "h1", CheckGateway(address), NotReadyError)

    submit(world, "h1", LookAround((), (), {address: OWN}, {}))
    world.run_for(5_000)
    for host in "h1", "h3":
        assert answer(world, host, CheckGateway(address)) == GatewayAllowed(is_certain=False)


@pytest.mark.parametrize(
    ("labels", "is_shared"),
    [
        ({VIA: "cni"}, False),
        ({VIA: "docker", ROLE: "gateway"}, False),
        ({VIA: "docker", ROLE: "shared-gateway"}, True),
    ],
)
def test_a_host_takes_the_own_gateway_of_another_only_if_it_has_it_already(
    labels: dict[str, str], is_shared: bool
) -> None:
    world = world_of(checked=False)
    leased = answer(world, "h2", Allocate("gateway:10.0.0.0/24", None, 5_000, "static", labels))
    assert isinstance(leased, Leased)
    check = CheckGateway(leased.lease.at)

    assert answer(world, "h2", check) == GatewayAllowed(is_certain=True)
    assert isinstance(answer_or_refusal(world, "h1", check), GatewayAllowed if is_shared else InUseError)

    submit(world, "h1", LookAround((), (), {check.address: OWN}, {}))
    world.run_for(5_000)
    assert answer(world, "h1", check) == GatewayAllowed(is_certain=True)


def test_a_host_takes_the_address_of_a_claimed_router_only_if_it_had_that_gateway_before() -> None:
    network = Network(Solo(), "10.0.0.9")
    assert isinstance(network.answer(ClaimAddress("router", ip("10.0.0.9"), 24, 5_000)), Leased)
    network.refusal(CheckGateway(ip("10.0.0.9")), InUseError)

    network.look(needs={ip("10.0.0.9"): OWN})
    network.solo.wait(5_000)

    assert network.answer(CheckGateway(ip("10.0.0.9"))) == GatewayAllowed(is_certain=True)


@pytest.mark.parametrize("answers", [PRINTER, ""])
def test_a_device_that_another_host_has_recorded_is_not_listed_as_one_without_a_lease(answers: str) -> None:
    world, address = world_of(checked=False), ip("10.0.0.9")
    submit(world, "h1", LookAround((NEAR,), answers={address: PRINTER}))
    assert len(answer(world, "h1", ShowConflicts())["conflicts"]) == 1

    submit(world, "h2", LookAround((NEAR,)))
    submit(world, "h2", ClaimAddress("user:ann", address, 24, 5_000))
    world.run_for(1_000)
    submit(world, "h2", LookAround((NEAR,), answers={address: answers}))
    world.run_for(1_000)

    assert len(answer(world, "h1", ShowConflicts())["conflicts"]) == (not answers)


def test_a_search_during_a_partition_does_not_count_after_it() -> None:
    solo = Solo()
    solo.peer.state.members.learn([Member(B, "", 1, Health.DEAD, ())], B)
    network = Network(solo)
    network.unleased.add(ip("10.0.0.1"))

    solo.peer.state.members.learn([Member(B, "", 2, Health.ALIVE, ())], B)

    assert allocate(network) == "10.0.0.2"


def test_a_search_that_began_during_a_partition_is_repeated() -> None:
    solo = Solo()
    solo.peer.state.members.learn([Member(B, "", 1, Health.DEAD, ())], B)
    network = Network(solo, "10.0.0.1", near=())
    network.near = (NEAR,)
    request = solo.ask(LookAround(network.near))
    solo.wait(0)

    solo.peer.state.members.learn([Member(B, "", 2, Health.ALIVE, ())], B)
    solo.submit(LookAround(network.near, is_searching=True))
    network.look(dict.fromkeys(solo.answers[request].search, ""))

    assert allocate(network) == "10.0.0.2"


def test_a_guest_that_answers_inside_a_block_can_be_claimed() -> None:
    network = Network(Solo())
    network.answer(AllocateBlock("net", 28, parse_cidr("10.0.0.144/28"), 5_000))
    network.unleased.add(address := ip("10.0.0.146"))
    for _ in range(14):
        network.solo.wait(5_000)
        network.look()
    network.refusal(ClaimAddress("new", address, 28, 5_000, is_new=True), InUseError, PRINTER)
    assert network.answer(ShowConflicts())["conflicts"] == []

    assert network.answer(ClaimAddress("vm", address, 28, 5_000)).lease.at == address
