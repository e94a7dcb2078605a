"""Finds names that say nothing, and tricks: `python tests/plain_code.py [PATH…]`, a part of `make lint`.

It finds only what a short check can. CONTRIBUTING.md, "Style", has the plain form of each kind.
"""

import ast
import re
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[1]
FOLDERS = ("ringipam", "sim", "benchmarks", "packages")
EMPTY_NAMES = ("one", "its", "each")
BOOLEAN_NAME = re.compile(r"_?(is|has|are|was|can|may)_\w+|bool|any|all|isinstance")


def _is_boolean(node: ast.expr) -> bool:
    match node:
        case ast.Compare() | ast.BoolOp() | ast.UnaryOp(op=ast.Not()):
            return True
        case ast.Name(id=name) | ast.Attribute(attr=name):
            return bool(BOOLEAN_NAME.fullmatch(name))
        case ast.Call(func=function):
            return _is_boolean(function)
    return False


def _is_sequence(node: ast.expr) -> bool:
    is_text = isinstance(node, ast.Constant) and isinstance(node.value, str | bytes)
    return is_text or isinstance(node, ast.List | ast.Tuple | ast.JoinedStr)


def _is_empty(node: ast.expr) -> bool:
    return isinstance(node, ast.List | ast.Tuple) and not node.elts


def _does_nothing(node: ast.expr | None) -> bool:
    return isinstance(node, ast.Name) and node.id in ("bool", "list", "tuple")


def _is_packed(target: ast.expr, values: list[ast.expr]) -> bool:
    """Three or more assignments in one line. Names may change places."""
    if not isinstance(target, ast.Tuple) or len(values) < 3:
        return False
    return sorted(map(ast.unparse, target.elts)) != sorted(map(ast.unparse, values))


def _name_problem(node: ast.AST) -> str | None:
    match node:
        case ast.Name(id=name, ctx=ast.Store()) | ast.arg(arg=name) if name in EMPTY_NAMES:
            return f"`{name}` says nothing: name it after what it is"
    return None


def _condition_problem(node: ast.AST) -> str | None:
    match node:
        case ast.For(iter=ast.IfExp() as choice) | ast.comprehension(iter=ast.IfExp() as choice):
            if _is_empty(choice.body) or _is_empty(choice.orelse):
                return "an `if` is written as a loop over nothing: put the loop into an `if`"
        case ast.Starred(value=ast.IfExp()):
            return "a conditional expression is unpacked: choose in an `if` first"
        case ast.IfExp():
            if any(isinstance(inner, ast.IfExp) for inner in ast.walk(node) if inner is not node):
                return "a conditional expression is inside another: write `if` statements"
    return None


def _trick(node: ast.AST) -> str | None:
    match node:
        case ast.BinOp(left=left, op=ast.Mult(), right=right):
            if (_is_sequence(left) and _is_boolean(right)) or (_is_boolean(left) and _is_sequence(right)):
                return "a sequence is multiplied by a boolean: write an `if`"
        case ast.Assign(targets=[target], value=ast.Tuple(elts=values)) if _is_packed(target, values):
            return "three or more assignments share a line: give each its own"
        case ast.IfExp(body=first, orelse=second) if _does_nothing(first) or _does_nothing(second):
            return "a type stands for a function that does nothing: give that function a name"
        case ast.Yield(value=value) | ast.Return(value=value) if _does_nothing(value):
            return "a type stands for a function that does nothing: give that function a name"
        case ast.arguments() if any(map(_does_nothing, [*node.defaults, *node.kw_defaults])):
            return "a type stands for a function that does nothing: give that function a name"
    return None


def _line_of(node: ast.AST) -> int:
    """Some nodes, such as the loop of a comprehension, have no line of their own."""
    return next(inner.lineno for inner in ast.walk(node) if hasattr(inner, "lineno"))


def findings(source: str) -> Iterator[tuple[int, str]]:
    for node in ast.walk(ast.parse(source)):
        for problem in (_name_problem(node), _condition_problem(node), _trick(node)):
            if problem:
                yield _line_of(node), problem


def main(arguments: list[str]) -> int:
    places = [Path(argument) for argument in arguments] or [ROOT / folder for folder in FOLDERS]
    paths = [path for place in places for path in ([place] if place.is_file() else sorted(place.rglob("*.py")))]
    found = [f"{path}:{line}: {problem}" for path in paths for line, problem in sorted(findings(path.read_text()))]
    print("\n".join(found) or f"The code is plain, in {len(paths)} files.")
    return bool(found)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
