"""A fixture that creates hosts in network namespaces."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from lab import Lab

MakeLab = Callable[..., Lab]


@pytest.fixture
def make_lab(tmp_path: Path) -> Iterator[MakeLab]:
    """`make_lab(hosts, *ranges)` creates that many hosts on one switch. They are removed at the end of the test."""
    with ExitStack() as stack:
        yield lambda hosts, *ranges: stack.enter_context(Lab(tmp_path, hosts, *ranges))
