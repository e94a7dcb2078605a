"""The command line. `main` runs a command, and reports errors as one line and an exit status."""

from __future__ import annotations

import argparse
import errno
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from importlib import import_module
from io import TextIOWrapper
from typing import NoReturn

from ringipam.errors import DaemonUnreachableError, RingIpamError
from ringipam.features import FEATURES
from ringipam.terminal import progress
from ringipam.terminal.arguments import Parser
from ringipam.terminal.output import shows_everything, warn

OK, REFUSED, WRONG_USAGE, UNREACHABLE = 0, 1, 2, 3

FIRST = {
    "launch": ("launch",),
    "leases": ("allocate", "claim", "lookup", "release", "reconcile", "list"),
    "install": ("cni", "unit"),
    "views": ("status", "ring", "peers", "conflicts", "why"),
}
LAST = {
    "plan": ("apply", "export", "usage"),
    "members": ("connect", "forget", "prime", "leave", "remove-peer", "rejoin", "range"),
    "disk": ("backup", "check", "repair", "history"),
}
"""The modules with their commands. Those of the features stand between the two in the help."""


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command, and return its exit status (docs/cli.md)."""
    if isinstance(sys.stdout, TextIOWrapper) and (sys.stdout.errors == "strict" or not shows_everything()):
        sys.stdout.reconfigure(errors="backslashreplace")  # do not fail on characters that the terminal cannot show
    options = argparse.Namespace()
    try:
        arguments = sys.argv[1:] if argv is None else list(argv)
        options = build_parser(arguments[:1]).parse_args(arguments)
        is_typed_in = "-" in arguments and sys.stdin is not None and sys.stdin.isatty()
        with nullcontext() if is_typed_in else progress.shown(arguments[0]):
            status: int | None = options.run(options)
        sys.stdout.flush()
        return status or OK
    except SystemExit as ended:  # argparse has printed its help or an error
        return ended.code if isinstance(ended.code, int) else WRONG_USAGE
    except DaemonUnreachableError as error:
        return _fail(error, UNREACHABLE)
    except RingIpamError as error:
        return _fail(error, REFUSED)
    except OSError as error:
        if error.errno not in (errno.EPIPE, errno.ENOSPC, errno.EDQUOT):
            raise
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # Python must not write the rest at exit
        # A reader such as `head` needs no more output. But a command with `--yes` may print before it acts.
        acts = hasattr(options, "yes") and not getattr(options, "dry_run", False)
        if error.errno == errno.EPIPE and not acts:
            return OK
        doubt = "; the command may not have finished" if acts else ""
        warn(f"cannot write {error.filename or 'the output'}: {error.strerror}{doubt}")
        return REFUSED
    except KeyboardInterrupt:
        return 130


def _fail(error: RingIpamError, status: int) -> int:
    warn(" ".join(error.message.split()))
    return status


def build_parser(command: Sequence[str] = ()) -> Parser:
    """Create the parser. With `command`, only its group: creating all groups takes as long as running a command."""
    parser = Parser(prog="ringipam", description="Addresses for containers, from a range that hosts share.")
    parser.add_argument("--version", action=_Version, nargs=0, default=argparse.SUPPRESS, help="print the version")
    # With `prog`, argparse does not format a usage line, which is slow.
    commands = parser.add_subparsers(metavar="COMMAND", required=True, prog="ringipam")
    wanted = next(([module] for module, names in _groups() if set(command) & set(names)), None)
    for module in wanted or dict(_groups()):
        import_module(module).add_commands(commands)
    return parser


def _groups() -> Iterator[tuple[str, Sequence[str]]]:
    """Yield each module with its commands.

    A feature with a `cli.py` names them as `COMMANDS` in its `__init__.py`. `HELP_RANK` moves them down in the help.
    """
    yield from ((f"{__name__}.{module}", names) for module, names in FIRST.items())
    features = [import_module(f"ringipam.features.{name}") for name in FEATURES]
    for feature in sorted(features, key=lambda feature: getattr(feature, "HELP_RANK", 0)):
        if hasattr(feature, "COMMANDS"):
            yield f"{feature.__name__}.cli", feature.COMMANDS
    yield from ((f"{__name__}.{module}", names) for module, names in LAST.items())


class _Version(argparse.Action):
    """Reads the version only when needed, as that takes longer than most commands."""

    def __call__(self, parser: argparse.ArgumentParser, *_: object) -> NoReturn:
        from ringipam.version import release

        print(f"ringipam {release()}")
        parser.exit()
