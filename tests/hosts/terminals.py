"""Answers the questions of a command on a pseudo-terminal."""

import os
import select
import subprocess
from contextlib import suppress

from daemons import until


class Terminal:
    """A command that a person answers."""

    def __init__(self, process: subprocess.Popen[str], master: int) -> None:
        self._process, self._master = process, master
        self.screen = ""
        self._seen = 0

    def _read(self) -> str:
        with suppress(OSError):  # the command has ended
            if select.select([self._master], [], [], 0)[0]:
                self.screen += os.read(self._master, 65536).decode()
        return self.screen[self._seen :]

    def answer(self, question: str, text: str) -> None:
        try:
            until(question, lambda: question in self._read(), 60)
        except AssertionError as error:
            raise AssertionError(self.screen) from error
        self._seen = len(self.screen)
        os.write(self._master, f"{text}\n".encode())

    def end(self) -> int:
        try:
            until("the command ends", lambda: (self._read(), self._process.poll())[1] is not None, 90)
        except AssertionError as error:
            raise AssertionError(self.screen) from error
        self._read()
        os.close(self._master)
        return self._process.returncode
