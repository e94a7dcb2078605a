"""The names and the health of an engine's containers are followed for DNS."""

import trio
from playing import FakeEngine, event

from ringipam.model.address import parse_address
from ringipam.runtimes.names import LOOK_S, ContainerNames

WEB, ADDRESS = "a" * 64, "10.32.0.7"
LIST = "/containers/json"


async def followed(engine: FakeEngine, nursery: trio.Nursery) -> list[bool]:
    """Start a container. Returns a growing list of whether it was reported as unhealthy."""
    engine.states[WEB] = "running"
    engine.addresses[WEB] = ADDRESS
    reports: list[bool] = []

    def note(names) -> None:
        reports.append(names[parse_address(ADDRESS)].is_unhealthy)

    nursery.start_soon(ContainerNames([engine.path]).follow, note)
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
