"""Names cost few messages, also if hosts are silent or busy (docs/design/features.md)."""

from collections import Counter
from itertools import pairwise
from typing import NamedTuple

import pytest
from support.verbs import answer, restart, submit, until, warnings

from ringipam.api.leases import Allocate, ClaimAddress
from ringipam.core.links.routing import FLOOD_MAX, LINKED_WANTED
from ringipam.core.settings import name_of
from ringipam.core.wire.links import RecallQuery
from ringipam.core.wire.members import Ack, Ping
from ringipam.features.dns import publisher, subscriber
from ringipam.features.dns.messages import NamesChanged, NamesPage, NamesWanted
from ringipam.features.dns.requests import AwaitNamesWanted, ServeNames
from sim.assembly import World
from sim.measure.mesh import mesh

pytestmark = pytest.mark.long


DOMAIN = "weave.local"
MANY = FLOOD_MAX + 4


class Sent(NamedTuple):
    source: str
    target: str
    """The host that it is meant for, which may lie behind a relay."""
    at_ms: int
    body: object


def recorded(world: World, kind: type) -> list[Sent]:
    """Return a list that gets all further messages of a kind, once for each link that they pass."""
    found = []

    def note(source: str, neighbour: str, message: object, at_ms: int, arrival_ms: int | None) -> None:
        if isinstance(getattr(message, "body", None), kind):
            found.append(Sent(source, name_of(message.target) or neighbour, at_ms, message.body))

    world.network.on_send = note
    return found


def linked(hosts: int) -> World:
    world = mesh(1, hosts, hosts)
    world.run_for(publisher.START_MS)
    return world


def with_unlinked_pair() -> World:
    """Many hosts, of which only h1 and h2 have no link."""
    world = mesh(1, MANY, MANY)
    world.cut("h1", "h2")
    world.run_for(publisher.START_MS)
    return world


def serve(world: World, host: str):
    return answer(world, host, ServeNames(DOMAIN)).lookups


def start(world: World, host: str, number: int) -> str:
    """Start a container without waiting, and return its name."""
    name, share = f"{host}-{number}", world.hosts[host].peer.possessed()[0]
    submit(world, host, ClaimAddress(name, share.start + 1 + number, 8, 1_000))
    return name


def drop_answers(world: World) -> None:
    world.network.unsaid = frozenset({NamesChanged, NamesPage})


@pytest.mark.parametrize(("hosts", "pauses_s"), [(3, [1, 2, 4, 5, 5, 5]), (MANY, [4, 8, 10])])
def test_questions_to_a_silent_host_slow_down(hosts: int, pauses_s: list[int]) -> None:
    world = linked(hosts)
    drop_answers(world)
    sent = recorded(world, NamesWanted)

    serve(world, "h1")
    world.run_for(23_000)

    times_ms = [question.at_ms for question in sent if question.target == "h2"]
    assert [round((later - earlier) / 1_000) for earlier, later in pairwise(times_ms)] == pauses_s


def test_a_host_that_stays_silent_is_named_until_it_answers() -> None:
    world = linked(3)
    drop_answers(world)
    serve(world, "h1")
    world.run_for(13_000)
    assert "DNS lacks the names of h2, h3" in warnings(world, "h1")

    world.network.unsaid = frozenset()
    world.run_for(subscriber.POLL_MS)

    assert "DNS" not in warnings(world, "h1")


def test_no_question_to_a_silent_host_goes_through_all_neighbours() -> None:
    world = with_unlinked_pair()
    drop_answers(world)
    sent = recorded(world, NamesWanted)

    serve(world, "h1")
    world.run_for(20_000)

    copies = Counter(question.at_ms for question in sent if (question.source, question.target) == ("h1", "h2"))
    first, *repeats = copies.values()
    assert first <= LINKED_WANTED
    assert repeats == [subscriber.REPEAT_RELAYS, subscriber.REPEAT_RELAYS]


def test_no_push_to_a_host_that_has_just_stopped_goes_through_all_neighbours() -> None:
    world = linked(MANY)
    serve(world, "h1")
    world.run_for(1_000)
    sent = recorded(world, NamesChanged)

    world.crash("h1")
    for number in range(8):
        world.run_for(publisher.PUSH_MS)
        start(world, "h2", number)
    world.run_for(publisher.PUSH_MS)

    copies = Counter(push.body.version for push in sent if push.source == "h2")
    assert list(copies.values())[-2:] == [LINKED_WANTED, LINKED_WANTED]


def test_a_name_reaches_a_host_without_a_link_within_two_seconds() -> None:
    world = with_unlinked_pair()
    lookups = serve(world, "h1")
    until(world, lambda: lookups.is_complete, subscriber.COMPLETE_MS - 1_000)
    sent = recorded(world, NamesChanged)

    name = start(world, "h2", 1)

    until(world, lambda: bool(lookups.addresses(name)), 2_000)
    assert len([push for push in sent if push.body.added]) == 2, "it takes one relay"


def test_polls_cause_no_pushes() -> None:
    world, lookups = linked(10), []
    for host in world.hosts:
        lookups.append(serve(world, host))
        world.run_for(subscriber.POLL_MS // 10)
    sent = recorded(world, NamesChanged)

    names = []
    for number in range(50):
        names.append(start(world, "h1", number))
        world.run_for(100)
    world.run_for(publisher.PUSH_MS)

    versions = {push.body.version for push in sent if push.body.added}
    assert len(versions) <= 1 + 5_000 // publisher.PUSH_MS
    assert all(lookup.addresses(name) for lookup in lookups for name in names)


def test_a_question_that_waits_for_the_engines_is_answered_without_a_repeat() -> None:
    world = linked(MANY)
    submit(world, "h2", AwaitNamesWanted(True))
    sent = recorded(world, NamesPage)
    serve(world, "h1")
    world.run_for(500)
    world.network.unsaid = frozenset({NamesWanted})
    assert "h2" not in {page.source for page in sent}

    world.run_for(publisher.ENGINES_MS)

    assert "h2" in {page.source for page in sent}


def test_a_host_that_has_restarted_is_asked_as_soon_as_it_has_a_link() -> None:
    world = linked(MANY)
    serve(world, "h1")
    world.run_for(1_000)
    sent = recorded(world, NamesWanted)

    restart(world, "h2")
    world.run_for(1_500)

    assert {question.target for question in sent} == {"h2"}


@pytest.mark.parametrize("lost", [{RecallQuery}, {Ping, Ack}], ids=["by a probe", "by its question"])
def test_a_name_of_a_restarted_host_reaches_a_host_without_a_link_within_two_seconds(lost: set[type]) -> None:
    world = with_unlinked_pair()
    lookups = serve(world, "h1")
    until(world, lambda: lookups.is_complete, subscriber.COMPLETE_MS)
    world.network.unsaid = frozenset({NamesWanted})
    world.run_for(2 * subscriber.POLL_MS)  # two questions are lost, so the next pause is long
    world.network.unsaid = frozenset(lost)

    restart(world, "h2")
    world.run_for(publisher.START_MS)
    name = start(world, "h2", 1)

    until(world, lambda: bool(lookups.addresses(name)), 2_000)


@pytest.mark.beyond_ci
@pytest.mark.slow
def test_twenty_hosts_join_forty_busy_ones_and_none_is_accused() -> None:
    """Each event takes 6 ms, as if sixty daemons shared two cores."""
    world = World(1, 3, "10.32.0.0/12", "consensus=3", copies=2, checked=False)
    answer(world, "h1", Allocate("first", None, 9_000))
    for number in range(4, 41):
        world.add_host(f"h{number}", "observer", ["h1", "h2", "h3"]).start()
        world.run_for(300)
    lookups = [serve(world, host) for host in world.hosts]
    world.run_for(8_000)

    newcomers = [f"h{number}" for number in range(41, 61)]
    for host in newcomers:
        world.add_host(host, "observer", ["h1", "h2", "h3"]).start()
        lookups.append(serve(world, host))
    for host in world.hosts.values():
        host.lag_ms = 6
        submit(world, host.name, Allocate(host.name, None, 30_000))
    sent = recorded(world, NamesWanted)
    world.run_for(20_000)

    assert all(lookup.addresses(host) for lookup in lookups for host in world.hosts)
    assert not [text for *_, text in world.logged if "cannot be reached" in text]
    assert len(sent) < 2 * (60 * 59 - 40 * 39), "two messages for each new subscription"
