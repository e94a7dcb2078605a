"""Lets Ctrl-C and a closed pipe end a command of the simulator without a traceback.

KeyboardInterrupt cannot do that. Python prints it if it strikes an import, a finalizer, a worker or the handling of an
earlier interrupt. So Ctrl-C ends the process and its workers at once. Only `play` delays that, to print its answer.
"""

import gc
import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from io import TextIOWrapper
from typing import NoReturn
lazy import multiprocessing  # Ctrl-C may come while it loads

EXIT_INTERRUPTED = 128 + signal.SIGINT
EXIT_CLOSED_PIPE = 128 + signal.SIGPIPE
STDERR = 2


def run_as_process(command: Callable[[], int]) -> int:
    """Return the exit status of a command that has this process to itself."""
    main_pid = os.getpid()

    def interrupt(number: int, frame: object) -> None:
        if os.getpid() == main_pid:  # a worker waits to be killed, or its pool would report its death
            _end(EXIT_INTERRUPTED)

    if signal.getsignal(signal.SIGINT) is not signal.SIG_IGN:  # as in a script's background job
        signal.signal(signal.SIGINT, interrupt)
    multiprocessing.set_start_method("fork")  # other workers would begin with Python's own handler
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)  # `_end` flushes nothing, as that could block
    try:
        try:
            return command()
        finally:
            gc.freeze()  # or Python would collect the worlds at its exit
            if sys.stdout is not None:
                sys.stdout.flush()  # argparse ignores that its help was not written
    except BrokenPipeError:
        _end(EXIT_CLOSED_PIPE)


def _end(status: int) -> NoReturn:
    """Kill the workers, and exit without another word."""
    try:
        if os.isatty(STDERR):
            os.write(STDERR, b"\n")  # below a bar of progress
        os.dup2(os.open(os.devnull, os.O_WRONLY), STDERR)
        with suppress(KeyError, AttributeError):  # it has not been imported yet
            for worker in sys.modules["multiprocessing"].active_children():
                worker.kill()
    finally:
        os._exit(status)
