"""Gives freed memory back to the kernel."""

import ctypes

_LIBC = ctypes.CDLL(None)


def trim_heap() -> None:
    """glibc keeps the free pages between blocks that are in use, so a busy process would grow for hours.

    Other C libraries have no such call.
    """
    if trim := getattr(_LIBC, "malloc_trim", None):
        trim(0)
