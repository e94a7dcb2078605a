"""Errors about ranges: hosts without any, options that fit no range of the ring, and ranges that cannot be added."""

from dataclasses import replace

import pytest
from support.holders import allocate_all
from support.solo import Solo
from support.verbs import answer, lose_disk, submit

from ringipam.api.cluster import AddRange, Prime, RemovePeers
from ringipam.api.leases import Allocate, Leased
from ringipam.api.views import ShowStatus
from ringipam.core.wire.claims import Claim, Segment
from ringipam.core.wire.rounds import AskRemoval
from ringipam.errors import NotReadyError, OutOfRangeError, RequestError
from ringipam.model.address import parse_cidr, parse_range
from ringipam.model.config import Config
from sim.assembly import World

OTHER = "other.00000000bbbb"
PLACE = "other:6783"


def test_hosts_without_ranges_that_list_each_other_form_no_ring() -> None:
    solo = Solo("", None, (PLACE,))
    solo.link(OTHER, "", dialled=PLACE, observer=True)

    asked = solo.ask(Prime(5_000))
    solo.wait(6_000)

    assert solo.peer.cluster == ""
    answer = solo.answers[asked]
    assert isinstance(answer, NotReadyError)
    assert "no --iprange, and waits for a link to a host that has a ring" in answer.message


def test_a_default_subnet_that_no_range_of_the_ring_has_is_named_and_the_other_ranges_serve() -> None:
    solo = Solo("10.0.0.0/24")
    solo.settings = replace(solo.settings, ranges=(), subnet=parse_cidr("192.168.0.0/24"))
    solo.restart()

    refused, status = solo.refusal(Allocate("c1", None, 5_000), OutOfRangeError), solo.answer(ShowStatus())

    assert isinstance(refused, OutOfRangeError)
    assert refused.message == "--subnet 192.168.0.0/24 does not lie inside 10.0.0.0/24: restart this daemon without it"
    assert isinstance(status, dict)
    assert (status["state"], status["reason"]) == ("electing", refused.message)
    assert str(solo.allocate("c1", "10.0.0.0/24").address) == "10.0.0.1"


def test_a_member_says_who_adds_a_range_and_speaks_of_no_removal() -> None:
    solo = Solo("10.0.0.0/24")
    solo.link(OTHER)
    new = parse_cidr("10.1.0.0/24").range
    solo.receive(OTHER, AskRemoval(1, (), False, *new, (new,), b"", 0))

    status = solo.answer(ShowStatus())

    assert isinstance(status, dict)
    (warning,) = [text for text in status["warnings"] if OTHER in text]
    assert warning.startswith(f"{OTHER} is adding a range")


@pytest.mark.parametrize("text", ["0.0.0.0/0", "127.0.0.0/24", "224.0.0.0/8", "128.0.0.0/1", "ff00::/16"])
def test_a_range_that_no_container_can_use_is_refused_as_it_would_stay_for_good(text: str) -> None:
    with pytest.raises(RequestError, match="that no container can have"):
        parse_range(text)


@pytest.mark.parametrize("option", [{"exclude": ("host2:6783",)}, {"subnet": "banana"}])
def test_options_are_read_without_an_iprange_too(option: dict[str, str]) -> None:
    with pytest.raises(RequestError, match="not an IP address"):
        Config(peers=("host2",), **option)  # type: ignore[arg-type]


def test_an_allocation_that_follows_at_once_on_a_new_range_waits_until_that_is_issued() -> None:
    world = World(hosts=3, init="consensus=3")
    world.run_for(2_000)
    submit(world, "h1", Allocate("first", None, 5_000))
    world.run_for(8_000)
    new = parse_cidr("10.1.0.0/24")
    added = world.ask("h2", AddRange(new, 5_000))
    while added.answer is None:
        world.run_for(1)

    asked = world.ask("h2", Allocate("web", new, 5_000))
    world.run_for(1_000)

    assert isinstance(asked.answer, Leased), asked.answer


def test_status_does_not_ask_for_a_witness_once_the_new_peer_owns_addresses() -> None:
    world = World(hosts=2, init="consensus=2", address_range="10.0.0.0/28", copies=1, checked=False)
    answer(world, "h1", Allocate("first", None, 10_000))
    world.run_for(5_000)
    host = world.hosts["h1"]
    old = host.settings.peer
    lose_disk(world, "h1", run_ms=20_000)
    assert "second member" in answer(world, "h1", ShowStatus())["reason"]
    allocate_all(world, "h2")

    answer(world, "h1", RemovePeers((old,), 30_000, off=True))

    assert "second member" not in answer(world, "h1", ShowStatus())["reason"]


def test_a_request_does_not_time_out_if_the_range_was_added_while_it_gave_way() -> None:
    """Strict seed 921."""
    solo, new = Solo(), parse_cidr("10.1.0.0/24")
    solo.link(OTHER)
    solo.peer._rounds._paused_until_ms = solo.now + 9_000
    asked = solo.ask(AddRange(new, 1_000))

    solo.peer.state.ranges.learn([new])
    solo.peer.state.possession.join([Segment(*new.range, Claim(1, 1, OTHER, OTHER))], OTHER)
    solo.wait(1_000)

    assert type(solo.answers[asked]) is RequestError
    assert "was not added" not in solo.answers[asked].message
