"""Runs many seeds, on all cores or on a Dask cluster, and sums up what failed and what was never reached."""

import gc
import json
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Executor, ProcessPoolExecutor, as_completed
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from ringipam.errors import RequestError
from sim.runs.coverage import expected
from sim.runs.run import Plan, Result, Run, run
from sim.runs.saved import dump

type Writer = Callable[[Verdict], None]

TWICE = 20
"""Every TWICE-th seed is run a second time and must give the same digest."""
COLLECTED = 7
"""Earlier worlds are freed before one seed of so many, as the simulator lets the collector run only rarely."""


@dataclass(slots=True)
class Summary:
    """What a campaign found."""

    seeds: int = 0
    events: int = 0
    seconds: float = 0.0
    failed: list[tuple[int, str, str]] = field(default_factory=list)
    """Seed, checker, file."""
    marks: Counter[str] = field(default_factory=Counter)
    """The number of seeds that reached each situation."""
    late: int = 0
    """Seeds that took longer to converge than 99 % may."""
    twice: int = 0
    """Seeds that were run a second time."""
    excused: Counter[str] = field(default_factory=Counter)
    """How often an address had two users, by the reason that excuses it."""
    running_s: int = 0
    calm_s: int = 0

    @property
    def calm_percent(self) -> int:
        """For how much of their time the hosts were calm."""
        return round(100 * self.calm_s / max(1, self.running_s))

    def unreached(self, faults: str, *, features: bool = False, only_a: bool = False) -> list[str]:
        return [mark for mark in expected(faults, features=features, only_a=only_a) if not self.marks[mark]]


@dataclass(frozen=True, slots=True)
class Verdict:
    """One seed's outcome, as it is logged; `file` is where a failing run was saved."""

    seed: int
    digest: str
    events: int
    violation: str | None
    file: str
    marks: tuple[str, ...]
    late: bool
    twice: bool
    excused: dict[str, int] = field(default_factory=dict)
    running_s: int = 0
    calm_s: int = 0

    def as_json(self) -> dict[str, object]:
        return {name: getattr(self, name) for name in self.__slots__}


def judge(plan: Plan) -> tuple[Verdict, str]:
    """Run one plan, and some of them twice. Also returns the text to save if the run failed.

    It writes no files, as it may run on another machine.
    """
    if plan.seed % COLLECTED == 0:
        gc.collect()
    run_ = Run(plan)
    result = run_.complete()
    twice = plan.seed % TWICE == 0
    if twice and not result.violation:
        again = run(plan)
        if again.digest != result.digest:
            result = replace(result, violation=f"NotDeterministic: digests {result.digest} and {again.digest}")
    return _verdict(result, twice), dump(run_, result) if result.violation else ""


def _verdict(result: Result, twice: bool) -> Verdict:
    late = result.converged_ms is not None and result.converged_ms > result.expected_ms
    violation = result.violation.splitlines()[0] if result.violation else None
    marks, excused = tuple(result.marks), dict(result.excused)
    times = result.running_s, result.calm_s
    return Verdict(result.plan.seed, result.digest, result.events, violation, "", marks, late, twice, excused, *times)


def campaign(
    plans: Sequence[Plan], varied: dict[str, str], jobs: int, directory: str, log: Path | None, scheduler: str | None
) -> Summary:
    """Run every plan that is not in the log yet. Failing runs are saved in `directory` and printed at once.

    `varied` has the options by which the plans can differ from seed to seed, as they were given.
    Raises RequestError, OSError.
    """
    summary = Summary()
    begin = time.perf_counter()
    header = _header(plans[0]) | varied
    done = _logged(log, header) if log is not None else {}
    for plan in plans:
        if plan.seed in done:
            _take(summary, done[plan.seed])
    waiting = [plan for plan in plans if plan.seed not in done]
    with _executor(jobs, scheduler) as executor, _writer(log, header) as write:
        futures = [executor.submit(judge, plan) for plan in waiting]
        for number, future in enumerate(as_completed(futures), 1):
            verdict, saved = future.result()
            if saved:
                verdict = replace(verdict, file=_saved(Path(directory), verdict.seed, saved))
            write(verdict)
            _take(summary, verdict)
            _progress(number, len(waiting), len(summary.failed), begin)
    summary.seconds = time.perf_counter() - begin
    return summary


def _saved(directory: Path, seed: int, run: str) -> str:
    directory.mkdir(parents=True, exist_ok=True)
    path = directory / f"seed-{seed}.json"
    path.write_text(run)
    return str(path)


def _take(summary: Summary, verdict: Verdict) -> None:
    summary.seeds += 1
    summary.events += verdict.events
    summary.marks.update(verdict.marks)
    summary.excused.update(verdict.excused)
    summary.running_s += verdict.running_s
    summary.calm_s += verdict.calm_s
    summary.late += verdict.late
    summary.twice += verdict.twice
    if verdict.violation:
        checker = verdict.violation.partition(":")[0]
        summary.failed.append((verdict.seed, checker, verdict.file))
        print(f"failed: seed {verdict.seed}: {checker}: {verdict.file}\n  {verdict.violation}", flush=True)


@contextmanager
def _executor(jobs: int, scheduler: str | None) -> Iterator[Executor]:
    """Local processes, or the workers of a Dask cluster, which need this checkout on their path."""
    if scheduler is None:
        # If a worker is killed, this raises; multiprocessing.Pool would wait for ever.
        pool = ProcessPoolExecutor(jobs)
        try:
            yield pool
        finally:
            pool.shutdown(cancel_futures=True)  # or an error would be shown only after all other seeds have run
        return
    try:
        from distributed import Client  # noqa: PLC0415 (it may not be installed)
    except ImportError:
        raise RequestError("--scheduler needs Dask: pip install 'ringipam[cluster]'") from None
    with Client(scheduler) as client, client.get_executor() as pool:
        yield pool


# ── the log, from which an interrupted campaign resumes ───────────────────────────────────────────


def _header(plan: Plan) -> dict[str, object]:
    """What all plans of a campaign have in common, and tells it from others."""
    header: dict[str, object] = {"hosts": plan.hosts, "seconds": plan.seconds, "faults": plan.faults}
    header |= {"features": True} if plan.features else {}
    header |= {"strict": True} if plan.strict else {}
    header |= {"forgetting": True} if plan.forgetting else {}
    header |= {"calm": True} if plan.calm else {}
    return {**header, "mutant": plan.mutant} if plan.mutant else header


def _logged(log: Path, header: dict[str, object]) -> dict[int, Verdict]:
    """The logged verdicts by seed. An incomplete last line is ignored, as the writer may have been killed."""
    if not log.exists():
        return {}
    try:
        lines = log.read_text().split("\n")
        if json.dumps(header).startswith(unfinished := lines.pop()) and not lines:
            return {}
        if not lines:
            raise ValueError(unfinished)
        if json.loads(lines[0]) != header:
            raise RequestError(f"{log} is the log of another campaign, so name another file: {lines[0]}")
        verdicts = [_from_json(json.loads(line)) for line in lines[1:]]
    except ValueError, TypeError, KeyError:
        raise RequestError(f"{log} is not the log of a campaign") from None
    return {verdict.seed: verdict for verdict in verdicts}


def _from_json(data: dict[str, Any]) -> Verdict:
    """The inverse of `as_json`. Raises TypeError, KeyError on anything else."""
    verdict = Verdict(**{**data, "marks": tuple(data["marks"])})
    texts = (verdict.digest, verdict.violation or "", verdict.file, *verdict.marks)
    numbers = verdict.seed, verdict.events, verdict.running_s, verdict.calm_s
    if not all(type(number) is int for number in numbers) or not all(type(t) is str for t in texts):
        raise TypeError
    if type(verdict.excused) is not dict or not all(type(count) is int for count in verdict.excused.values()):
        raise TypeError
    return verdict


@contextmanager
def _writer(log: Path | None, header: dict[str, object]) -> Iterator[Writer]:
    """Append to a log that `_logged` accepts. An incomplete last line is cut off."""
    if log is None:
        yield lambda verdict: None
        return
    with log.open("a+b") as file:
        file.seek(0)
        whole = file.read().rfind(b"\n") + 1
        file.truncate(whole)

        def write_line(data: dict[str, object]) -> None:
            file.write(json.dumps(data).encode() + b"\n")
            file.flush()

        if not whole:
            write_line(header)
        yield lambda verdict: write_line(verdict.as_json())


def _progress(done: int, total: int, failed: int, begin: float) -> None:
    """Progress goes to stderr, so that stdout has whole lines only."""
    if sys.stderr.isatty() or done % 100 == 0:
        left = (time.perf_counter() - begin) / done * (total - done)
        width = 30 * done // total
        bar = "█" * width + "·" * (30 - width)
        print(f"\r{bar} {done}/{total} seeds, {failed} failed, about {left:.0f} s left ", end="", file=sys.stderr)
        sys.stderr.flush()
        if done == total:
            print(file=sys.stderr)
