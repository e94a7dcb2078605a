"""Freed memory goes back to the kernel, and the heap of the start may have huge pages."""

import os
import platform
import re
import subprocess
import sys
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


GROWS = """
from ringipam.kernel.memory import ask_for_huge_pages

ask_for_huge_pages()
blocks = [b"x" * (32_000 + number) for number in range(100)]
print(open("/proc/self/smaps").read())
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc has such a heap")
@pytest.mark.skipif(not Path("/sys/kernel/mm/transparent_hugepage").exists(), reason="the kernel has no huge pages")
def test_only_the_heap_of_the_start_may_have_huge_pages() -> None:
    mappings = subprocess.check_output([sys.executable, "-c", GROWS], text=True, timeout=60)

    flags = re.findall(r"\[heap]$.*?^VmFlags:(.*?)$", mappings, re.MULTILINE | re.DOTALL)

    assert ["hg" in line.split() for line in flags] == [True, False]
