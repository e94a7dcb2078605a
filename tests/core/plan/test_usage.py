"""`usage` never shows more than a range or pool has, says how old its figures are, and asks only when it is asked."""

from collections import Counter
from typing import Any

import pytest
from support.verbs import answer, until
from support.worlds import world_of

from ringipam.api.cluster import Apply
from ringipam.api.leases import Allocate, AllocateBlock, ClaimAddress, Leased, Release
from ringipam.api.views import ShowPeers, ShowStatus, ShowUsage
from ringipam.core.plan.areas import fitted
from ringipam.core.plan.census import KEPT_MS, SILENT_MS
from ringipam.core.wire.links import Envelope, Message
from ringipam.core.wire.members import AreaUsage, UsageFound, UsageQuery
from ringipam.model.address import parse_address, parse_cidr
from ringipam.model.plan import Plan, Pool
from sim.assembly import World

RANGE, DB = "10.0.0.0/16", Pool("10.0.200.0/24")
"""The pool lies in the part of one founder."""


def with_pool(world: World | None = None, pool: Pool = DB) -> World:
    world = world or world_of(hosts=3, address_range=RANGE)
    answer(world, "h1", Apply(Plan({"db": pool})))
    world.run_for(5_000)
    return world


def take(world: World, host: str, count: int, first: int = 0) -> None:
    for number in range(first, first + count):
        assert isinstance(answer(world, host, Allocate(f"{host}-{number}", None, 5_000, pool="db")), Leased)


def usage(world: World, host: str = "h1", pool: str = "db", *, is_local: bool = False) -> Any:
    found: Any = answer(world, host, ShowUsage(is_local))
    [area] = [area for area in found["usage"] if area["pool"] == pool]
    return area


def counts(shown: Any) -> tuple[int, int, int]:
    return shown["leased"], shown["resting"], shown["free"]


def by_host(area: Any, field: str) -> dict[str, Any]:
    return {host["host"]: host[field] for host in area["hosts"]}


def watch_messages(world: World) -> Counter[type]:
    sent: Counter[type] = Counter()

    def note(source: str, target: str, message: Message, now: int, arrives: int | None) -> None:
        sent[type(message.body if isinstance(message, Envelope) else message)] += 1

    world.network.on_send = note
    return sent


# ── never too much ───────────────────────────────────────────────────────────────────────────────


def test_no_host_counts_an_address_twice_while_a_pool_is_handed_around() -> None:
    world = with_pool()

    for number in range(60):
        take(world, "h1" if number < 40 else "h2", 1, number)
        for host in world.hosts:
            assert sum(counts(usage(world, host, is_local=True))) <= 254
            assert sum(counts(usage(world, host))) <= 254


def test_status_and_peers_show_no_more_free_addresses_than_there_are() -> None:
    world = world_of(hosts=3)

    for number in range(150):
        answer(world, "h1", Allocate(f"c{number}", None, 5_000))
        status: Any = answer(world, "h1", ShowStatus())
        peers: Any = answer(world, "h1", ShowPeers())
        assert status["range_free"] + status["leases"] <= 254
        assert all(peer["free"] <= peer["owned"] for peer in peers["peers"])


def test_a_new_pool_is_not_counted_in_its_range_too() -> None:
    world = world_of(hosts=3)
    world.crash("h3")
    answer(world, "h1", Apply(Plan({"db": Pool("10.0.0.128/25")})))

    assert sum(counts(usage(world, pool=""))) == 127
    assert sum(counts(usage(world))) <= 126
    assert usage(world)["age_s"] is None


def test_the_first_and_last_address_of_a_range_are_not_free() -> None:
    assert counts(usage(world_of(hosts=3), pool="")) == (1, 0, 253)


def test_leases_of_addresses_that_are_never_issued_take_nothing_from_the_free_ones() -> None:
    world = with_pool(pool=Pool(DB.cidr, exclude=("10.0.200.128/28",)))
    for last in 130, 131:
        claim = ClaimAddress(f"static:p{last}", parse_address(f"10.0.200.{last}"), 24, 5_000)
        assert isinstance(answer(world, "h2", claim), Leased)
    assert isinstance(answer(world, "h2", AllocateBlock("net", 28, None, 5_000, pool="db")), Leased)
    world.run_for(15_000)

    own = [counts(usage(world, host, is_local=True)) for host in world.hosts]

    assert own == [counts(usage(world))] * 3
    assert own[0][0] == 2 + 16
    assert own[0][2] in (254 - 16 - 16, 254 - 16 - 15), "the block may have the first or last address"


@pytest.mark.parametrize(
    ("reported", "owned", "shown"),
    [
        ((10, 2, 116, 0), (128, 0), (10, 2, 116)),
        ((10, 2, 116, 0), (96, 1), (10, 2, 84)),
        ((10, 2, 116, 0), (11, 0), (10, 1, 0)),
        ((10, 2, 116, 0), (4, 0), (4, 0, 0)),
        ((10, 0, 120, 3), (127, 16), (10, 0, 120)),
        ((10, 0, 0, 0), (0, 128), (10, 0, 0)),
        ((1, 0, 0, 99), (8, 8), (1, 0, 0)),
    ],
)
def test_figures_are_cut_down_to_what_their_host_owns(reported: Any, owned: Any, shown: Any) -> None:
    assert fitted(AreaUsage(parse_cidr(RANGE), *reported), *owned)[1:4] == shown


# ── right when somebody asks ─────────────────────────────────────────────────────────────────────


def test_leases_and_rests_of_other_hosts_are_counted_at_once() -> None:
    world = with_pool()
    take(world, "h2", 5)
    take(world, "h3", 3)
    answer(world, "h3", Release("h3-0"))
    world.run_for(500)

    area = usage(world)

    assert (counts(area), area["age_s"]) == ((7, 1, 246), 0)
    assert by_host(area, "leased").items() >= {("h2", 5), ("h3", 2)}
    assert set(by_host(area, "age_s").values()) == {0}


def test_a_silent_host_is_shown_with_its_last_answer_and_the_age_of_that() -> None:
    world = with_pool()
    take(world, "h3", 3)
    usage(world)
    world.cut("h1", "h3")
    world.cut("h2", "h3")
    world.run_for(100)
    began = world.loop.now

    silent = usage(world)
    waited_ms = world.loop.now - began
    world.run_for(KEPT_MS)
    gone = usage(world)

    assert waited_ms <= SILENT_MS + 100
    assert (counts(silent), silent["age_s"]) == ((3, 0, 251), 1)
    assert (counts(gone), gone["age_s"], by_host(gone, "reachable")["h3"]) == ((3, 0, 251), 121, False)


def test_a_record_that_came_after_the_last_answer_takes_its_place() -> None:
    world = with_pool()
    usage(world)
    take(world, "h3", 3)
    world.run_for(15_000)
    world.crash("h3")

    area = usage(world)

    assert counts(area) == (3, 0, 251)
    assert 1 <= area["age_s"] <= 17


def test_the_age_is_not_known_of_a_record_that_arrives_after_the_end_of_its_host() -> None:
    world = with_pool()
    take(world, "h3", 3)
    world.run_for(15_000)
    world.crash("h3")
    world.crash("h1")
    world.run_for(30_000)
    world.restart("h1")
    world.run_for(10_000)

    area = usage(world)

    assert (area["leased"], area["age_s"], by_host(area, "age_s")["h3"]) == (3, None, None)


# ── quiet ────────────────────────────────────────────────────────────────────────────────────────


def test_status_and_metrics_ask_nobody() -> None:
    world = with_pool()
    sent = watch_messages(world)

    for _ in range(5):
        answer(world, "h1", ShowStatus())
        area = usage(world, pool="", is_local=True)
        world.run_for(15_000)

    assert sent[UsageQuery] == 0
    assert list(by_host(area, "free")) == ["h1"]


def test_requests_at_the_same_time_share_one_round() -> None:
    world = with_pool()
    sent = watch_messages(world)

    requests = [world.ask("h1", ShowUsage()) for _ in range(10)]
    until(world, lambda: not any(request.open for request in requests), 1_000)
    usage(world)

    assert (sent[UsageQuery], sent[UsageFound]) == (2, 2)
