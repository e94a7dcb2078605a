"""Measures the CPU time and the memory of `ringipam-sim play`, beside an earlier commit.

    python -m benchmarks.playing [--against COMMIT] [--minutes 60] [--hosts 100] [--json]

The hosts are in three zones, and one zone is cut off for the middle third of the time. Each host starts a container a
minute, which runs for a third of the time. Both versions play this file in turns, so that other load slows them alike.
Then the working tree plays the file three times as long, with the same containers, to show whether its memory grows.
With the defaults, all this takes about a quarter of an hour.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path

from tqdm import tqdm

from benchmarks.commits import source_of
from benchmarks.worker import ROOT

RELEASE_0_6 = "b6288507"
TURN_S = 0.5
LONGER = 3

FILE = """\
iprange = "10.32.0.0/16"
hosts = {{ a = {first_zone}, b = {zone}, c = {zone} }}
founders = 1
starts_per_minute = 1
lifetime = "{third_s}s"
duration = "{duration_s}s"

[[event]]
at = "{third_s}s"
split = [["c"]]
for = "{third_s}s"
"""


@dataclass(frozen=True)
class Figures:
    cpu_s: float
    peak_mb: float
    served: int
    delayed: int
    refused: int


class Player:
    """A process that plays a file. It runs only during `take_turn`."""

    def __init__(self, source: Path, file: Path, stack: ExitStack) -> None:
        self.figures: Figures | None = None
        self._answer = stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
        self._errors = stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
        command = [sys.executable, "-m", "sim", "play", "--json", str(file)]
        # In a group of its own, a stopped process is hung up only if this process dies.
        self._process = subprocess.Popen(command, cwd=source, stdout=self._answer, stderr=self._errors, process_group=0)
        stack.enter_context(self._process)
        stack.callback(self._process.kill)
        os.kill(self._process.pid, signal.SIGSTOP)

    def take_turn(self) -> None:
        pid = self._process.pid
        os.kill(pid, signal.SIGCONT)
        time.sleep(TURN_S)
        os.kill(pid, signal.SIGSTOP)
        _, status, usage = os.wait4(pid, os.WUNTRACED)
        if os.WIFSTOPPED(status):
            return
        self._process.returncode = os.waitstatus_to_exitcode(status)
        self._answer.seek(0)
        self._errors.seek(0)
        if self._process.returncode:
            raise SystemExit(f"`play` ended with {self._process.returncode}: {self._errors.read().decode()}")
        outcome = json.load(self._answer)
        starts = outcome["served"], outcome["delayed"], outcome["refused"]
        self.figures = Figures(usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1_024, *starts)


def play_in_turns(sources: dict[str, Path], hosts: int, third_s: int, duration_s: int) -> dict[str, Figures]:
    zone = hosts // 3
    with ExitStack() as stack:
        file = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="ringipam-")), "zones.toml")
        file.write_text(FILE.format(first_zone=hosts - 2 * zone, zone=zone, third_s=third_s, duration_s=duration_s))
        players = {name: Player(source, file, stack) for name, source in sources.items()}
        progress = stack.enter_context(tqdm(desc=", ".join(sources), unit=" turns", disable=None, leave=False))
        while playing := [player for player in players.values() if player.figures is None]:
            for player in playing:
                player.take_turn()
            progress.update()
    return {name: player.figures for name, player in players.items() if player.figures is not None}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", default=RELEASE_0_6, metavar="COMMIT", help="the old code; release 0.6")
    parser.add_argument("--minutes", type=int, default=60, metavar="N", help="simulated; 60")
    parser.add_argument("--hosts", type=int, default=100, metavar="N", help="100")
    parser.add_argument("--json", action="store_true", help="machine-readable")
    options = parser.parse_args()
    if options.minutes < 1 or options.hosts < 3:
        parser.error("it takes at least one minute and three hosts")
    duration_s = 60 * options.minutes
    longer = f"new, {LONGER} times as long"
    with source_of(options.against, ("ringipam", "sim")) as old:
        figures = play_in_turns({"old": old, "new": ROOT}, options.hosts, duration_s // 3, duration_s)
    print(f"old: {figures['old']}\nnew: {figures['new']}\nnow {LONGER} times as long", file=sys.stderr)
    figures |= play_in_turns({longer: ROOT}, options.hosts, duration_s // 3, LONGER * duration_s)
    ratios = {
        "CPU time: new / old": figures["new"].cpu_s / figures["old"].cpu_s,
        f"memory: {longer} / new": figures[longer].peak_mb / figures["new"].peak_mb,
    }
    if options.json:
        shown = {name: asdict(row) for name, row in figures.items()}
        print(json.dumps({"old": options.against, "figures": shown, "ratios": ratios}, indent=1))
        return
    print(f"{options.hosts} hosts for {options.minutes} minutes; old is {options.against}\n")
    print("| | CPU seconds | peak MB | served | delayed | refused |\n|---|---|---|---|---|---|")
    for name, row in figures.items():
        print(f"| {name} | {row.cpu_s:.1f} | {row.peak_mb:.0f} | {row.served} | {row.delayed} | {row.refused} |")
    print()
    for name, ratio in ratios.items():
        print(f"{name}: {ratio:.2f}")


if __name__ == "__main__":
    main()
