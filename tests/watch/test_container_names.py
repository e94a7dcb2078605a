"""The names and the health of an engine's containers are followed for DNS."""

from pathlib import Path

import pytest
import trio
from playing import FakeEngine, event

from ringipam.model.address import parse_address
from ringipam.runtimes.last_names import FILE
from ringipam.runtimes.names import LOOK_S, UNKNOWN_S, ContainerNames

WEB, ADDRESS = "a" * 64, "10.32.0.7"
LIST = "/containers/json"


@pytest.fixture(autouse=True)
def behind_veths(monkeypatch: pytest.MonkeyPatch) -> set[int]:
    """Replaces the kernel, which has the container at first."""
    there = {parse_address(ADDRESS)}
    monkeypatch.setattr("ringipam.runtimes.names.addresses_behind_veths", lambda: there)
    monkeypatch.setattr("ringipam.runtimes.names._may_have_containers", lambda socket: bool(there))
    return there


async def followed(engine: FakeEngine, nursery: trio.Nursery) -> list[bool]:
    """Start a container. Returns a growing list of whether it was reported as unhealthy."""
    engine.states[WEB] = "running"
    engine.addresses[WEB] = ADDRESS
    reports: list[bool] = []

    def note(names) -> None:
        reports.append(names[parse_address(ADDRESS)].is_unhealthy)

    nursery.start_soon(ContainerNames([engine.path], engine.path.parent).follow, note)
    await trio.sleep(5)
    return reports


async def test_a_change_of_health_is_noted_at_once(engine: FakeEngine, clock, nursery: trio.Nursery) -> None:
    reports = await followed(engine, nursery)

    engine.unhealthy.add(WEB)
    await engine.say(event(WEB, "health_status: unhealthy"))
    await trio.sleep(0.1)
    assert reports == [False, True]

    engine.unhealthy.clear()
    await engine.say(event(WEB, "start"))
    await trio.sleep(0.3)
    assert reports == [False, True, False]


async def test_a_result_that_is_stored_after_its_event_is_noted(engine: FakeEngine, clock, nursery) -> None:
    reports = await followed(engine, nursery)

    await engine.say(event(WEB, "health_status"))
    await trio.sleep(0.1)
    engine.unhealthy.add(WEB)
    await trio.sleep(0.4)

    assert reports == [False, True]


async def test_podmans_event_of_each_check_costs_no_whole_list(engine: FakeEngine, clock, nursery) -> None:
    reports = await followed(engine, nursery)
    lists = engine.asked.count(LIST)

    for _ in range(5):
        await engine.say(event(WEB, "health_status"))
        await trio.sleep(1)

    assert (engine.asked.count(LIST), reports) == (lists, [False])


async def test_an_unhealthy_container_is_never_reported_as_healthy_first(engine: FakeEngine, clock, nursery) -> None:
    engine.unhealthy.add(WEB)

    assert await followed(engine, nursery) == [True]


async def test_a_lost_event_about_health_is_made_up_for(engine: FakeEngine, clock, nursery: trio.Nursery) -> None:
    reports = await followed(engine, nursery)

    engine.unhealthy.add(WEB)
    await trio.sleep(LOOK_S)

    assert reports == [False, True]


async def run_once(engine: FakeEngine, seconds: float = 5) -> list[dict[int, bool]]:
    """Play one run of the daemon. Returns each report, as whether the container at each address is unhealthy."""
    reports: list[dict[int, bool]] = []

    def note(names) -> None:
        reports.append({address: endpoint.is_unhealthy for address, endpoint in names.items()})

    with trio.move_on_after(seconds):
        await ContainerNames([engine.path], engine.path.parent).follow(note)
    return reports


def start_web(engine: FakeEngine) -> None:
    engine.states[WEB] = "running"
    engine.addresses[WEB] = ADDRESS


def fail(engine: FakeEngine) -> None:
    engine.instead[LIST] = 500, b"{}"


async def test_stored_names_hold_while_the_container_outlives_its_engine(engine, clock, behind_veths) -> None:
    start_web(engine)
    engine.unhealthy.add(WEB)
    await run_once(engine)

    fail(engine)
    assert await run_once(engine) == [{parse_address(ADDRESS): True}]

    behind_veths.clear()
    assert await run_once(engine) == [{}]


async def test_stored_names_hold_while_the_engine_hangs(engine: FakeEngine, clock, monkeypatch) -> None:
    start_web(engine)
    await run_once(engine)

    monkeypatch.setattr(engine, "_answer", lambda path, target: trio.sleep_forever())

    assert await run_once(engine) == [{parse_address(ADDRESS): False}]


async def test_the_names_of_an_earlier_boot_are_not_used(engine: FakeEngine, clock, monkeypatch) -> None:
    start_web(engine)
    await run_once(engine)

    fail(engine)
    monkeypatch.setattr("ringipam.runtimes.last_names.boot_id", lambda: "the next boot")

    assert await run_once(engine) == [{}]


async def test_without_stored_names_nothing_is_reported_before_the_engine_answers(engine, clock, nursery) -> None:
    fail(engine)
    reports = await followed(engine, nursery)
    assert reports == []

    engine.instead.clear()
    await engine.say(event(WEB, "start"))
    await trio.sleep(1)
    assert reports == [False]


async def test_an_engine_that_never_answers_is_awaited_only_once(engine: FakeEngine, clock, tmp_path: Path) -> None:
    (tmp_path / FILE).write_text("damaged")
    fail(engine)

    assert await run_once(engine) == []
    assert await run_once(engine, UNKNOWN_S + 1) == [{}]
    assert await run_once(engine) == [{}]
