"""Shows what a command waits for, once it has printed nothing for 2 s.

`main` runs every command within `shown`. A thread then keeps one line on standard error up to date. The standard
streams are wrapped, so that the line is erased before any output, and stays away while a question is open or a
progress bar is drawn. Nothing is shown or wrapped unless standard error is a terminal, so scripts see no difference.
RINGIPAM_PROGRESS=1 asks for plain lines elsewhere, such as in the log of a job; 0 switches all of it off.
"""

__lazy_modules__ = ["ringipam", "textwrap", "threading"]

import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from textwrap import fill
from typing import Any, TextIO, cast

from ringipam import Client
from ringipam.errors import RingIpamError

VARIABLE = "RINGIPAM_PROGRESS"
AFTER_S = 2.0
DRAW_S = 0.2
ASK_S = 1.0
"""How often the daemon is asked for its status."""
ERASE = "\r\x1b[K"

_display: _Display | None = None


@contextmanager
def shown(command: str) -> Iterator[None]:
    """Show progress within the block."""
    global _display
    wish = os.environ.get(VARIABLE)
    if sys.stderr and sys.stdout and sys.stdin and wish != "0" and (wish == "1" or sys.stderr.isatty()):
        _display = _Display(f"`ringipam {command}` to finish")
    try:
        yield
    finally:
        hide()


def hide() -> None:
    """End the display. A command calls this if it runs until it is stopped."""
    global _display
    if _display is not None:
        _display.close()
        _display = None


def waits_for(what: str, reason: Callable[[], str] = str) -> None:
    """Say what the command waits for from now on. Another thread calls `reason`; its answer replaces `what`."""
    if _display is not None:
        _display.subject = _Subject(what, reason)


def waits_for_daemon(connect: Callable[[], Client], holder: str | None = None) -> None:
    """Say that the command waits for a daemon, whose status has the reason. `holder` is the id of the request."""

    def reason() -> str:
        with connect() as daemon:
            return why_waiting(daemon, holder)

    waits_for("the daemon to answer", reason)


def why_waiting(daemon: Client, holder: str | None) -> str:
    """Return what the daemon waits for, or "" if it knows no reason. Raises RingIpamError."""
    status = daemon.status()
    pending = next((request["waiting_for"] for request in status["pending"] if request["id"] == holder), "")
    if status["reason"]:
        return f"the daemon, which is in state {status['state']}: {status['reason']}"
    if pending:
        return f"an address: {pending}"
    away = [peer["name"] for peer in daemon.peers()["peers"] if peer["state"] in ("suspect", "dead")]
    return f"the daemon; out of its reach: {', '.join(away)}" if away else ""


def _no_reason() -> str:
    return ""


class _Subject:
    def __init__(self, what: str, reason: Callable[[], str]) -> None:
        self.what = what
        self.reason = reason
        self.text = what


class _Display:
    def __init__(self, what: str) -> None:
        self.subject = _Subject(what, _no_reason)
        self._streams = sys.stdin, sys.stdout, sys.stderr
        self._out = sys.stderr
        self._redraws = self._out.isatty() and os.environ.get("TERM") != "dumb"
        self._lock = threading.RLock()
        self._ended = threading.Event()
        self._quiet_since_s = time.monotonic()
        self._line_is_open = False
        self._drawn = ""
        sys.stdin, sys.stdout, sys.stderr = (cast(TextIO, _Stream(stream, self)) for stream in self._streams)
        # Two threads, as a daemon that hangs must not stop the display.
        for step, pause_s in (self._draw, DRAW_S), (self._ask, ASK_S):
            threading.Thread(target=self._repeat, args=(step, pause_s), daemon=True).start()

    def close(self) -> None:
        with self._lock:
            self._ended.set()
            self._erase()
            sys.stdin, sys.stdout, sys.stderr = self._streams

    def write(self, stream: TextIO, text: str) -> int:
        with self._lock:
            self._erase()
            written = stream.write(text)
            self._quiet_since_s = time.monotonic()
            if text:
                self._line_is_open = not text.endswith(("\n", "\r"))
            return written

    def answered(self) -> None:
        """The user has ended a line."""
        self._quiet_since_s = time.monotonic()
        self._line_is_open = False

    def _repeat(self, step: Callable[[], None], pause_s: float) -> None:
        while not self._ended.wait(pause_s):
            with suppress(RingIpamError, OSError, LookupError):  # the command reports its own errors
                step()

    def _ask(self) -> None:
        subject = self.subject
        if not self._line_is_open:
            subject.text = subject.reason() or subject.what

    def _draw(self) -> None:
        with self._lock:
            quiet_s = time.monotonic() - self._quiet_since_s
            if self._ended.is_set() or self._line_is_open or quiet_s < AFTER_S or self._is_in_background():
                return
            text = "".join(char if char.isprintable() else " " for char in f"waiting for {self.subject.text}")
            if self._redraws:
                self._redraw(f"{quiet_s:.0f} s: {text}")
            elif text != self._drawn:
                print(f"ringipam: {text}", file=self._out, flush=True)
                self._drawn = text

    def _redraw(self, text: str) -> None:
        """Draw a text, on several rows if it is long. The cursor stays in the last one."""
        text = fill(text, max(20, (os.get_terminal_size(self._out.fileno()).columns or 80) - 1), max_lines=4)
        if text != self._drawn:
            self._erase()
            print(text, end="", file=self._out, flush=True)
            self._drawn = text

    def _erase(self) -> None:
        if self._drawn and self._redraws:
            print(ERASE + f"\x1b[A{ERASE}" * self._drawn.count("\n"), end="", file=self._out, flush=True)
        self._drawn = ""

    def _is_in_background(self) -> bool:
        try:
            return os.tcgetpgrp(self._out.fileno()) != os.getpgrp()
        except OSError, ValueError:  # it is not the controlling terminal
            return False


class _Stream:
    """A standard stream that tells the display when it is used."""

    def __init__(self, stream: TextIO, display: _Display) -> None:
        self._stream, self._display = stream, display

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def write(self, text: str) -> int:
        return self._display.write(self._stream, text)

    def readline(self) -> str:
        line = self._stream.readline()
        self._display.answered()
        return line
