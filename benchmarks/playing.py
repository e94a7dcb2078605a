"""Measures the CPU time and the peak memory of `ringipam-sim play`.

    python -m benchmarks.playing [HOSTSxMINUTES ...] [--against COMMIT] [--json]

The default sizes are 8 hours of 100 hosts, and one hour of 250 hosts. One host forms the ring, and the others join it,
which counts too. The hosts are in three zones, and one zone is cut off for the middle third of the time. Each host
starts a container a minute, which runs for 20 minutes. An earlier commit plays in turns with the working tree, so that
other load slows both alike.
"""

import argparse
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path

from tqdm import tqdm

from benchmarks.commits import source_of
from benchmarks.worker import ROOT

SIZES = (100, 480), (250, 60)
"""Hosts and simulated minutes."""
TURN_S = 0.5

FILE = """\
iprange = "10.32.0.0/16"
hosts = {{ a = {first_zone}, b = {zone}, c = {zone} }}
founders = 1
starts_per_minute = 1
lifetime = "20m"
duration = "{minutes}m"

[[event]]
at = "{third_s}s"
split = [["c"]]
for = "{third_s}s"
"""


@dataclass(frozen=True)
class Figures:
    cpu_s: float
    peak_mb: int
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
        self.figures = Figures(round(usage.ru_utime + usage.ru_stime, 1), usage.ru_maxrss // 1_024, *starts)


def play_in_turns(sources: dict[str, Path], hosts: int, minutes: int) -> dict[str, Figures]:
    zone = hosts // 3
    with ExitStack() as stack:
        file = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="ringipam-")), "zones.toml")
        file.write_text(FILE.format(first_zone=hosts - 2 * zone, zone=zone, third_s=20 * minutes, minutes=minutes))
        players = {name: Player(source, file, stack) for name, source in sources.items()}
        progress = stack.enter_context(tqdm(desc=", ".join(sources), unit=" turns", disable=None, leave=False))
        while playing := [player for player in players.values() if player.figures is None]:
            for player in playing:
                player.take_turn()
            progress.update()
    return {name: player.figures for name, player in players.items() if player.figures is not None}


def _size(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"([0-9]{1,4})x([0-9]{1,4})", text)
    if not found or int(found[1]) < 3 or int(found[2]) < 1:
        raise argparse.ArgumentTypeError("write at least three hosts and one minute, such as 100x60")
    return int(found[1]), int(found[2])


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("sizes", type=_size, nargs="*", default=SIZES, metavar="HOSTSxMINUTES", help="100x480 250x60")
    parser.add_argument("--against", metavar="COMMIT", help="also play with this code")
    parser.add_argument("--json", action="store_true", help="one object a line")
    options = parser.parse_args(arguments)
    with ExitStack() as stack:
        sources = {"working tree": ROOT}
        if options.against:
            sources[options.against] = stack.enter_context(source_of(options.against, ("ringipam", "sim")))
        if not options.json:
            print("| hosts | minutes | code | CPU seconds | peak MB | served | delayed | refused |")
            print("|---|---|---|---|---|---|---|---|")
        for hosts, minutes in options.sizes:
            for code, figures in play_in_turns(sources, hosts, minutes).items():
                row = {"hosts": hosts, "minutes": minutes, "code": code} | asdict(figures)
                print(json.dumps(row) if options.json else f"| {' | '.join(map(str, row.values()))} |", flush=True)


if __name__ == "__main__":
    main()
