"""A host keeps the addresses that it searches for on behalf of a waiting request."""

from support.peers import B
from support.solo import Solo, granted, request
from support.strangers import Network, allocate

from ringipam.api.host import LookAround
from ringipam.api.leases import Allocate, Leased, Release
from ringipam.core.wire.space import Denial, Denied


def searching() -> Network:
    """The host has two addresses, and has just learned that it can search their network."""
    network = Network(Solo("10.0.0.0/30"), near=())
    network.solo.link(B)
    network.solo.peer.state.unleased.heard((network.solo.settings.ranges[0],), (), {}, lambda _: False)
    return network


def test_another_host_has_to_wait_while_a_request_here_waits_for_the_search() -> None:
    solo = searching().solo
    waiting = solo.ask(Allocate("c1", None, 5_000))
    assert waiting not in solo.answers

    answers = solo.receive(B, request(1, solo))

    assert [answer.reason for answer in answers if isinstance(answer, Denied)] == [Denial.NOT_YET]
    network = Network(solo, near=solo.settings.ranges)
    network.solo.wait(200)
    assert isinstance(solo.answers[waiting], Leased)
    assert granted(solo.receive(B, request(2, solo))).segments


def test_a_search_for_which_nobody_waits_keeps_nothing() -> None:
    solo = searching().solo

    assert granted(solo.receive(B, request(1, solo))).segments


def test_one_search_serves_all_requests_that_wait_for_resting_addresses() -> None:
    network = Network(Solo("10.0.0.0/29"))
    solo = network.solo
    for number in range(6):
        allocate(network, f"old{number}")
    for number in range(6):
        solo.answer(Release(f"old{number}"))
    waiting = [solo.ask(Allocate(f"new{number}", None, 5_000)) for number in range(4)]

    answers = {}
    for _ in range(2):  # the first search began when only one request waited
        search = solo.answer(LookAround(network.near, (), {}, answers)).search
        answers = dict.fromkeys(search, "")
    solo.submit(LookAround(network.near, (), {}, answers))

    assert all(isinstance(solo.answers.get(one), Leased) for one in waiting)
