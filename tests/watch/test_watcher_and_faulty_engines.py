"""The watcher with an engine whose events are missed, or that answers wrongly or not at all (docs/watcher.md)."""

import logging
from pathlib import Path

import pytest
import trio
from asking import FakeNode
from playing import FakeEngine, event
from support.watching import AT_ONCE, LONG, C, D, allocate, held, started, watching
from trio.testing import MockClock

from ringipam.api.leases import Release
from ringipam.runtimes import apiclient
from ringipam.runtimes.watch.watcher import CHECK_INTERVAL_S, GRACE_S, RETRY_S, open_watcher

pytestmark = pytest.mark.long


# ── missed events ────────────────────────────────────────────────────────────────────────────────


async def test_another_engine_that_takes_the_place_of_one_without_events_is_noticed(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    engine.instead["/events"] = (500, b'{"message":"no events"}')
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        await trio.sleep(LONG)

        engine.root = "/var/lib/containers/storage"
        engine.states = {D: "running"}
        await allocate(watcher, D)
        await trio.sleep(LONG)
        assert held(book) == {C, D}

        engine.root = "/var/lib/docker"
        engine.states = {C: "running"}
        await trio.sleep(LONG)
        assert held(book) == {C, D}


async def test_what_went_while_the_daemon_was_down_is_released_when_it_is_back(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    async with watching(book, engine) as watcher:
        for container in (C, D):
            await started(engine, watcher, container)

    del engine.states[C]
    engine.states[D] = "exited"
    async with watching(book, engine):
        at_once = held(book)
        await trio.sleep(GRACE_S + 1)

    assert at_once == {D}
    assert held(book) == set()


async def test_a_container_that_was_only_created_and_asked_for_is_remembered_as_well(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    async with watching(book, engine) as watcher:
        await engine.happen(C, "create", "created")
        await trio.sleep(AT_ONCE)
        await allocate(watcher, C)
        await trio.sleep(AT_ONCE)

    del engine.states[C]
    async with watching(book, engine):
        assert held(book) == set()


async def test_what_went_while_the_engine_was_down_is_released_when_it_is_back(
    clock: MockClock, tmp_path: Path, book: FakeNode
) -> None:
    engine = FakeEngine(tmp_path / "s")
    async with open_watcher(book, [engine.path], tmp_path) as watcher:
        async with engine.playing():
            await trio.sleep(RETRY_S + 1)
            for container in (C, D):
                await started(engine, watcher, container)
        await trio.sleep(LONG)
        while_away = held(book)

        del engine.states[C]
        async with engine.playing():
            await trio.sleep(RETRY_S + 1)

    assert while_away == {C, D}
    assert held(book) == {D}


async def test_a_grace_does_not_end_while_the_engine_is_down(clock: MockClock, tmp_path: Path, book: FakeNode) -> None:
    engine = FakeEngine(tmp_path / "s")
    async with open_watcher(book, [engine.path], tmp_path) as watcher:
        async with engine.playing():
            await trio.sleep(RETRY_S + 1)
            await started(engine, watcher)
            await engine.happen(C, "die", "exited")
        await trio.sleep(LONG)

        async with engine.playing():
            await trio.sleep(RETRY_S + GRACE_S - 2)
            assert held(book) == {C}
            await engine.happen(C, "start", "running")
            await trio.sleep(LONG)

    assert held(book) == {C}


async def test_the_next_check_makes_up_for_a_lost_event(clock: MockClock, engine: FakeEngine, book: FakeNode) -> None:
    """If an event is lost, the next check releases the address."""
    async with watching(book, engine) as watcher:
        await started(engine, watcher)

        del engine.states[C]
        await trio.sleep(CHECK_INTERVAL_S + 1)

    assert held(book) == set()


async def test_a_container_that_the_list_lacks_and_the_engine_knows_keeps_its_address(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)

        engine.instead["/containers/json"] = (200, b"[]")
        await trio.sleep(LONG)

    assert held(book) == {C}


@pytest.mark.parametrize("events", [(500, b'{"message":"events backend none"}'), (200, b"")])
async def test_an_engine_without_events_is_watched_by_its_list(
    clock: MockClock, engine: FakeEngine, book: FakeNode, caplog: pytest.LogCaptureFixture, events: tuple[int, bytes]
) -> None:
    engine.instead["/events"] = events
    async with watching(book, engine) as watcher:
        engine.states[C] = "running"
        await trio.sleep(CHECK_INTERVAL_S + 10)
        await allocate(watcher, C)
        del engine.states[C]
        await trio.sleep(CHECK_INTERVAL_S + 10)

    assert held(book) == set()
    assert "sends no events" in caplog.text


async def test_an_engine_that_begins_its_stream_with_the_first_event_is_watched(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    engine.heads_at_once = False
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        await engine.happen(C, "remove")
        await trio.sleep(AT_ONCE)

        assert held(book) == set()


# ── wrong answers, and engines that do not answer ────────────────────────────────────────────────


@pytest.mark.parametrize(
    "said",
    [
        b"garbage\n",
        b"\x00\xff\n",
        b"[1, 2]\n",
        b"null\n",
        b"[" * 100_000 + b"\n",
        event(C, "die")[:40] + b"\n",
        b'{"pad": "' + b"x" * apiclient.LINE_SIZE_MAX + b'"}\n',
    ],
)
async def test_a_line_that_is_no_event_ends_the_stream_and_nothing_is_lost_by_it(
    clock: MockClock, engine: FakeEngine, book: FakeNode, said: bytes
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        await started(engine, watcher, D)

        await engine.say(said)
        del engine.states[C]
        await trio.sleep(RETRY_S + 1)

        assert held(book) == {D}
        assert engine.listeners == 1
        assert watcher.notices() == []


@pytest.mark.parametrize(
    "said",
    [
        b"{}\n",
        b'{"Type": "container", "Action": "die"}\n',
        b'{"Type": "container", "Action": "destroy", "Actor": {"ID": 7}}\n',
        b'{"Type": "container", "Action": "destroy", "Actor": {"ID": "n"}}\n',
        event(C, "destroy").replace(b'"Type": "container"', b'"Type": "network"'),
        event(C, "exec_die"),
        event(C, "health_status: unhealthy"),
        event(C, "kill") + event(C, "stop") + event(C, "pause") + event(C, "oom") + event(C, "cleanup"),
        b"\n\r\n",
    ],
)
async def test_events_about_anything_else_change_nothing(
    clock: MockClock, engine: FakeEngine, book: FakeNode, said: bytes
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        engine.asked.clear()

        await engine.say(said)
        await trio.sleep(GRACE_S + 1)

        assert held(book) == {C}
        assert not [target for target in engine.asked if target.startswith("/events")]  # the stream is still open


async def test_an_event_may_come_in_pieces(clock: MockClock, engine: FakeEngine, book: FakeNode) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        del engine.states[C]

        for byte in event(C, "destroy"):
            await engine.say(bytes([byte]))
        await trio.sleep(AT_ONCE)

        assert held(book) == set()


WRONG = [
    (500, b"internal error"),
    (404, b"nothing here"),
    (200, b""),
    (200, b"null"),
    (200, b'{"error": "x"}'),
    (200, b'[{"Id": "%b"}]' % C.encode()),
    (200, b'[{"Id": "short", "State": "running"}]'),
    (200, b'{"Id": "%b", "State": {"Status": "exited"}}' % D.encode()),
    (200, b"[" * 100_000),
]
ASKED = ("/info", "/containers/json", f"/containers/{C}/json")


@pytest.mark.parametrize(
    ("path", "answer"),
    # An engine answers 404 if a container is gone.
    [(path, answer) for path in ASKED for answer in WRONG if not (path == ASKED[2] and answer[0] == 404)],
)
async def test_an_answer_that_is_not_understood_releases_nothing(
    clock: MockClock, engine: FakeEngine, book: FakeNode, path: str, answer: tuple[int, bytes]
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)

        engine.instead[path] = answer
        engine.states = {D: "running"}
        await engine.say(event(C, "die"))
        await engine.hang_up()
        await trio.sleep(LONG)
        unsure = held(book)
        notices = watcher.notices()

        engine.instead.clear()
        await trio.sleep(RETRY_S + CHECK_INTERVAL_S)

        assert unsure == {C}
        assert [notice.startswith(f"the containers of {engine.path} are not watched: ") for notice in notices] == [True]
        assert held(book) == set()
        assert watcher.notices() == []


async def test_an_engine_that_does_not_answer_releases_nothing_and_is_named(
    clock: MockClock, engine: FakeEngine, book: FakeNode
) -> None:
    async with watching(book, engine) as watcher:
        await started(engine, watcher)

        engine.holding = trio.Event()
        await engine.happen(C, "die", "exited")
        await trio.sleep(GRACE_S + apiclient.TIMEOUT_S + 1)

        assert held(book) == {C}
        assert "no answer within 30 s" in watcher.notices()[0]


async def test_an_engine_that_is_not_there_is_no_news_and_one_that_comes_is_watched(
    clock: MockClock, tmp_path: Path, book: FakeNode, caplog: pytest.LogCaptureFixture
) -> None:
    """A missing engine is not reported. It is watched as soon as it starts."""
    caplog.set_level(logging.INFO)
    engine = FakeEngine(tmp_path / "s")
    engine.states[C] = "running"
    async with open_watcher(book, [engine.path, tmp_path / "never"], tmp_path) as watcher:
        await trio.sleep(LONG)
        silence = (caplog.text, watcher.notices())
        async with engine.playing():
            await trio.sleep(RETRY_S + 1)
            await allocate(watcher, C)
            await engine.happen(C, "destroy")
            await trio.sleep(AT_ONCE)
            assert held(book) == set()

    assert silence == ("", [])
    assert "watching the containers of" in caplog.text


async def test_a_socket_nobody_listens_at_is_named_once(
    clock: MockClock, engine: FakeEngine, book: FakeNode, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    dead = trio.socket.socket(trio.socket.AF_UNIX)
    await dead.bind(str(tmp_path / "dead"))
    dead.close()
    async with open_watcher(book, [tmp_path / "dead"], tmp_path) as watcher:
        await trio.sleep(LONG)

        assert watcher.notices() == [
            f"the containers of {tmp_path}/dead are not watched: cannot connect: Connection refused"
        ]
    assert len(caplog.records) == 1


@pytest.mark.parametrize(
    ("path", "other"),
    [("/networks/none", b'{"Id":"2e"}'), ("/info", b'{"DockerRootDir":"/var/lib/docker","Driver":"vfs"}')],
)
async def test_an_engine_that_starts_without_its_data_ends_no_lease(
    clock: MockClock, engine: FakeEngine, book: FakeNode, path: str, other: bytes
) -> None:
    engine.instead["/networks/none"] = 200, b'{"Id":"1f"}'
    async with watching(book, engine) as watcher:
        await started(engine, watcher)
        await trio.sleep(RETRY_S)
    engine.instead[path] = 200, other
    engine.states.clear()

    async with watching(book, engine) as watcher:
        await trio.sleep(LONG)

        assert held(book) == {C}
        assert C in watcher.notices()[0]
        await book.ask(Release(C))
        await trio.sleep(LONG)
        assert watcher.notices() == []
    assert C not in (engine.path.parent / "watched.json").read_text()


@pytest.mark.parametrize("later", [(403, b""), (200, b'{"Id":"1f"}')])
async def test_a_container_that_was_seen_without_an_id_of_the_data_ends_as_usual(
    clock: MockClock, engine: FakeEngine, book: FakeNode, later: tuple[int, bytes]
) -> None:
    engine.instead["/networks/none"] = 403, b""
    async with watching(book, engine) as watcher:
        await started(engine, watcher)

        engine.instead["/networks/none"] = later
        engine.states.clear()
        await trio.sleep(LONG)

    assert held(book) == set()
