"""Keeps a node or a whole host open under trio in a thread of its own, for a program with any event loop or none.

    new ── start ──▶ opening ──▶ open ── stop, a failure, or the end of the program ──▶ ended

The block of the program ends only when the thread has closed everything, also if the block was cancelled. A forked
child has no such thread, so nothing there waits for it.
"""

__lazy_modules__ = ["asyncio"]

import asyncio
import atexit
import os
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, wait
from contextlib import AbstractAsyncContextManager, suppress
from typing import override

import trio

from ringipam.errors import NotReadyError, first_error
from ringipam.forks import keep_in_children
from ringipam.log import Recorder, recorder
from ringipam.node.node import FORKED, SHUTTING_DOWN, logger

EXIT_S = 10.0
"""How long the end of a program that has not left its block waits for the thread."""


def is_under_trio() -> bool:
    try:
        trio.lowlevel.current_task()
    except RuntimeError:
        return False
    return True


async def result_of[R](future: Future[R], cancel: Callable[[], None] = lambda: None) -> R:
    """Wait until the other thread has finished. A cancellation is raised only then. Under asyncio it calls `cancel`."""
    if is_under_trio():
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(wait, [future])
        return future.result()
    waited = asyncio.wrap_future(future)
    cancelled = None
    while not waited.done():
        try:
            await asyncio.wait([waited])
        except asyncio.CancelledError as error:
            cancelled = error
            cancel()
    if cancelled is not None:
        waited.exception()  # or else asyncio logs that nobody has looked at it
        raise cancelled
    return waited.result()


class TrioThread[T](threading.Thread):
    def __init__(self, context: AbstractAsyncContextManager[T], what: str, record: Recorder | None = None) -> None:
        """`what` names the open thing in messages. `record` gets the lines that the thread logs."""
        super().__init__(name="ringipam", daemon=True)
        self.opened: Future[T] = Future()
        self.ended: Future[None] = Future()
        """It has an error only for a failure after the opening."""
        self._context_manager = context
        self._what = what
        self._record = record
        self._process = os.getpid()
        self._is_stopped = False
        self._stopping = trio.Event()
        self._token: trio.lowlevel.TrioToken | None = None
        self._calls: trio.Nursery | None = None
        """None once everything is closed."""
        self._failure: BaseException | None = None
        keep_in_children(self)

    @property
    def is_forked(self) -> bool:
        return os.getpid() != self._process

    @override
    def run(self) -> None:
        recorder.set(self._record)
        atexit.register(self._stop_at_exit)
        try:
            trio.run(self._serve)
        except BaseException as error:
            self._failure = error
        atexit.unregister(self._stop_at_exit)
        if self._failure is not None and self.opened.done():
            self.ended.set_exception(self._failure)
            return
        if self._failure is not None:
            self.opened.set_exception(self._failure)
        self.ended.set_result(None)

    async def _serve(self) -> None:
        self._token = trio.lowlevel.current_trio_token()
        async with trio.open_nursery() as self._calls:  # it outlives the node, which answers all calls as it closes
            try:
                async with self._context_manager as opened:
                    self.opened.set_result(opened)
                    if not self._is_stopped:
                        await self._stopping.wait()
            except Exception as error:  # not raised, as the nursery would wrap it in a group
                if self.opened.done():
                    logger.exception("the node has failed")
                self._failure = first_error(error)
            finally:
                self._calls = None

    def stop(self) -> None:
        self._is_stopped = True
        self._soon(self._stopping.set)

    def _stop_at_exit(self) -> None:
        if not self.is_forked:
            self.stop()
            self.join(EXIT_S)

    def refusal(self) -> NotReadyError:
        """Return the error for a call after the end."""
        if self._failure is None:
            return NotReadyError(SHUTTING_DOWN)
        error = NotReadyError(f"this {self._what} has failed: {self._failure!r}")
        error.__cause__ = self._failure
        return error

    def _soon(self, function: Callable[[], object]) -> bool:
        """Call a function in the thread. Returns False if the thread has ended."""
        if self._token is not None:
            with suppress(trio.RunFinishedError):
                self._token.run_sync_soon(function)
                return True
        return False

    async def call[R](self, function: Callable[[], Awaitable[R]]) -> R:
        """Run a coroutine in the thread, for asyncio. Even if it is cancelled, it returns only once that has ended."""
        if self.is_forked:
            raise NotReadyError(FORKED)
        done: Future[R] = Future()
        scope = trio.CancelScope()

        async def run() -> None:
            with scope:
                try:
                    done.set_result(await function())
                except Exception as error:
                    done.set_exception(error)
            if not done.done():
                done.set_exception(self.refusal())

        def begin() -> None:
            if self._calls is None:
                done.set_exception(self.refusal())
            else:
                self._calls.start_soon(run)

        def cancel() -> None:
            self._soon(scope.cancel)

        if not self._soon(begin):
            raise self.refusal()
        return await result_of(done, cancel)

    async def open(self) -> T:
        """Start the thread, and wait until it is open. If that fails or is cancelled, wait until it has ended."""
        self.start()
        try:
            opened = await result_of(self.opened)
            if is_under_trio():
                await trio.lowlevel.checkpoint_if_cancelled()
        except BaseException:
            await self.close()
            raise
        return opened

    async def close(self) -> None:
        if not self.is_forked:
            self.stop()
            try:
                await result_of(self.ended)
            finally:
                if self.ended.done():
                    self.join()  # it has only a few instructions left

    def open_blocking(self) -> T:
        self.start()
        try:
            return self.opened.result()
        except BaseException:
            self.close_blocking()
            raise

    def close_blocking(self) -> None:
        if not self.is_forked:
            self.stop()
            wait([self.ended])
            self.join()
            self.ended.result()
