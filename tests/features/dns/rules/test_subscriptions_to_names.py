"""Names are subscribed to: they cost nothing that grows at rest, and what is lost is repaired (docs/dns.md)."""

from collections import Counter
from typing import Any

import pytest
from support.holders import leased
from support.verbs import answer, cut_off, restart, submit, until
from support.worlds import with_old_host, world_of

from ringipam.api.leases import Allocate, ClaimAddress, Release
from ringipam.core.links.routing import FLOOD_MAX
from ringipam.core.timers import SLOW_MS
from ringipam.features.dns import audience, messages, subscriber
from ringipam.features.dns.requests import NameContainers, ServeNames, ShowNames
from sim.assembly import World
from sim.measure.mesh import mesh

DOMAIN = "weave.local"
MANY = FLOOD_MAX + 4
SETTLED_MS = 45_500
"""It ends between two ticks, when no message is under way."""
MINUTE_MS = 60_000


def serve(world: World, *hosts: str) -> list:
    return [answer(world, host, ServeNames(DOMAIN)).lookups for host in hosts or world.hosts]


def at_rest(hosts: int, *serving: str, unlinked: bool = False) -> tuple[World, list]:
    """With `unlinked`, h1 and h2 reach each other only by relays."""
    world = world_of(hosts, address_range="10.0.0.0/16", checked=False)
    if unlinked:
        world.cut("h1", "h2")
    lookups = serve(world, *serving)
    world.run_for(SETTLED_MS)
    return world, lookups


def start(world: World, host: str, name: str = "web") -> None:
    submit(world, host, Allocate(name, None, 5_000))


def counted(world: World) -> Counter[str]:
    """Return a counter of the further messages about names that each host receives, also as a relay."""
    received: Counter[str] = Counter()

    def note(source: str, neighbour: str, message: object, at_ms: int, arrival_ms: int | None) -> None:
        if type(getattr(message, "body", None)).__module__ == messages.__name__:
            received[neighbour] += 1

    world.network.on_send = note
    return received


def is_publishing(world: World, host: str) -> bool:
    return bool(world.hosts[host].peer.state.leases.on_change)


@pytest.mark.long
@pytest.mark.parametrize("hosts", [3, MANY])
def test_at_rest_each_host_gets_four_messages_a_minute_and_is_calm(hosts: int) -> None:
    world, _ = at_rest(hosts)
    received = counted(world)

    world.run_for(MINUTE_MS)

    assert received == dict.fromkeys(world.hosts, 4)
    assert all(host.peer.is_calm for host in world.hosts.values())


@pytest.mark.long
@pytest.mark.parametrize("hosts", [3, MANY])
def test_the_only_host_with_dns_gets_two_messages_a_minute(hosts: int) -> None:
    world, _ = at_rest(hosts, "h1")
    received = counted(world)

    world.run_for(MINUTE_MS)

    assert (received["h1"], received.total()) == (2, 4)


def test_a_new_name_costs_each_host_one_message_and_leaves_it_calm() -> None:
    world, lookups = at_rest(6)
    received = counted(world)

    start(world, "h2")
    answer(world, "h2", NameContainers({}))
    answer(world, "h1", ShowNames())
    world.run_for(2_000)
    assert all(lookup.addresses("web") for lookup in lookups)
    assert all(host.peer.is_calm for name, host in world.hosts.items() if name != "h2")
    world.run_for(MINUTE_MS - 2_000)

    assert received == dict.fromkeys(world.hosts, 4 + 1) | {"h2": 4}


@pytest.mark.beyond_ci
@pytest.mark.slow
def test_among_a_hundred_hosts_only_relays_add_messages() -> None:
    """Nearly half of the pairs have no link. `-s` shows the counts."""
    world = mesh(1, 100, 100)
    world.run_for(3_000)
    lookups = serve(world)
    world.run_for(SETTLED_MS)
    received = counted(world)
    world.run_for(MINUTE_MS)
    in_a_minute = received.total()

    began_ms = world.loop.now
    submit(world, "h2", ClaimAddress("web", world.hosts["h2"].peer.possessed()[0].start + 1, 8, 1_000))
    until(world, lambda: all(lookup.addresses("web") for lookup in lookups), 2_000, 10)
    took_ms = world.loop.now - began_ms
    world.run_for(MINUTE_MS - took_ms)
    for_the_name = received.total() - 2 * in_a_minute

    print(f"{in_a_minute} messages in a minute at rest; a name takes {for_the_name} messages and {took_ms} ms")
    assert in_a_minute <= 1.6 * 4 * 100
    assert for_the_name <= 1.6 * 99


@pytest.mark.long
@pytest.mark.parametrize("serving", [1, 4, 8], ids=["one has DNS", "half", "all"])
@pytest.mark.parametrize("lost", [1, 3, 8])
def test_a_lost_push_is_repaired_within_a_minute(serving: int, lost: int) -> None:
    world, lookups = at_rest(8, *(f"h{number + 1}" for number in range(serving)))
    for _ in range(min(lost, serving, 7)):
        world.network.drop_next(messages.NamesChanged)

    start(world, "h8")
    world.run_for(200)
    assert not all(lookup.addresses("web") for lookup in lookups)

    until(world, lambda: all(lookup.addresses("web") for lookup in lookups), MINUTE_MS - 200, 500)


def test_a_push_that_overtakes_the_whole_table_is_fetched_in_the_next_tick() -> None:
    world, _ = at_rest(3, "h3")
    send = world.network.send

    def delay_pages(link: int, message: Any) -> None:
        is_page = isinstance(getattr(message, "body", None), messages.NamesPage)
        world.loop.after(300 if is_page else 0, send, link, message)

    world.network.send = delay_pages
    (lookup,) = serve(world, "h1")
    world.run_for(100)
    start(world, "h2")

    until(world, lambda: bool(lookup.addresses("web")), 2_000)


def test_a_restart_that_one_host_has_missed_is_repaired_within_a_minute(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subscriber.Subscriber, "may_have_restarted", lambda *arguments: None)
    world, lookups = at_rest(4, "h1", "h3", unlinked=True)

    restart(world, "h2", run_ms=4_000)
    start(world, "h2")
    world.run_for(200)
    assert [bool(lookup.addresses("web")) for lookup in lookups] == [False, True]

    until(world, lambda: bool(lookups[0].addresses("web")), MINUTE_MS - 4_200, 500)


@pytest.mark.long
def test_pushes_find_one_relay_after_the_link_has_ended() -> None:
    world, (lookup,) = at_rest(MANY, "h1")
    world.cut("h1", "h2")
    world.run_for(4_000)
    start(world, "h2", "first")
    world.run_for(1_000)
    received = counted(world)

    start(world, "h2", "second")
    until(world, lambda: bool(lookup.addresses("second")), 2_000)

    assert received.total() == 2


def test_a_subscription_lapses_while_its_host_is_cut_off_and_is_renewed_afterwards() -> None:
    world, (lookup,) = at_rest(3, "h1")

    cut_off(world, "h1", run_ms=2 * audience.WANTED_MS)
    assert not is_publishing(world, "h2")
    start(world, "h2")
    world.run_for(2 * SLOW_MS)
    world.network.mend_all()

    until(world, lambda: bool(lookup.addresses("web")), 15_000)


@pytest.mark.parametrize("still_ms", [14_000, 90_000])
def test_a_host_that_has_stood_still_gets_what_it_has_missed(still_ms: int) -> None:
    world, (lookup,) = at_rest(3, "h1")

    world.hosts["h1"].paused_until = world.loop.now + still_ms
    world.run_for(still_ms - 500)
    start(world, "h2")
    world.run_for(500)

    until(world, lambda: bool(lookup.addresses("web")), 5_000)


@pytest.mark.parametrize("unlinked", [False, True])
def test_a_subscription_ends_if_its_host_restarts_without_dns(unlinked: bool) -> None:
    world, _ = at_rest(3, "h1", unlinked=unlinked)
    assert is_publishing(world, "h2")

    restart(world, "h1", run_ms=2 * audience.REMIND_MS)
    assert not is_publishing(world, "h2")

    received = counted(world)
    world.run_for(MINUTE_MS)
    assert not received


def test_a_subscription_ends_if_its_host_is_reachable_but_never_answers() -> None:
    world, _ = at_rest(3, "h1")
    world.network.unsaid = frozenset({messages.NamesWanted})

    start(world, "h2")
    world.run_for(MINUTE_MS)
    assert not is_publishing(world, "h2")

    world.run_for(audience.REMINDERS_MAX * audience.REMIND_MS)
    received = counted(world)
    world.run_for(MINUTE_MS)
    assert not received


@pytest.mark.long
def test_a_host_of_the_release_before_gets_and_gives_names() -> None:
    """h1 reaches the old host by a relay, h2 by a link."""
    world = with_old_host()
    lookups = serve(world)
    world.run_for(2 * SLOW_MS)

    addresses = {host: leased(answer(world, host, Allocate(f"on-{host}", None, 5_000))).at for host in world.hosts}
    world.run_for(2_000)
    assert all(lookup.addresses(f"on-{host}") == {addresses[host]} for lookup in lookups for host in world.hosts)

    for host in world.hosts:
        answer(world, host, Release(f"on-{host}"))
    world.run_for(2_000)
    assert not any(lookup.addresses(f"on-{host}") for lookup in lookups for host in world.hosts)


def test_a_host_whose_questions_name_no_subscription_polls_and_gets_the_names(monkeypatch: pytest.MonkeyPatch) -> None:
    asked = audience.Audience.asked
    monkeypatch.setattr(audience.Audience, "asked", lambda part, asker, _, **more: asked(part, asker, 0, **more))
    world, (lookups,) = at_rest(3, "h1")
    received = counted(world)
    world.run_for(MINUTE_MS)
    assert received["h2"] >= MINUTE_MS // subscriber.POLL_MS - 1

    address = leased(answer(world, "h2", Allocate("web", None, 5_000))).at

    until(world, lambda: lookups.addresses("web") == {address}, 2_000)
