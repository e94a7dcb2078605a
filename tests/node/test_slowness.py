"""A commit is reported while it is slow, and for a minute after that."""

import trio
from trio.testing import MockClock

from ringipam.node.slowness import REMEMBERED_S, Slowness


async def test_the_longest_slow_commit_of_the_last_minute_is_reported(autojump_clock: MockClock) -> None:
    slowness, seen = Slowness(), []

    for commit_s in (0.5, 4, 2):
        slowness.begin()
        await trio.sleep(commit_s)
        seen.append(slowness.slow_commit_s)
        slowness.end()
    for wait_s in (REMEMBERED_S - 1, 2):
        await trio.sleep(wait_s)
        seen.append(slowness.slow_commit_s)

    assert seen == [0, 4, 4, 2, 0]
