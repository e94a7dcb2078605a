"""The words with which tests ask real daemons, and wait for them."""

import inspect
import json
import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from difflib import unified_diff
from http.client import HTTPConnection
from pathlib import Path
from pprint import pformat
from typing import Any, Protocol

import trio

FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.02, 0.25
"""The pauses of `until` grow, as many conditions run a program."""


class Served(Protocol):
    """A host or a daemon with an API."""

    @property
    def socket(self) -> Path: ...


class _UnixConnection(HTTPConnection):
    def __init__(self, path: Path) -> None:
        super().__init__("localhost", timeout=60)
        self._path = str(path)

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


def ask(socket: Path, method: str, path: str, body: str = "") -> tuple[int, str]:
    """Send a request to a socket. Returns the status and the body, and the caller must look at the status."""
    connection = _UnixConnection(socket)
    with closing(connection):
        connection.request(method, path, body.encode())
        response = connection.getresponse()
        return response.status, response.read().decode()


def answer(host: Served, method: str, path: str, body: str = "") -> str:
    """Send a request, and return the body of its answer. A refusal fails the test."""
    status, text = ask(host.socket, method, path, body)
    assert status < 300, f"{method} {path} was refused with {status}: {text}"
    return text


def warnings(host: Served, about: str = "") -> str:
    """The warnings of a daemon that contain `about`, one on each line."""
    return "\n".join(text for text in json.loads(answer(host, "GET", "/v1/status"))["warnings"] if about in text)


def until(what: str, condition: Callable[[], Any], timeout_s: float = 20.0) -> Any:
    """Wait until the condition is true, and return its value. Fails with `what` after the timeout."""
    end = time.monotonic() + timeout_s
    pause_s = FIRST_PAUSE_S
    while time.monotonic() < end:
        if found := condition():
            return found
        time.sleep(pause_s)
        pause_s = min(1.25 * pause_s, LONGEST_PAUSE_S)
    raise AssertionError(f"not within {timeout_s} s: {what}")


def until_equal(read: Callable[[], Any], expected: Any, timeout_s: float = 20.0) -> None:
    """Wait until `read` returns the expected value, or fail with the difference. The value may change again later."""
    last = None

    def is_equal() -> bool:
        nonlocal last
        last = read()
        return bool(last == expected)

    with suppress(AssertionError):
        until("it is as expected", is_equal, timeout_s)
    assert last == expected, "\n".join(unified_diff(pformat(expected).splitlines(), pformat(last).splitlines()))


def halt(process: subprocess.Popen) -> None:
    """Stop a process, and wait for that. On a busy machine, its threads go on for a while after the signal."""
    process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)


@contextmanager
def stopped(process: subprocess.Popen) -> Iterator[None]:
    """Let a process do nothing during the block."""
    halt(process)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


async def until_async(condition: Callable[[], Any], timeout_s: float = 20.0) -> None:
    """Let other tasks run until the condition, which may be asynchronous, is true."""
    with trio.fail_after(timeout_s):
        while not (await found if inspect.isawaitable(found := condition()) else found):
            await trio.sleep(0.01)
