"""Measures how long nobody answers at a virtual address when its host fails, beside keepalived on the same hosts.

    python -m benchmarks.features.virtual [--repetitions 20] [--labs 4] [--takeover 8] [--json]

Needs root, and the package keepalived. Three hosts in network namespaces have an address of ringipam in each of its two
modes, and one of keepalived, which has its default timings. The first host is preferred. A client on their switch sends
a request to each address every 10 ms. A client on each host finds out whether two hosts answer. What happens to the
first host happens to all addresses at once. Several such labs run at the same time.
"""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path
from statistics import median
from types import TracebackType
from typing import Self

from benchmarks.results import machine

sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "hosts"))

from clients import Clients
from daemons import until
from lab import Host, Lab, entering, run

from ringipam.model.plan import TAKEOVER_S

REPETITIONS = 20
LABS = 4
MAJORITY = "ringipam"
AVAILABLE = "ringipam, mode `available`"
KEEPALIVED = "keepalived"
ADDRESSES = {MAJORITY: "192.168.77.100", AVAILABLE: "192.168.77.101", KEEPALIVED: "192.168.77.102"}
GROUPS = {"web": MAJORITY, "free": AVAILABLE}
WAIT_S = 90.0
STEADY_S = 2.0
"""How long all addresses must have been up on the first host before it fails again."""
SILENT_S = 5.0
"""How long voters answer nothing after a start."""
FAILURE_BAR_S, MOVE_BAR_S = 8.0, 1.0
"""Targets: the longest time without an answer after a failure, and in a planned move."""
MOVE = "planned move"


@dataclass(frozen=True, slots=True)
class Found:
    """What happened to one address in one repetition."""

    event: str
    contender: str
    silent_s: float
    """The longest time in which nobody answered."""
    twice_s: float
    """How long two hosts answered."""


class Keepalived:
    """One keepalived on a host, with its default timings."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._process: subprocess.Popen[bytes] | None = None
        self._config = host.directory / "keepalived.conf"
        self._config.write_text(
            f"""vrrp_instance web {{
                state BACKUP
                interface br0
                virtual_router_id 51
                priority {200 - 50 * host.number}
                virtual_ipaddress {{
                    {ADDRESSES[KEEPALIVED]}/24
                }}
            }}
            """
        )

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._process is not None:
            self.send(signal.SIGKILL)
            self._process.wait()

    def __enter__(self) -> Self:
        return self

    def start(self) -> None:
        files = [f"--{name}={self._host.directory / name}" for name in ("pid", "vrrp_pid")]
        with (self._host.directory / "keepalived.log").open("ab") as log:
            command = (*self._host.inside, "keepalived", "-nPl", *files, f"--use-file={self._config}")
            self._process = subprocess.Popen(command, stdout=log, stderr=log)

    def send(self, number: signal.Signals) -> None:
        """Send a signal to its two processes: one does the work, the other one starts it again when it ends."""
        assert self._process is not None
        children = Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children").read_text().split()
        for process in (self._process.pid, *map(int, children)):
            os.kill(process, number)

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        assert self._process is not None
        if how == signal.SIGKILL:
            self.send(how)
        else:
            self._process.send_signal(how)
        self._process.wait()
        self._process = None


class Site:
    """Three hosts, and all that can happen to them."""

    def __init__(self, directory: Path, stack: ExitStack, takeover_s: float) -> None:
        self._lab = stack.enter_context(Lab(directory, 3))
        self._first: Host = self._lab.hosts[0]
        self._rivals = [stack.enter_context(Keepalived(host)) for host in self._lab.hosts]
        self._lab.launch_all()
        self._first.cli("prime")
        until("all hosts are ready", lambda: all(host.state() == "ready" for host in self._lab.hosts), WAIT_S)
        plan = directory / "plan.toml"
        plan.write_text(
            "".join(
                f'[group.{name}]\naddresses = ["{ADDRESSES[contender]}/24"]\nprefer = "h1"\n'
                f'mode = "{"majority" if contender == MAJORITY else "available"}"\ntakeover_s = {takeover_s}\n'
                for name, contender in GROUPS.items()
            )
        )
        self._first.cli("apply", str(plan), "--yes")
        for rival in self._rivals:
            rival.start()
        self._clients = stack.enter_context(Clients(self._lab, *ADDRESSES.values()))
        self._wait_until_steady()

    # ── waiting ──────────────────────────────────────────────────────────────────────────────────

    def _wait_until_steady(self, seconds: float = STEADY_S) -> None:
        """Wait until the first host has had all addresses for a while."""

        def steady() -> bool:
            since_s = time.monotonic() - seconds
            return all(
                self._clients.host_of(at) == self._first.name and not self._clients.silence_s(at, since_s)
                for at in ADDRESSES.values()
            )

        time.sleep(seconds)
        until(f"all are on the first host: {self._where()}", steady, WAIT_S)

    def _wait_until_moved(self) -> None:
        def moved() -> bool:
            return all(self._clients.host_of(at) not in ("", self._first.name) for at in ADDRESSES.values())

        until("all addresses are on other hosts", moved, WAIT_S)

    def _where(self) -> dict[str, str]:
        return {name: self._clients.host_of(address) for name, address in ADDRESSES.items()}

    # ── events ───────────────────────────────────────────────────────────────────────────────────

    def measure(self, event: str) -> Iterator[Found]:
        """Let it happen, and wait until all is as before."""
        begin_s = time.monotonic()
        EVENTS[event](self)
        yield from self._found(event, begin_s)

    def _found(self, event: str, since_s: float) -> Iterator[Found]:
        for contender, address in ADDRESSES.items():
            silent_s = self._clients.silence_s(address, since_s)
            twice_s = self._clients.twice_s(address, since_s)
            yield Found(event, contender, round(silent_s, 3), round(twice_s, 3))

    def kill(self) -> None:
        self._first.stop(signal.SIGKILL)
        self._rivals[0].stop(signal.SIGKILL)
        self._wait_until_moved()
        self._first.launch(*self._lab.peers_of(self._first))
        self._rivals[0].start()
        self._wait_until_steady()

    def pause(self) -> None:
        assert self._first.daemon is not None
        self._first.daemon.send_signal(signal.SIGSTOP)
        self._rivals[0].send(signal.SIGSTOP)
        self._wait_until_moved()
        self._first.daemon.send_signal(signal.SIGCONT)
        self._rivals[0].send(signal.SIGCONT)
        self._wait_until_steady()

    def cut(self) -> None:
        self._first.cut()
        self._wait_until_moved()
        self._first.mend()
        self._wait_until_steady()

    def move(self) -> None:
        self._rivals[0].stop()
        for group in GROUPS:
            self._first.cli("move", group, "h2")
        self._wait_until_moved()
        self._rivals[0].start()
        for group in GROUPS:
            self._first.cli("move", group)
        self._wait_until_steady()

    def part(self) -> None:
        """Cut the first host off, but let its interface stay up."""
        run(*entering(self._lab.switch), "bridge", "link", "set", "dev", "p1", "state", "disabled")
        self._wait_until_moved()

    def merge(self) -> None:
        run(*entering(self._lab.switch), "bridge", "link", "set", "dev", "p1", "state", "forwarding")
        self._wait_until_steady()

    def restart(self) -> None:
        for rival in self._rivals:
            rival.send(signal.SIGTERM)
        for host in self._lab.hosts:
            host.daemon.send_signal(signal.SIGTERM)
        for host, rival in zip(self._lab.hosts, self._rivals, strict=True):
            rival.stop()
            rival.start()
            host.stop()
            host.launch(*self._lab.peers_of(host), wait=False)
        self._wait_until_steady(SILENT_S)


EVENTS: Mapping[str, Callable[[Site], None]] = {
    "`kill -9` of the daemon": Site.kill,
    "SIGSTOP of the daemon": Site.pause,
    "cut cable": Site.cut,
    "partition": Site.part,
    "merge after it": Site.merge,
    MOVE: Site.move,
    "restart of all daemons": Site.restart,
}


def repeat(lab: int, repetitions: int, takeover_s: float) -> list[Found]:
    """Let each event happen so many times in one lab."""
    found: list[Found] = []
    with tempfile.TemporaryDirectory(prefix="ringipam-") as directory, ExitStack() as stack:
        site = Site(Path(directory), stack, takeover_s)
        for number in range(repetitions):
            for event in EVENTS:
                new = list(site.measure(event))
                found += new
                figures = ", ".join(f"{outcome.contender} {outcome.silent_s:.2f} s" for outcome in new)
                say(f"lab {lab}, {number + 1} of {repetitions}, {event}: {figures}")
    return found


# ── output ───────────────────────────────────────────────────────────────────────────────────────


def lines(found: Sequence[Found]) -> Iterator[str]:
    """Return the results as tables."""
    yield from _table("nobody answers: median, most", found, _silence)
    yield ""
    yield from _table("two hosts answer: how often, and how long at most", found, _twice)
    yield ""
    yield "| ringipam, mode `majority` | measured | bar | |"
    yield "|---|---|---|---|"
    for name, value, bar in verdicts(found):
        yield f"| {name} | {value:.2f} | ≤ {bar:.2f} | {'reached' if value <= bar else 'not reached'} |"


def _table(title: str, found: Sequence[Found], cell: Callable[[Sequence[Found]], str]) -> Iterator[str]:
    yield f"| {title} | {' | '.join(ADDRESSES)} |"
    yield "|---" * (1 + len(ADDRESSES)) + "|"
    for event in EVENTS:
        of_event = [outcome for outcome in found if outcome.event == event]
        by_contender = [[outcome for outcome in of_event if outcome.contender == name] for name in ADDRESSES]
        yield f"| {event} | {' | '.join(map(cell, by_contender))} |"


def _silence(found: Sequence[Found]) -> str:
    times = [outcome.silent_s for outcome in found]
    return f"{median(times):.1f}, {max(times):.1f} s"


def _twice(found: Sequence[Found]) -> str:
    times = [outcome.twice_s for outcome in found if outcome.twice_s]
    return f"{len(times)} of {len(found)}, {max(times):.1f} s" if times else "never"


def verdicts(found: Sequence[Found]) -> Iterator[tuple[str, float, float]]:
    """Return the name, measured value and limit of each target."""
    ours = [outcome for outcome in found if outcome.contender == MAJORITY]
    failures = max(outcome.silent_s for outcome in ours if outcome.event != MOVE)
    yield "longest time without an answer after a failure, s", failures, FAILURE_BAR_S
    yield "the same in a planned move", max(outcome.silent_s for outcome in ours if outcome.event == MOVE), MOVE_BAR_S
    yield "two hosts answer, s", sum(outcome.twice_s for outcome in ours), 0.0


def say(what: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {what}", file=sys.stderr, flush=True)


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.features.virtual",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--repetitions", type=int, default=REPETITIONS, help=f"of each event ({REPETITIONS})")
    parser.add_argument("--labs", type=int, default=LABS, help=f"that share the repetitions ({LABS})")
    parser.add_argument("--takeover", type=float, default=TAKEOVER_S, help="`takeover_s` of the groups (8)")
    parser.add_argument("--json", action="store_true", help="print one JSON object instead of tables")
    options = parser.parse_args(arguments)
    if os.geteuid() != 0:
        parser.error("network namespaces need root")
    if shutil.which("keepalived") is None:
        parser.error("keepalived is missing: install the package keepalived")
    before, labs = machine(), min(options.labs, options.repetitions)
    shares = [len(range(lab, options.repetitions, labs)) for lab in range(labs)]
    with ProcessPoolExecutor(labs) as pool:
        by_lab = pool.map(repeat, range(1, labs + 1), shares, [options.takeover] * labs)
        found = [outcome for outcomes in by_lab for outcome in outcomes]
    if options.json:
        print(json.dumps({"machine": before, "found": [asdict(outcome) for outcome in found]}))
        return
    print(f"{', '.join(f'{name} {value}' for name, value in before.items())}\n")
    print("\n".join(lines(found)))


if __name__ == "__main__":
    main()
