"""Writes the reference in docs/cli.md from the parser of the command line.

argparse has no public way to read a parser, so this uses its private names.
"""

import argparse
import re
from collections import Counter
from collections.abc import Iterator
from itertools import chain
from pathlib import Path

from ringipam.cli import build_parser, help_groups
from ringipam.terminal.arguments import SOCKET, Parser, subcommands

PAGE = Path(__file__).parents[1] / "cli.md"
COMMAND = ".venv/bin/python docs/tools/cli_page.py"
MARK = f"<!-- `{COMMAND}` writes the rest of this page from the help texts. -->\n"
CONNECTION = "[CONNECTION …]"
COMMON = ("`--json`", "`--yes`", "`--if-needed`", "`--timeout S`")
"""Options that many commands have. The page explains each once, and again only where it means something else."""

Row = tuple[str, str]


def current() -> str:
    """Return the page as it should be."""
    written, mark, _ = PAGE.read_text().partition(MARK)
    if not mark:
        raise SystemExit(f"{PAGE} lacks the line {MARK}")
    return written + mark + "".join(f"\n{block}\n" for block in _blocks(build_parser()))


def _blocks(root: argparse.ArgumentParser) -> Iterator[str]:
    connection = Parser(add_help=False)
    for add in SOCKET:
        add(connection)
    connection_rows = _rows(connection)
    top = subcommands(root)
    groups = {
        heading: [command for name in names for command in _commands(top[name])]
        for heading, names in help_groups().items()
    }
    commands = list(chain(*groups.values()))
    common_rows = _common_rows(commands)
    yield "## Commands"
    yield _table("task", [(heading, ", ".join(map(_link, group))) for heading, group in groups.items()])
    yield "Defaults are in parentheses. `ringipam --version` prints the version."
    yield "### Common options"
    yield "A command takes those that its synopsis names."
    yield _table("option", common_rows)
    yield "### Connection options"
    yield f"`{CONNECTION}` in a synopsis stands for these options."
    yield _table("option", connection_rows)
    for command in commands:
        yield from _section(command, common_rows, connection_rows)


def _name(command: argparse.ArgumentParser) -> str:
    return command.prog.removeprefix("ringipam ")


def _link(command: argparse.ArgumentParser) -> str:
    return f"[`{_name(command)}`](#{_name(command).replace(' ', '-')})"


def _common_rows(commands: list[argparse.ArgumentParser]) -> list[Row]:
    """Return each common option with the help text that most commands give it."""
    rows = Counter(row for command in commands for row in _rows(command))
    return [next(row for row, _ in rows.most_common() if row[0] == option) for option in COMMON]


def _section(command: argparse.ArgumentParser, common_rows: list[Row], connection_rows: list[Row]) -> Iterator[str]:
    rows = _rows(command)
    explained = [row for row in common_rows if row in rows]
    shared = [f"[{option.strip('`')}]" for option, _ in explained]
    if all(row in rows for row in connection_rows):
        explained += connection_rows
        shared.append(CONNECTION)
    own = [action for action in _arguments(command) if _row(action) not in explained]
    about = _text(command.description)
    yield f"### `{_name(command)}`"
    yield f"{about[:1].upper()}{about[1:].removesuffix('.')}."
    yield f"```\n{' '.join([command.prog, *_usage(own), *shared])}\n```"
    if own_rows := [_row(action) for action in own if action.help]:
        yield _table("argument", own_rows)
    if command.epilog:
        yield _text(command.epilog)


def _commands(parser: argparse.ArgumentParser) -> Iterator[argparse.ArgumentParser]:
    """Yield a parser and the commands below it, without those that only have further commands."""
    if parser.get_default("run"):
        yield parser
    for command in subcommands(parser).values():
        yield from _commands(command)


def _arguments(parser: argparse.ArgumentParser) -> list[argparse.Action]:
    hidden = (argparse._HelpAction, argparse._SubParsersAction)
    return [one for one in parser._actions if not isinstance(one, hidden) and one.help != argparse.SUPPRESS]


def _usage(arguments: list[argparse.Action]) -> list[str]:
    """Unlike argparse's usage line, this one is the same in every version of Python."""
    words = [_spelling(action) for action in arguments if not action.option_strings or action.required]
    if any(action.option_strings and not action.required for action in arguments):
        words.append("[OPTION …]")
    return words


def _spelling(action: argparse.Action) -> str:
    name = str(action.metavar or "|".join(map(str, action.choices or ())) or action.dest.upper())
    values = {0: "", "?": f"[{name}]", "*": f"[{name} …]", "+": f"{name} …"}.get(action.nargs, name)
    return f"{', '.join(action.option_strings)} {values}".strip()


def _rows(parser: argparse.ArgumentParser) -> list[Row]:
    return [_row(action) for action in _arguments(parser)]


def _row(action: argparse.Action) -> Row:
    about = _text(action.help and action.help % vars(action))
    if action.choices and action.metavar:
        about += f": {', '.join(f'`{choice}`' for choice in action.choices)}"
    return f"`{_spelling(action)}`", about


def _text(text: str | None) -> str:
    """Return a help text as Markdown, with options as code."""
    parts = " ".join((text or "").split()).split("`")
    parts[::2] = [re.sub(r"--[a-z][a-z0-9-]*", r"`\g<0>`", re.sub(r"[*<]", r"\\\g<0>", part)) for part in parts[::2]]
    return "`".join(parts)


def _table(title: str, rows: list[Row]) -> str:
    lines = ["| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |" for row in rows]
    return "\n".join([f"| {title} | |", "|---|---|", *lines])


if __name__ == "__main__":
    PAGE.write_text(current())
