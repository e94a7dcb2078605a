"""Runs a daemon that becomes calm within a second. After SIGUSR1, it writes what it has done to `counts.json`."""

import json
import runpy
import signal
import sys
from collections import Counter
from pathlib import Path
from typing import Any

from ringipam.core.timers import Timers
from ringipam.node.transport import Transport

FILE = Path(sys.argv[sys.argv.index("--socket") + 1]).with_name("counts.json")
counts: Counter[str] = Counter()
latest: list[Timers] = []
make_timers, stir, send = Timers.__init__, Timers.stir, Transport.send


def make_quick_timers(timers: Timers, *arguments: Any) -> None:
    make_timers(timers, *arguments)
    timers._awake_ms = 1_000
    latest[:] = [timers]


def counted_stir(timers: Timers) -> None:
    counts["stirs"] += 1
    stir(timers)


def counted_send(transport: Transport, *arguments: Any) -> None:
    counts["messages"] += 1
    send(transport, *arguments)


def write(*_: object) -> None:
    partial = FILE.with_suffix(".new")
    partial.write_text(json.dumps({**counts, "is_calm": latest[0].is_calm}))
    partial.rename(FILE)


if __name__ == "__main__":
    Timers.__init__ = make_quick_timers
    Timers.stir = counted_stir
    Transport.send = counted_send
    signal.signal(signal.SIGUSR1, write)
    runpy.run_module("ringipam", run_name="__main__")
