"""Tries each mutant in a process of its own, as a run or a test may leave caches behind."""

import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from multiprocessing import get_context
from multiprocessing.process import BaseProcess

CAUGHT = 3
"""The exit status for a caught mutant. An exception gives 1."""


def in_forks(is_caught: Callable[[str], bool], names: Iterable[str], jobs: int) -> Iterator[tuple[str, bool]]:
    """Yield each name with its result, in their order. At most `jobs` processes run at once."""

    def try_mutant(name: str) -> None:
        sys.exit(CAUGHT if is_caught(name) else 0)

    running: deque[BaseProcess] = deque()
    for name in names:
        running.append(get_context("fork").Process(target=try_mutant, name=name, args=[name], daemon=True))
        running[-1].start()
        if len(running) >= jobs:
            yield _result(running.popleft())
    yield from map(_result, running)


def _result(process: BaseProcess) -> tuple[str, bool]:
    process.join()
    return process.name, process.exitcode == CAUGHT
