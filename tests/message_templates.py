"""Finds all messages that operators get without asking, as templates, in the source of ringipam.

These are the log lines of level warning and above, the warnings in `status`, and the reasons for which a host fences
itself. Errors of commands are left out, as they explain themselves.
"""

import ast
import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from ringipam.model.counts import count_text

SOURCE = Path(__file__).parent.parent / "ringipam"

WARNING_CALLS = {"warning", "error", "critical", "exception", "warn", "_warn", "fence"}
WARNING_FUNCTIONS = {
    "warnings",
    "notice",
    "notices",
    "_expiry",
    "permission_warnings",
    "overlaps",
}
"""Functions that return warnings for `status`."""

PLACE = "{}"


@dataclass(frozen=True, order=True)
class Message:
    where: str
    line: int
    text: str
    """The text as in the source, with the names of placeholders in braces."""

    @property
    def template(self) -> str:
        return template(self.text)


def template(text: str) -> str:
    """Return `text` with all placeholders equal, so that renaming a variable changes no template."""
    return re.sub(r"\{[^{}]*\}|%s", PLACE, text)


@cache
def warnings() -> list[Message]:
    return [
        Message(where, value.lineno, text)
        for where, tree in _modules()
        for value in _warned(tree)
        if re.search(r"\w\w", template(text := _text(value))) and " " in text
    ]


def texts() -> set[str]:
    """The templates of all strings in the source, also of those that are no messages."""
    return {template(_text(node)) for _, tree in _modules() for node in ast.walk(tree) if _is_text(node)}


@cache
def _modules() -> list[tuple[str, ast.Module]]:
    paths = sorted(SOURCE.rglob("*.py"))
    return [(str(path.relative_to(SOURCE.parent)), ast.parse(path.read_text())) for path in paths]


def _warned(tree: ast.Module) -> Iterator[ast.expr]:
    shared = {name: values for name, values in _assigned(tree).items() if "." in name or name.isupper()}
    for function in ast.walk(tree):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            assigned = shared | _assigned(function)
            for node in ast.walk(function):
                if isinstance(node, ast.Call):
                    for argument in _warning_arguments(node):
                        yield from _resolved(argument, assigned)
            if function.name in WARNING_FUNCTIONS:
                for statement in function.body[isinstance(function.body[0], ast.Expr) :]:
                    yield from _outermost_texts(statement)


def _warning_arguments(call: ast.Call) -> list[ast.expr]:
    name = getattr(call.func, "attr", getattr(call.func, "id", ""))
    if name == "log" and call.args and "'info'" not in ast.unparse(call.args[0]):
        return call.args[1:]
    if name == "warn":
        return call.args[1:]  # the first argument is the key of the warning
    return call.args if name in WARNING_CALLS else []


def _assigned(scope: ast.AST) -> dict[str, list[ast.expr]]:
    """The values that are assigned to each name or attribute in `scope`."""
    found: dict[str, list[ast.expr]] = {}
    for node in ast.walk(scope):
        if isinstance(node, ast.Assign):
            found.setdefault(ast.unparse(node.targets[0]), []).append(node.value)
    return found


def _resolved(value: ast.expr, assigned: dict[str, list[ast.expr]]) -> Iterator[ast.expr]:
    if isinstance(value, ast.Name | ast.Attribute):
        for meaning in assigned.get(ast.unparse(value), ()):
            yield from _outermost_texts(meaning)
    else:
        yield from _outermost_texts(value)


def _outermost_texts(node: ast.AST) -> Iterator[ast.expr]:
    if isinstance(node, ast.Constant | ast.JoinedStr):
        if _is_text(node):
            yield node
    else:
        for child in ast.iter_child_nodes(node):
            yield from _outermost_texts(child)


def _is_text(node: ast.AST) -> bool:
    return isinstance(node, ast.JoinedStr) or (isinstance(node, ast.Constant) and isinstance(node.value, str))


def _text(node: ast.AST) -> str:
    parts = node.values if isinstance(node, ast.JoinedStr) else [node]
    return " ".join("".join(map(_part, parts)).split())


def _part(part: ast.AST) -> str:
    if isinstance(part, ast.Constant):
        return str(part.value)
    assert isinstance(part, ast.FormattedValue)
    if isinstance(part.value, ast.Call) and ast.unparse(part.value.func) == "count_text":
        return count_text(2, *map(_text, part.value.args[1:]), number=lambda _: "{count}")  # the page has the plural
    return "{" + re.sub(r"[{}\"']", "", ast.unparse(part.value)) + "}"
