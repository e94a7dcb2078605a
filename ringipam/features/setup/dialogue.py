"""Questions and messages of `setup` and `uninstall`. With --json, standard output has only the result."""

import sys
from argparse import Namespace
from collections.abc import Callable, Iterable, Sequence
from getpass import getpass

from ringipam.errors import RequestError
from ringipam.features.setup.files import Step, carry_out
from ringipam.terminal.arguments import confirm
from ringipam.terminal.output import warn
from ringipam.terminal.progress import waits_for

TRIES = 3


class Dialogue:
    def __init__(self, options: Namespace) -> None:
        self._options = options
        self.can_ask = not options.yes and sys.stdin.isatty()
        self.warnings: list[str] = []

    def say(self, text: str) -> None:
        if self.can_ask or not self._options.json:
            print(text, file=sys.stderr if self._options.json else sys.stdout, flush=True)

    def warn(self, texts: Iterable[str]) -> None:
        for text in texts:
            if text not in self.warnings:
                self.warnings.append(text)
                self.say(f"warning: {text}")

    def ask[T](self, question: str, parse: Callable[[str], T], *, secret: bool = False) -> T:
        """Ask until `parse` accepts the answer. The end of the input ends the program."""
        for _ in range(TRIES):
            try:
                answer = getpass(f"{question}: ", sys.stderr) if secret else _line(question)
                return parse(answer.strip())
            except RequestError as error:
                warn(error.message)
            except EOFError:
                break
        print("nothing was done", file=sys.stderr)
        raise SystemExit(1)

    def agrees(self, question: str, *, default: bool) -> bool:
        def parse(answer: str) -> bool:
            if answer.lower() not in ("", "y", "yes", "n", "no"):
                raise RequestError("answer y or n")
            return answer.lower().startswith("y") if answer else default

        return self.ask(f"{question}? [{'Y/n' if default else 'y/N'}]", parse)

    def carry_out(self, steps: Sequence[Step], declined: str = "") -> None:
        """Show the steps, and do them if the user agrees. With --dry-run, only show them.

        If earlier steps were done, `declined` is the error for a user who does not agree.
        """
        if steps and (self._options.dry_run or self.can_ask):
            self.say("this would:" if self._options.dry_run else "this will:")
            for step in steps:
                self.say(f"  {step.text}")
        if steps and not self._options.dry_run:
            if not declined:
                confirm(self._options, "continue")
            elif self.can_ask and not self.agrees("continue", default=True):
                raise RequestError(declined)
            for step in steps:
                waits_for(f"this step: {step.text}")
                carry_out(step)
                self.say(f"done: {step.text}")


def _line(question: str) -> str:
    print(f"{question}: ", end="", file=sys.stderr, flush=True)
    if not (line := sys.stdin.readline()):
        raise EOFError
    return line
