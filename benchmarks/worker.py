"""Load generators in separate processes, so that they use none of the measured process's time.

Parent and child exchange JSON objects, one per line, over the child's standard input and output. The child first sends
one object without a request, when it is ready.
"""

import json
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parent.parent


class Worker:
    """The parent's side. Raises RuntimeError if the child ends; the reason is on standard error then."""

    def __init__(self, command: Sequence[str], source: Path = ROOT) -> None:
        pipe = subprocess.PIPE
        self._name = " ".join(command)
        self._process = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, cwd=source)
        self.pid = self._process.pid
        self.ready = self._answer()

    def ask(self, question: dict[str, Any]) -> dict[str, Any]:
        assert self._process.stdin is not None
        with suppress(BrokenPipeError):  # the child has ended, so `_answer` raises the error
            self._process.stdin.write(json.dumps(question) + "\n")
            self._process.stdin.flush()
        return self._answer()

    def close(self) -> None:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        with suppress(BrokenPipeError):
            self._process.stdin.close()
        try:
            self._process.wait(timeout=30)
        finally:
            self._process.kill()
            self._process.wait()
            self._process.stdout.close()

    def _answer(self) -> dict[str, Any]:
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        if not line:
            self._process.kill()
            raise RuntimeError(f"{self._name} ended with {self._process.wait()}")
        answer: dict[str, Any] = json.loads(line)
        return answer


def python(module: str, *arguments: object, source: Path = ROOT) -> Worker:
    """Start a module of this package as a worker. `source` may be the directory of another commit."""
    return Worker([sys.executable, "-m", f"benchmarks.{module}", *map(str, arguments)], source)


def say(answer: dict[str, Any]) -> None:
    """Send one line to the parent. Called in the child."""
    sys.stdout.write(json.dumps(answer) + "\n")
    sys.stdout.flush()


def serve(answer: Callable[[dict[str, Any]], dict[str, Any]]) -> None:
    """Answer the parent's requests until it closes the connection. Called in the child."""
    say({})
    for line in sys.stdin:
        say(answer(json.loads(line)))
