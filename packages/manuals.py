"""Generates man pages and shell completion from the parser of the command line."""

import argparse
import gzip
from pathlib import Path

import shtab
from argparse_manpage.manpage import Manpage

from packages.tools import VERSION, write
from ringipam.cli import build_parser

COMPLETIONS = {"bash": "bash-completion/completions/ringipam", "zsh": "zsh/vendor-completions/_ringipam"}
PATHS = {"FILE": shtab.FILE, "PATH": shtab.FILE, "DIR": shtab.DIRECTORY}
"""How an argument is completed, by its name in the help."""
SEE_ALSO = """\
The manual begins at /usr/share/doc/ringipam/docs/index.md.
If a message names a page, such as docs/tunnels.md, look for it in /usr/share/doc/ringipam.
"""


def generate(share: Path) -> None:
    """Write ringipam(1) with all commands, a page for each command, and the completions below `share`."""
    parser = build_parser()
    pages = share / "man/man1"
    pages.mkdir(parents=True)
    for command in (parser, *_commands(parser)):
        page = Manpage(command, format="single-commands-section")
        page.prog = command.prog.replace(" ", "-")
        page.description = command.description
        page.source = f"ringipam {VERSION}"
        page.manual = "ringipam manual"
        page.add_section("see also", "=", SEE_ALSO)
        (pages / f"{page.prog}.1.gz").write_bytes(gzip.compress(str(page).encode(), mtime=0))
    _mark_paths(parser)
    for shell, path in COMPLETIONS.items():
        write(share / path, shtab.complete(parser, shell))


def _commands(parser: argparse.ArgumentParser) -> list[argparse.ArgumentParser]:
    groups = (action for action in parser._actions if isinstance(action, argparse._SubParsersAction))
    return list(dict.fromkeys(command for group in groups for command in group.choices.values()))


def _mark_paths(parser: argparse.ArgumentParser) -> None:
    for action in parser._actions:
        if action.metavar in PATHS:
            vars(action)["complete"] = PATHS[str(action.metavar)]
    for command in _commands(parser):
        _mark_paths(command)
