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
JSON = "`--json`"
COMMON_MIN = 3
"""If this many commands explain an option in the same words, the page explains it once for all of them."""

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
    json_rows = [row for row in _rows(top["status"]) if row[0] == JSON]
    global_rows = [json_rows, connection_rows]
    common_rows = _common_rows(commands, global_rows)
    yield "## Commands"
    yield _table("task", [(heading, ", ".join(map(_link, group))) for heading, group in groups.items()])
    yield "Defaults are in parentheses. `ringipam --version` prints the version."
    yield "### JSON"
    yield f"With {JSON}, a command prints JSON. {_all_except(commands, json_rows)} takes this option."
    yield "### Connection options"
    yield f"These options choose the daemon. {_all_except(commands, connection_rows)} takes them."
    yield _table("option", connection_rows)
    yield "### Common options"
    yield "A command takes each of these options if its synopsis names the option."
    yield _table("option", common_rows)
    for command in commands:
        yield from _section(command, _specific_rows(command, global_rows), common_rows)


def _name(command: argparse.ArgumentParser) -> str:
    return command.prog.removeprefix("ringipam ")


def _link(command: argparse.ArgumentParser) -> str:
    return f"[`{_name(command)}`](#{_name(command).replace(' ', '-')})"


def _takes(command: argparse.ArgumentParser, rows: list[Row]) -> bool:
    return set(rows) <= set(_rows(command))


def _all_except(commands: list[argparse.ArgumentParser], rows: list[Row]) -> str:
    *exceptions, last = [_link(command) for command in commands if not _takes(command, rows)]
    return f"Every command except {', '.join(exceptions)} and {last}"


def _specific_rows(command: argparse.ArgumentParser, global_rows: list[list[Row]]) -> list[Row]:
    """Return a command's arguments, without the sets of options that nearly all commands take."""
    taken = [row for rows in global_rows if _takes(command, rows) for row in rows]
    return [row for row in _rows(command) if row not in taken]


def _common_rows(commands: list[argparse.ArgumentParser], global_rows: list[list[Row]]) -> list[Row]:
    """Return each common option with the help text that most commands give it."""
    counts = Counter(row for command in commands for row in _specific_rows(command, global_rows))
    common: dict[str, str] = {}
    for (argument, about), count in counts.most_common():
        if argument.startswith("`--") and count >= COMMON_MIN:
            common.setdefault(argument, about)
    return list(common.items())


def _section(command: argparse.ArgumentParser, rows: list[Row], common_rows: list[Row]) -> Iterator[str]:
    shared = [f"[{option.strip('`')}]" for option, about in rows if (option, about) in common_rows]
    own = [action for action in _arguments(command) if _row(action) in rows and _row(action) not in common_rows]
    about = _text(command.description)
    yield f"### `{_name(command)}`"
    yield f"{about[:1].upper()}{about[1:].removesuffix('.')}."
    if rows:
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
