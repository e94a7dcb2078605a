"""Which time-outs `NoSpaceIsTrue` counts as a false lack of space, and what a time-out says during a search."""

import pytest
from support.holders import leased
from support.verbs import answer, submit
from support.worlds import world_of

from ringipam.api.host import LookAround, ToSearch
from ringipam.api.leases import Allocate, ClaimAddress, Leased
from ringipam.core.unleased.addresses import UnleasedAddresses
from ringipam.errors import RequestTimeoutError
from sim.actors.strangers import NETWORK, SEARCH_MS
from sim.assembly import World
from sim.checkers import Violation
from sim.checkers.base import Checker
from sim.checkers.leases.truth import SETTLED_MS, NoSpaceIsTrue
from sim.mutants import applied
from sim.world.requests import Request


class Searcher(Checker):
    """The daemon of h1, in a network without other devices."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.searches = 0
        world.watch(self)
        self.look([])

    def look(self, searched: list[int]) -> None:
        self.searches += bool(searched)
        submit(self.world, "h1", LookAround((NETWORK,), (), {}, dict.fromkeys(searched, "")))

    def answered(self, request: Request) -> None:
        if isinstance(request.answer, ToSearch):
            self.world.loop.after(SEARCH_MS if request.answer.search else 0, self.look, list(request.answer.search))


def nearly_full(*, searches: bool) -> World:
    """No host has more than two free addresses. So each grant has one address."""
    world = world_of(hosts=10, copies=0, address_range=str(NETWORK), checked=False)
    for address in range(*NETWORK.issuable):
        owner = next(
            host for host in world.hosts.values() if host.peer.state.possession.possesses(address, address + 1)
        )
        is_spared = owner.name != "h1" and owner.peer.space.count_free(*NETWORK.issuable) <= 2
        if not is_spared and owner.peer.state.leases.at(address) is None:
            leased(answer(world, owner.name, ClaimAddress(f"at-{address}", address, 27, 5_000)))
    world.watch(NoSpaceIsTrue(world))
    if searches:
        Searcher(world)
    world.run_for(SETTLED_MS + 1_000)
    return world


def ten_at_once(world: World, timeout_ms: int) -> list[object]:
    requests = [world.ask("h1", Allocate(f"c{number}", None, timeout_ms)) for number in range(10)]
    world.run_for(timeout_ms + 100)
    return [request.answer for request in requests]


@pytest.mark.long
@pytest.mark.parametrize(("searches", "timeout_ms"), [(False, 1_000), (True, 2_000)])
def test_ten_requests_get_the_last_addresses_of_other_hosts(searches: bool, timeout_ms: int) -> None:
    answers = ten_at_once(nearly_full(searches=searches), timeout_ms)

    assert all(isinstance(one, Leased) for one in answers), answers


def test_a_request_whose_second_passes_in_searches_for_devices_says_so_and_is_no_violation() -> None:
    world = nearly_full(searches=True)

    first, *_, last = ten_at_once(world, 1_000)

    assert isinstance(first, Leased)
    assert isinstance(last, RequestTimeoutError)
    assert "still checks that no other device uses" in str(last)
    assert "no free address" not in str(last)
    assert leased(answer(world, "h1", Allocate("c9", None, 1_000)))


def test_searches_do_not_excuse_a_refusal() -> None:
    world = nearly_full(searches=True)

    with applied("no-space-while-searching"), pytest.raises(Violation, match="NoSpaceIsTrue"):
        ten_at_once(world, 1_000)


def test_a_search_does_not_excuse_a_time_out_that_it_does_not_explain() -> None:
    world = nearly_full(searches=False)
    for donor in world.hosts.keys() - {"h1"}:
        world.network.slow("h1", donor, 3_000)
    searcher = Searcher(world)

    with pytest.raises(Violation, match=r"NoSpaceIsTrue.*within 2 s"):
        ten_at_once(world, 2_000)
    assert searcher.searches


def test_a_search_that_never_ends_excuses_no_long_time_out(monkeypatch: pytest.MonkeyPatch) -> None:
    world, heard = nearly_full(searches=True), UnleasedAddresses.heard

    def deaf(self, near, bridged, answers, *more, **named):
        return heard(self, near, bridged, {}, *more, **named)

    monkeypatch.setattr(UnleasedAddresses, "heard", deaf)
    ten_at_once(world, 1_000)  # h1 gets free addresses, whose search never ends

    with pytest.raises(Violation, match=r"NoSpaceIsTrue.*still checks"):
        answer(world, "h1", Allocate("late", None, 5_000))
