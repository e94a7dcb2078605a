"""Calls a function in a new thread, which is in the network namespace of the thread that starts it.

The executors of `concurrent.futures` would not do: they refuse all work once the program's main thread has returned.
"""

import threading
from collections.abc import Callable


class Call[T]:
    """Starts the thread at once. The end of a `with` block waits for it, also if the block is interrupted."""

    _value: T

    def __init__(self, function: Callable[[], T]) -> None:
        self._error: BaseException | None = None
        self._has_ended = threading.Event()
        self._thread = threading.Thread(target=self._run, args=(function,), name="ringipam-call")
        self._thread.start()

    def _run(self, function: Callable[[], T]) -> None:
        try:
            self._value = function()
        except BaseException as error:
            self._error = error
        finally:
            self._has_ended.set()

    def __enter__(self) -> Call[T]:
        return self

    def __exit__(self, *_: object) -> None:
        self._thread.join()

    def result(self) -> T:
        """Wait for the function, and return its result or raise its error."""
        self._has_ended.wait()  # after an interrupted `join`, Python may take the thread for ended
        if self._error is not None:
            raise self._error
        return self._value


def in_thread[T](function: Callable[[], T]) -> T:
    """Call `function` in a thread of its own, which ends after it."""
    with Call(function) as call:
        return call.result()
