"""The command line. `main` runs a command, and reports errors as one line and an exit status."""

import argparse
import errno
import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import nullcontext
from importlib import import_module
from io import TextIOWrapper
from typing import NoReturn, override

from ringipam.errors import DaemonUnreachableError, NotReadyError, RingIpamError, StoreError
from ringipam.features import FEATURES
from ringipam.terminal import INTERRUPTED, progress
from ringipam.terminal.arguments import Parser, subcommands
from ringipam.terminal.output import print_change, print_error, shows_everything, warn
from ringipam.version import __version__

OK = 0
REFUSED = 1
WRONG_USAGE = 2
UNREACHABLE = 3

START = "First steps"
LEASES = "Hand out addresses"
CONTAINERS = "Connect containers"
VIEWS = "See the cluster"
PLAN = "Plan ranges and pools"
HOSTS = "Add and remove hosts"
REPAIR = "Back up and repair"

Groups = Mapping[str, Sequence[str]]
"""The names of commands, by their heading in the help."""

COMMANDS: dict[str, Groups] = {
    "launch": {START: ("launch",)},
    "leases": {START: ("allocate", "list"), LEASES: ("claim", "lookup", "release"), CONTAINERS: ("reconcile",)},
    "views": {START: ("status",), VIEWS: ("ring", "peers", "why"), REPAIR: ("conflicts",)},
    "plan": {PLAN: ("apply", "export", "usage")},
    "members": {HOSTS: ("connect", "forget", "prime", "leave", "remove-peer"), PLAN: ("range",), REPAIR: ("rejoin",)},
    "install": {CONTAINERS: ("cni",), HOSTS: ("unit",)},
    "disk": {REPAIR: ("backup", "check", "repair", "history")},
}
"""The modules of this package with their commands. A feature has its own `COMMANDS` in its `__init__.py`."""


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
        return _if_needed(options, error) if getattr(options, "if_needed", False) else _fail(error, REFUSED)
    except OSError as error:
        if error.errno not in (errno.EPIPE, errno.ENOSPC, errno.EDQUOT):
            raise
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # Python must not write the rest at exit
        # A reader such as `head` needs no more output. But a command with `--yes` may print before it acts.
        may_act = hasattr(options, "yes") and not getattr(options, "dry_run", False)
        if error.errno == errno.EPIPE and not may_act:
            return OK
        doubt = "; the command may not have finished" if may_act else ""
        return _fail(StoreError(f"cannot write {error.filename or 'the output'}: {error.strerror}{doubt}"), REFUSED)
    except KeyboardInterrupt:
        return INTERRUPTED


def _fail(error: RingIpamError, status: int) -> int:
    print_error(error)
    return status


def _if_needed(options: argparse.Namespace, error: RingIpamError) -> int:
    """Turn an error into a success if it says that the command's work is done already."""
    is_done = error.details.get("already_done")
    if is_done:
        warn(f"already done: {error.message.partition(': see ')[0]}")
        print_change(options, {}, changed=False)
        return OK
    if is_done is False:
        error = NotReadyError(f"{error.message}. But this host is still catching up with the others: try again")
    return _fail(error, REFUSED)


def build_parser(command: Sequence[str] = ()) -> Parser:
    """Create the parser. With `command`, load only its modules: loading all takes as long as running a command."""
    parser = _Root(prog="ringipam", description="Addresses for containers, from a range that hosts share.")
    parser.add_argument("--version", action=_Version, nargs=0, default=argparse.SUPPRESS, help="print the version")
    # With `prog`, argparse does not format a usage line, which is slow.
    commands = parser.add_subparsers(metavar="COMMAND", required=True, prog="ringipam", parser_class=Parser)
    having = [module for module, groups in _modules() if any(set(command) & set(names) for names in groups.values())]
    for module in having or dict(_modules()):
        import_module(module).add_commands(commands)
    return parser


def help_groups() -> Groups:
    """Return all commands in the order of the help. Headings that only features have stand before the repairs."""
    found: dict[str, list[str]] = {heading: [] for heading in (START, LEASES, CONTAINERS, VIEWS, PLAN, HOSTS)}
    for _, groups in _modules():
        for heading, names in groups.items():
            found[heading] = list(dict.fromkeys((*found.get(heading, ()), *names)))
    found[REPAIR] = found.pop(REPAIR)
    return found


def _modules() -> Iterator[tuple[str, Groups]]:
    """Yield the name of each module that has commands, with these commands."""
    yield from ((f"{__name__}.{module}", groups) for module, groups in COMMANDS.items())
    for name in FEATURES:
        feature = import_module(f"ringipam.features.{name}")
        if hasattr(feature, "COMMANDS"):
            yield f"{feature.__name__}.cli", feature.COMMANDS


class _Root(Parser):
    """The parser of `ringipam` itself, whose help groups the commands by task."""

    @override
    def format_help(self, formatter: argparse.HelpFormatter | None = None) -> str:
        # argparse can group arguments, but not commands. So a second parser shows each command as an argument.
        usage = "%(prog)s [--help] [--version] COMMAND ..."
        epilog = "`ringipam COMMAND --help` explains a command."
        shown = Parser(self.prog, usage, self.description, epilog, add_help=False)
        commands = subcommands(self)
        for heading, names in help_groups().items():
            group = shown.add_argument_group(heading)
            for name in names:
                group.add_argument(name, help=commands[name].description)
        return shown.format_help()


class _Version(argparse.Action):
    """Unlike the action of argparse, it prints one line on a terminal of any width."""

    @override
    def __call__(self, parser: argparse.ArgumentParser, *_: object) -> NoReturn:
        print(f"ringipam {__version__}")
        parser.exit()
