"""Fixtures for tests on a broken core."""

import multiprocessing
import warnings
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from sim.mutants import applied

Planting = Callable[[str], None]


@pytest.fixture(autouse=True)
def _forked_workers() -> Iterator[None]:
    """Workers are forked, as in the commands. Python warns of that because of pytest's own threads."""
    warnings.filterwarnings("ignore", "This process .* is multi-threaded", DeprecationWarning)
    before = multiprocessing.get_start_method(allow_none=True)
    multiprocessing.set_start_method("fork", force=True)
    yield
    multiprocessing.set_start_method(before, force=True)


@pytest.fixture
def plant() -> Iterator[Planting]:
    """Applies a mutant until the end of the test, also in processes that the test forks."""
    with ExitStack() as until_the_end:
        yield lambda name: until_the_end.enter_context(applied(name))
