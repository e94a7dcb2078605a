"""A host for each test of the CNI plugin."""

import os
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
from calling import Host, Netns, keep_number, open_host


@pytest.fixture
async def cni(tmp_path: Path) -> AsyncIterator[Host]:
    async with open_host(tmp_path) as host:
        yield host


@pytest.fixture
def netns() -> Iterator[Netns]:
    found = Netns(f"ringipam-{os.getpid()}")
    found.make()
    with keep_number(found.path):
        yield found
    if os.path.exists(found.path):
        found.remove()
