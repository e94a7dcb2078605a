"""When the loop that keeps rules in place looks. The clock is simulated, and a socket stands in for the kernel's."""

import socket
from collections.abc import Iterator, Sequence
from contextlib import suppress

import pytest
import trio

from ringipam.host.upkeep import running
from ringipam.kernel.filter.loop import Pace, keep_looking
from ringipam.node.watches import Watch

LOOK_S, END_S = 1, 30
"""How long each look takes, and each test."""
STEADY = Pace(least_s=4, most_s=4, retry_s=20)
type Pair = tuple[socket.socket, socket.socket]


@pytest.fixture
def pairs() -> Iterator[list[Pair]]:
    """Two connections. The loop listens at the first socket of each."""
    first, second = (socket.socketpair(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) for _ in range(2))
    with first[0], first[1], second[0], second[1]:
        yield [first, second]


async def looks(pace: Pace, pairs: Sequence[Pair], events: dict[int, str], *, is_done: bool = True) -> list[float]:
    """Return when the looks begin. `events` says at which second "news" or a "notice" arrives."""
    news = Watch()
    begun: list[float] = []
    start_s = trio.current_time()

    async def look() -> bool:
        begun.append(trio.current_time() - start_s)
        for listener, _ in pairs:
            with suppress(BlockingIOError):
                listener.recv(1)
        await trio.sleep(LOOK_S)
        return is_done

    async with running(lambda: keep_looking(look, pace, news, lambda: [None, *(pair[0] for pair in pairs)])):
        for second, event in events.items():
            await trio.sleep_until(start_s + second)
            if event == "news":
                news.wake()
            else:
                pairs[-1][1].send(b"x")
        await trio.sleep_until(start_s + END_S)
    return begun


@pytest.mark.parametrize("sockets", [1, 2])
async def test_only_news_and_notices_cause_a_look(autojump_clock, pairs: list[Pair], sockets: int) -> None:
    assert await looks(STEADY, pairs[:sockets], {10: "news", 20: "notice"}) == [0, 10, 20]


@pytest.mark.parametrize(
    ("pause", "event", "expected"),
    [
        ("after a look", "news", [0, 5, 20]),
        ("after a look", "notice", [0, 5, 20]),
        ("until news", "news", [0, 2, 20]),
        ("until news", "notice", [0, 5, 20]),
        ("before a look", "notice", [0, 6, 24]),
    ],
)
async def test_a_pace_says_what_waits_for_the_pause(
    autojump_clock, pairs: list[Pair], pause, event: str, expected: list[int]
) -> None:
    assert await looks(STEADY._replace(pause=pause), pairs, {2: event, 20: event}) == expected


@pytest.mark.parametrize(("idle_share", "pause_s"), [(1, 2), (5, 5), (20, 8)])
async def test_the_pause_follows_the_look_within_bounds(
    autojump_clock, pairs: list[Pair], idle_share: int, pause_s: int
) -> None:
    pace = Pace(least_s=2, most_s=8, idle_share=idle_share)

    assert await looks(pace, pairs, {2: "notice"}) == [0, LOOK_S + pause_s]


async def test_a_failed_look_is_repeated_although_nothing_changes(autojump_clock, pairs: list[Pair]) -> None:
    assert await looks(STEADY, pairs, {}, is_done=False) == [0, 25]


async def test_after_a_failure_a_pace_with_a_backoff_ignores_notices_but_not_news(
    autojump_clock, pairs: list[Pair]
) -> None:
    pace = STEADY._replace(backoff_s=2)

    assert await looks(pace, pairs, {2: "news", 16: "notice"}, is_done=False) == [0, 7]
