"""What a host says and does about addresses that another one may use too."""

from unittest.mock import ANY

import pytest
from support.disputes import confirm
from support.lost_memory import HALF, entry, owner_of_all, removed, sent_position, status
from support.peers import B, C
from support.rings import ring_of
from support.solo import ME, Solo, claim, ip
from support.verbs import submit, until

from ringipam.api.cluster import Rejoin, RemovePeers, Resolve
from ringipam.api.leases import Allocate, Leased
from ringipam.core.conflicts.disputes import REPEAT_MS, TELL_INTERVAL_MS
from ringipam.core.events import Persist
from ringipam.core.wire.gossip import Rumour
from ringipam.core.wire.members import Ack, Ping
from ringipam.core.wire.space import Dispute, Disputed
from ringipam.errors import NotFoundError, RequestTimeoutError
from ringipam.model.address import Range


def test_a_fenced_host_tells_owners_which_of_their_addresses_it_leases_and_then_seldom() -> None:
    solo = removed()
    solo.sent.clear()
    solo.wait(11_000)
    reports = [body for body in solo.sent_to(B) if isinstance(body, Dispute)]
    assert len(reports) >= 2
    leased = {lease.at for lease in solo.peer.leases.values()}
    assert {address for start, end in reports[-1].ranges for address in range(start, end)} == leased

    confirm(solo, B, reports[-1])
    solo.sent.clear()
    solo.wait(REPEAT_MS - TELL_INTERVAL_MS - 1_000)

    assert [body for body in solo.sent_to(B) if isinstance(body, Dispute)] == []


def test_an_owner_issues_nothing_that_a_fenced_host_leases_and_that_is_durable_before_it_says_so() -> None:
    solo = owner_of_all()

    answers = solo.receive(B, Dispute(7, (Range(ip("10.0.0.1"), ip("10.0.0.3")),), ""))

    assert answers == [Disputed(7, ANY)]
    assert isinstance(solo.effects[0], Persist)
    solo.restart()
    assert str(solo.allocate("web").address) == "10.0.0.3"
    assert "addresses in doubt" in str(status(solo)["warnings"]) or "in doubt" in str(status(solo)["warnings"])


def doubted() -> Solo:
    solo = owner_of_all()
    solo.receive(B, Dispute(7, (Range(ip("10.0.0.1"), ip("10.0.0.5")),), ""))
    return solo


def test_what_an_operator_resolves_is_issued_again_and_the_rest_stays_in_doubt() -> None:
    solo = doubted()

    answer = solo.answer(Resolve(ip("10.0.0.2"), ip("10.0.0.4")))

    assert answer == {"resolved": ["10.0.0.2", "10.0.0.3"], "waits_for": ["b"]}
    solo.hear(B)
    assert sorted(solo.stored.conflicts) == [
        (ip("10.0.0.1"), ip("10.0.0.2")),
        (ip("10.0.0.4"), ip("10.0.0.5")),
    ]
    assert any(owned.start <= ip("10.0.0.2") < owned.end for owned in solo.peer.possessed())
    assert isinstance(solo.answer(claim("web", "10.0.0.2", 28)), Leased)


def test_resolving_where_nothing_is_in_doubt_is_an_error() -> None:
    doubted().refusal(Resolve(ip("10.0.0.9"), ip("10.0.0.10")), NotFoundError)


@pytest.mark.parametrize(("take", "owner", "size"), [(False, B, 8), (True, ME, 9)])
def test_resolving_leaves_ownership_to_the_ring_unless_this_host_takes_it(take: bool, owner: str, size: int) -> None:
    """It takes only the address that it leases."""
    solo = owner_of_all()
    assert isinstance(solo.answer(claim("web", "10.0.0.8", 28)), Leased)
    solo.receive(B, Rumour(1, (entry(HALF, B, C, 9),), ()))
    assert solo.stored.conflicts

    solo.answer(Resolve(*HALF, take=take))
    solo.link(C)
    solo.hear(B, C)

    assert solo.peer.ring is not None
    assert solo.peer.ring.at(HALF.start).owner == owner
    assert solo.peer.ring.at(HALF.start).epoch == int(take), "an epoch of its own beats whatever was written"
    assert solo.stored.conflicts == {}
    assert sum(owned.size for owned in solo.peer.possessed()) == size


def test_an_answer_to_a_probe_tells_how_far_the_history_has_come() -> None:
    solo = owner_of_all()
    sent_position(solo)

    answers = [answer for answer in solo.receive(B, Ping(3)) if isinstance(answer, Ack)]

    assert [answer.position is not None for answer in answers] == [True]


def test_a_host_that_begins_anew_keeps_its_addresses_if_its_former_self_is_removed_before_it_is_back() -> None:
    world = ring_of(3, checked=False)
    h3 = world.hosts["h3"]
    leased = [world.ask("h3", Allocate(f"c{number}", None, 5_000)) for number in range(5)]
    world.run_for(1_000)
    held = {str(request.answer.lease.address) for request in leased if isinstance(request.answer, Leased)}
    earlier = h3.disk.read()
    submit(world, "h3", Allocate("later", None, 5_000))
    world.run_for(5_000)
    world.crash("h3")
    world.went_back(h3, earlier, "its disk was put back")
    world.restart("h3")
    until(world, lambda: bool(h3.fenced), 10_000)
    former = h3.settings.peer
    world.network.weather.delay_ms = (0, 0)  # so that the last messages of its former identity arrive
    submit(world, "h3", Rejoin())
    until(world, lambda: h3.settings.peer != former, 5_000)
    h3.wanted = False  # h3 stays down for the rest of the test
    world.run_for(10_000)

    removal = world.ask("h1", RemovePeers((former,), 30_000, off=True))
    fresh = [world.ask(at, Allocate(f"{at}-{number}", None, 70_000)) for at in ("h1", "h2") for number in range(130)]
    world.run_for(75_000)

    assert isinstance(removal.answer, RequestTimeoutError), removal.answer
    assert f"{h3.settings.peer} has been unreachable" in removal.answer.message
    issued = {str(request.answer.lease.address) for request in fresh if isinstance(request.answer, Leased)}
    assert len(held) == 5
    assert issued
    assert not issued & held
