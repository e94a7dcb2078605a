"""Tells the kernel how to keep the heap: in huge pages, and without the pages that are free."""

import ctypes
import mmap
import re
from contextlib import suppress
from pathlib import Path

HEAP = re.compile(rb"^(\w+)-(\w+) .* \[heap]$", re.MULTILINE)
"""The heap's line in /proc/PID/maps (proc_pid_maps(5))."""

_LIBC = ctypes.CDLL(None)


def ask_for_huge_pages() -> None:
    """Let the kernel merge the heap that exists now into huge pages. It does so within minutes, if they are enabled.

    A process that has just woken up then waits less for its page tables. Python asks the same for its small objects.
    What the heap gains later is left out, as the kernel would fill the holes that `trim_heap` makes.
    """
    with suppress(OSError):
        for bounds in HEAP.findall(Path("/proc/self/maps").read_bytes()):
            start, end = (int(bound, 16) for bound in bounds)
            _LIBC.madvise(ctypes.c_void_p(start), ctypes.c_size_t(end - start), mmap.MADV_HUGEPAGE)


def trim_heap() -> None:
    """glibc keeps the free pages between blocks that are in use, so a busy process would grow for hours.

    Other C libraries have no such call.
    """
    if trim := getattr(_LIBC, "malloc_trim", None):
        trim(0)
