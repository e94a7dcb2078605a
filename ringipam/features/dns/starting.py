"""Waits for a daemon that was started a moment ago, and has no socket yet."""

import socket
import time
from contextlib import suppress
from pathlib import Path

from ringipam.kernel.shortage import process_directories
from ringipam.terminal.progress import waits_for

LOOK_S = 0.1


def await_start(path: Path | str, timeout_s: float) -> None:
    """Return once the socket is served, or no daemon is on its way. The caller's first request then tells which."""
    end_s = time.monotonic() + timeout_s
    while not _is_served(path) and _is_launched() and time.monotonic() < end_s:
        waits_for("the daemon to start")
        time.sleep(LOOK_S)


def _is_served(path: Path | str) -> bool:
    with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(1)
        connection.connect(str(path))
        return True
    return False


def _is_launched() -> bool:
    """Whether a process in this network runs `ringipam launch`."""
    for process in process_directories():
        with suppress(OSError):  # it has ended
            words = (process / "cmdline").read_text(errors="replace").split("\0")
            is_ours = "launch" in words and any("ringipam" in word for word in words[: words.index("launch")])
            if is_ours and (process / "ns/net").samefile("/proc/self/ns/net"):
                return True
    return False
