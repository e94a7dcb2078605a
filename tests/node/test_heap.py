"""Freed memory goes back to the kernel."""

import os
import platform
from pathlib import Path

import pytest

from ringipam.kernel.memory import trim_heap

BLOCK = 32 * 1024


def resident() -> int:
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc keeps such pages")
def test_free_pages_between_blocks_that_are_in_use_are_given_back() -> None:
    blocks = [b"x" * (BLOCK + number % 2) for number in range(1_000)]
    del blocks[::2]
    before = resident()

    trim_heap()

    assert before - resident() > len(blocks) * BLOCK / 2
