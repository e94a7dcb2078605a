"""Both clients follow the events of a real daemon, and say when they have missed some."""

import asyncio
import logging
import threading
from contextlib import asynccontextmanager
from io import StringIO
from itertools import islice
from types import SimpleNamespace

import pytest
import trio
from process import ALONE

from ringipam import AsyncClient, Client, DaemonUnreachableError, RequestError
from ringipam.api.events import ShowEvents
from ringipam.features.page.host import _events
from ringipam.host.journal import RECENT_MAX, Journal
from ringipam.server.surface import serve_api
from ringipam.server.v1 import daemon_view

pytestmark = pytest.mark.feature("page")


def read_up_to(events, kind):
    """Return the events up to the first of a kind."""
    seen = []
    for event in islice(events, 200):
        seen.append(event)
        if event["kind"] == kind:
            return seen
    raise AssertionError(seen)


def test_a_client_sees_a_change_and_a_restart_and_then_all_new_events(daemon, request):
    bound = threading.Timer(120, daemon.kill)  # without its daemon, the iterator ends
    bound.start()
    request.addfinalizer(bound.cancel)
    daemon.options = ALONE
    with daemon.start() as client:
        client.prime()
        events = client.events(interval=0.02)
        first = next(events)
        daemon.kill()
        daemon.start().close()
        *before, restart = read_up_to(events, "restart")
        client.apply({"pool": {"web": {"cidr": "10.32.1.0/24"}}})
        after = read_up_to(events, "plan")

        assert [one["number"] for one in (first, *before)] == list(range(1, len(before) + 2))
        assert (restart["number"], restart["level"]) == (0, "warning")
        assert [one["number"] for one in after] == list(range(1, len(after) + 1))
        assert "added pool web" in after[-1]["text"]
        assert list(client.events(follow=False))[: len(after)] == after

    async def under_asyncio():
        async with AsyncClient(daemon.socket) as client:
            return [event async for event in client.events(after[-1]["number"] - 1, follow=False)]

    assert asyncio.run(under_asyncio())[0] == after[-1]


class Log:
    """The daemon's journal and its route, with as many lines as a test wants."""

    def __init__(self):
        self.journal = Journal(StringIO(), "text")

    def write(self, count):
        for _ in range(count):
            self.journal.emit(logging.makeLogRecord({"msg": "a line", "levelno": logging.INFO}))

    @asynccontextmanager
    async def served(self, path, run="1"):
        async def show(request):
            return await _events(SimpleNamespace(log=self.journal.recent), "2027-01-04T09:00:00Z", run, request)

        async with serve_api(None, path, None, "0", more=[daemon_view(ShowEvents, show)]):
            yield


@pytest.fixture
async def client(tmp_path):
    async with AsyncClient(tmp_path / "s") as client:
        yield client


async def take(events, count):
    with trio.fail_after(60):
        return [((event := await anext(events))["kind"], event["number"]) for _ in range(count)]


async def test_events_that_the_daemon_has_dropped_are_one_gap(client, tmp_path):
    log = Log()
    log.write(2)
    async with log.served(tmp_path / "s"):
        events = client.events(interval=0.01)
        assert await take(events, 2) == [("", 1), ("", 2)]
        log.write(RECENT_MAX)
        assert await take(events, RECENT_MAX) == [("", number) for number in range(3, 503)]
        log.write(RECENT_MAX + 7)

        gap = await anext(events)
        assert (gap["kind"], gap["number"], gap["text"].split()[:2]) == ("gap", 509, ["missed", "7"])
        assert await take(events, 1) == [("", 510)]
        assert await take(client.events(), 1) == [("", 510)], "a new watch has missed nothing"
        assert await take(client.events(100), 2) == [("gap", 509), ("", 510)]
        assert await take(client.events(5_000), 3) == [("restart", 0), ("gap", 509), ("", 510)]


async def test_a_restart_is_noticed_even_if_the_new_numbers_are_higher(client, tmp_path):
    old, new, events = Log(), Log(), client.events(interval=0.01)
    old.write(1)
    new.write(3)

    async with old.served(tmp_path / "s", "1"):
        assert await take(events, 1) == [("", 1)]
    with trio.move_on_after(0.1):  # it waits for the daemon
        pytest.fail(await anext(events))
    async with new.served(tmp_path / "s", "2"):
        assert await take(events, 4) == [("restart", 0), ("", 1), ("", 2), ("", 3)]


async def test_only_new_events_can_be_asked_for_and_a_cancelled_wait_loses_none(client, tmp_path):
    log, events = Log(), client.events(None, interval=0.01)
    log.write(2)
    async with log.served(tmp_path / "s"):
        for _ in range(1_000):
            with trio.move_on_after(0.05):
                pytest.fail(await anext(events))
            if events._run:
                break
        log.write(1)

        assert await take(events, 1) == [("", 3)]


async def test_a_daemon_that_stays_away_ends_the_watch(client, tmp_path):
    log, events = Log(), client.events(interval=0.01, timeout=0.05)
    log.write(1)
    async with log.served(tmp_path / "s"):
        assert await take(events, 1) == [("", 1)]

    for watch in events, client.events(timeout=3_600):  # the second has never had an answer
        with pytest.raises(DaemonUnreachableError):
            await take(watch, 1)


@pytest.mark.parametrize("wrong", [{"after": -1}, {"after": "1"}, {"interval": 0}, {"timeout": 0}, {"follow": "no"}])
def test_wrong_arguments_are_refused_before_the_first_event(tmp_path, wrong):
    with pytest.raises(RequestError):
        Client(tmp_path / "s").events(**wrong)
