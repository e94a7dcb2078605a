"""Fixtures for tests of the HTTP API: a fake node and a client."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from asking import FakeNode
from speaking import Speaker

from ringipam.server.surface import serve_api


@pytest.fixture
def book() -> FakeNode:
    return FakeNode()


@pytest.fixture
async def http(book: FakeNode, tmp_path: Path) -> AsyncIterator[Speaker]:
    async with serve_api(book, tmp_path / "s", None, "1.2.3"):
        yield Speaker(tmp_path / "s")
