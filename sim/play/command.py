"""The command `play`."""

import argparse
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NoReturn

from msgspec import json
from tqdm import tqdm

from ringipam.errors import RequestError, RingIpamError
from sim.checkers import Violation
from sim.play.answer import in_words
from sim.play.chart import page
from sim.play.player import play
from sim.play.reading import load
from sim.play.site import violation_text
from sim.process import EXIT_INTERRUPTED

BAR = "{desc} {percentage:3.0f}% |{bar}| {remaining} left"


def add_parser(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = commands.add_parser(
        "play",
        help="play your own deployment from a file",
        description="Play the deployment that a TOML file describes, and tell what became of its containers.",
        epilog="Exit status: 0 all is well, 1 an address was held twice or `expect` does not hold, 2 a wrong file,"
        " 130 Ctrl-C, which prints the answer so far.",
    )
    parser.add_argument("file", type=Path, metavar="FILE", help="hosts, their load, and events (docs/simulate.md)")
    parser.add_argument("--seed", type=int, default=1, help="another seed gives other timings (default: 1)")
    parser.add_argument("--json", action="store_true", help="print the outcome as one JSON object")
    parser.add_argument("--html", type=Path, metavar="FILE", help="also write a page with charts")
    parser.set_defaults(do=_play)


def _play(options: argparse.Namespace) -> int:
    deployment = load(options.file)
    if options.html:
        _check_page(options.html, options.file)
    with _progress() as progress:
        try:
            outcome = play(deployment, options.seed, progress.show)
        except RingIpamError as error:
            raise RequestError(f"{options.file}: {error.message}") from None
        except Violation as error:
            progress.close()
            print(f"VIOLATION while the hosts formed the ring: {violation_text(error)}.", file=sys.stderr)
            return 1
        except KeyboardInterrupt:
            progress.close()
            print("Interrupted while the hosts formed the ring, so there is no answer yet.", file=sys.stderr)
            return EXIT_INTERRUPTED
        progress.close()
        try:
            print(json.encode(outcome).decode() if options.json else in_words(outcome))
        finally:  # a reader such as `head` may have gone
            if options.html:
                options.html.write_text(page(outcome, options.file.name), encoding="utf-8", errors="replace")
    if progress.is_interrupted:
        return EXIT_INTERRUPTED
    return 1 if outcome.violation or outcome.unmet else 0


class _Progress:
    """Shows a bar for each task. Delays Ctrl-C until the next call, when no host is in the middle of a step.

    A second Ctrl-C is not delayed.
    """

    def __init__(self) -> None:
        self._bar: tqdm[NoReturn] | None = None
        self._task = ""
        self._done = 0
        self.is_interrupted = False
        self.usual_handler = signal.getsignal(signal.SIGINT)

    def show(self, task: str, done: int, total: int) -> None:
        if self.is_interrupted:
            raise KeyboardInterrupt
        if self._bar is None or task != self._task:
            self.close()
            self._bar = tqdm(desc=task, total=total, bar_format=BAR, disable=None, leave=False, delay=0.5, smoothing=0)
            self._task = task
            self._done = 0
        self._bar.update(done - self._done)
        self._done = done

    def interrupt(self, number: int, frame: object) -> None:
        self.is_interrupted = True
        signal.signal(signal.SIGINT, self.usual_handler)

    def close(self) -> None:
        if self._bar is not None:
            self._bar.close()


@contextmanager
def _progress() -> Iterator[_Progress]:
    progress = _Progress()
    if progress.usual_handler is not signal.SIG_IGN:  # as in a script's background job
        signal.signal(signal.SIGINT, progress.interrupt)
    try:
        yield progress
    finally:
        signal.signal(signal.SIGINT, progress.usual_handler)
        progress.close()


def _check_page(path: Path, source: Path) -> None:
    """Refuse a page that cannot be written before the run, which can take minutes."""
    if path.exists() and path.samefile(source):
        raise RequestError(f"--html would overwrite {source}: name another file")
    is_new = not os.path.lexists(path)
    try:
        path.open("a").close()
        if is_new:
            path.unlink()  # the run may end without an answer
    except OSError as error:
        raise RequestError(f"cannot write {path}: {error.strerror}") from None
