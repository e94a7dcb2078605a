"""Keeps a forked child of the program from holding what belongs to a host.

A child inherits every descriptor. If it outlives its parent, it would keep the data directory locked, the ports taken,
and the connections to other hosts open. So the child puts /dev/null over these descriptors. It never unlocks, shuts
down or closes anything else, as that would hit the parent too.
"""

__lazy_modules__ = ["ctypes"]

import ctypes
import os
import re
import select
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Protocol
from weakref import WeakSet


class HasDescriptor(Protocol):
    def fileno(self) -> int: ...


class KnowsForks(Protocol):
    def _forked(self) -> None:
        """Called in a forked child, before the descriptors are replaced."""


_hidden: WeakSet[HasDescriptor] = WeakSet()
_hidden_numbers: set[int] = set()
_kept: WeakSet[object] = WeakSet()
_listeners: WeakSet[KnowsForks] = WeakSet()


def hide_from_children[D: HasDescriptor](opened: D) -> D:
    """Replace the descriptor of a socket or file in every forked child, as long as it is open."""
    _hidden.add(opened)
    return opened


@contextmanager
def hidden_descriptor(descriptor: int) -> Iterator[int]:
    """Like `hide_from_children`, for a bare descriptor. The end of the block closes it."""
    _hidden_numbers.add(descriptor)
    try:
        yield descriptor
    finally:
        _hidden_numbers.discard(descriptor)
        os.close(descriptor)


def keep_in_children(owner: object) -> None:
    """Never free this object in a forked child. Closing its database there could delete the log of the parent."""
    _kept.add(owner)


def tell_of_forks(listener: KnowsForks) -> None:
    """For a hot path, which then needs no check of its own."""
    _listeners.add(listener)


def _after_fork() -> None:
    for listener in _listeners:
        listener._forked()
    for owner in _kept:
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(owner))  # a list would be freed when the interpreter ends
    descriptors = set(_hidden_numbers)
    for opened in _hidden:
        with suppress(ValueError):  # a file that is closed. A socket returns -1
            descriptors.add(opened.fileno())
    descriptors.discard(-1)
    if descriptors:
        _leave_event_loops(descriptors)
        with open(os.devnull, "r+b") as null:
            for descriptor in descriptors:
                os.dup2(null.fileno(), descriptor, inheritable=False)
    _hidden.clear()
    _hidden_numbers.clear()
    _kept.clear()
    _listeners.clear()


def _leave_event_loops(descriptors: set[int]) -> None:
    """Replace each epoll that watches one of these descriptors by an empty one.

    A child that leaves the block of a node under trio runs the event loop, and would take the parent's events.
    """
    for info in Path("/proc/self/fdinfo").glob("*"):
        with suppress(OSError):  # it was the descriptor of the directory
            watched = set(map(int, re.findall(r"^tfd: +(\d+)", info.read_text(), re.MULTILINE)))
            if watched & descriptors:
                with select.epoll() as empty:
                    os.dup2(empty.fileno(), int(info.name), inheritable=False)


os.register_at_fork(after_in_child=_after_fork)
