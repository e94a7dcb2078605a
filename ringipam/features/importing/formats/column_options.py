"""Applies the options `--column` to the tables of a file.

`--column ROLE=TITLE` applies to each table that has this title. An option can also give a column's letter, or `none`.
If the import would ask which column has the role, and offers that letter or `none`, the option only answers that
question and leaves the other tables alone. Otherwise it applies to all tables. If several options fit, the last wins.
"""

from collections.abc import Sequence
from functools import partial

from ringipam.errors import RequestError
from ringipam.features.importing.formats.columns import NONE, Columns, letter_of, recognise
from ringipam.features.importing.formats.sections import Table
from ringipam.features.importing.found import Choices

Option = tuple[str, str]
"""A role, and a title or letter in lower case."""


def titles_of_addresses(choices: Choices) -> set[str]:
    """Return the titles that mark a row of titles. Up to two characters may be a letter, which any cell can have."""
    return {_plain(text) for text in choices.columns.get("address", ()) if len(text) > 2 and text != NONE}


def columns_of(tables: Sequence[Table], choices: Choices) -> list[Columns]:
    """Return the columns of each table. Asks if there is a doubt, which may raise RequestError."""
    _check(tables, choices)
    options = [(role, _plain(text)) for role, texts in choices.columns.items() for text in texts]
    titles = {title.casefold() for table in tables for title in table.titles} - {NONE}
    titled = [(role, text) for role, text in options if text in titles]
    offered: set[Option] = set()

    def collect(role: str, answers: list[str]) -> str:
        offered.update((role, answer.casefold()) for answer in answers)
        return answers[0]

    if len(titled) < len(options):
        for table in tables:
            recognise(table, _given(table, [], titled), collect)
    for_all_tables = [option for option in options if option not in titled and option not in offered]

    def ask(table: Table, role: str, answers: list[str]) -> str:
        for given_role, text in reversed(options):
            if given_role == role and text in map(str.casefold, answers):
                return text
        return choices.ask(f"{table.place}: which column has the {role}", f"--column {role}=COLUMN", answers)

    return [recognise(table, _given(table, for_all_tables, titled), partial(ask, table)) for table in tables]


def _check(tables: Sequence[Table], choices: Choices) -> None:
    if not tables:
        return
    texts = [text for of_role in choices.columns.values() for text in of_role if text != NONE]
    for text in texts:
        if not any(_titled(table, _plain(text)) or _lettered(table, text) for table in tables):
            known = dict.fromkeys(Columns(table).title(at) for table in tables for at in range(table.width))
            raise RequestError(f"{tables[0].place}: there is no column {text}, only {', '.join(known)}")


def _given(table: Table, for_all_tables: Sequence[Option], titled: Sequence[Option]) -> dict[str, list[int]]:
    """Return the columns that the options name in a table, by role. A title is surer than a letter."""
    given = {}
    for role, text in for_all_tables:
        columns = _lettered(table, text)
        if columns or text == NONE:
            given[role] = columns
    for role, text in titled:
        if columns := _titled(table, text):
            given[role] = columns
    return given


def _plain(title: str) -> str:
    return " ".join(title.casefold().split())


def _titled(table: Table, text: str) -> list[int]:
    return [at for at, title in enumerate(table.titles) if title.casefold() == text][:1]


def _lettered(table: Table, text: str) -> list[int]:
    """Return the column that a letter names, if the table has it.

    Tables with the same titles can stand side by side. If the letter names a column to the left of this table's titles,
    it means the corresponding column of this table.
    """
    for at in range(table.width):
        if letter_of(at) == text.upper():
            is_left_of_titles = not any(table.titles[: at + 1])
            return [at + table.shift] if is_left_of_titles else [at]
    return []
