"""Finds tests that could miss a refusal: `python tests/dropped_answers.py`, a part of `make lint`.

Some calls return an error instead of raising it. A test must not drop such a result, nor only ask whether it is true,
as an error is true too. The calls are known by their names, and a helper that passes on their result counts as well.
"""

import ast
import re
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

TESTS = Path(__file__).parent
FROZEN = re.compile(r"releases/[0-9a-f]{7}/")

METHODS = {"answer_or_refusal", "ask", "fails", "http"}
"""Their result may be an error. If they are awaited they belong to a node, which raises."""
FUNCTIONS = {("verbs", "answer_or_refusal"), ("daemons", "ask"), ("dockerlab", "speak"), ("commands", "cli")}
"""The same for functions, with the last part of their module's name."""

DROPPED = "the result may be a refusal, and is dropped: use `answer`, `refusal` or `submit`, or check it"
ONLY_TRUE = "the truth of an answer says nothing: use `answer` or `refusal` without `assert`, or check its contents"
NOT_IN_TIME = "the wait may end without its condition: use `until`, or assert the result"

Function = tuple[str, str]


class Module:
    """The parts of a file that the check looks at."""

    def __init__(self, name: str, source: str) -> None:
        self.name = name
        self.imported: dict[str, Function] = {}
        self.returned: list[tuple[str, ast.expr]] = []
        self.dropped: list[ast.expr] = []
        self.tested: list[ast.expr] = []
        self._read(ast.parse(source).body, "")

    def _read(self, statements: list[ast.stmt], function: str) -> None:
        for node in statements:
            match node:
                case ast.ImportFrom(str(module), names):
                    self.imported |= {one.asname or one.name: (module.rpartition(".")[2], one.name) for one in names}
                case ast.Return(ast.expr() as value):
                    self.returned.append((function, value))
                case ast.Expr(value) | ast.Assign([ast.Name("_") | ast.Tuple([ast.Name("_"), _])], value):
                    self.dropped += _parts(value.elt if isinstance(value, ast.ListComp) else value)
                case ast.FunctionDef():
                    self.dropped += _only_asked_if_open(node)
                case ast.Assert(test) | ast.If(test) | ast.While(test):
                    self.tested += _parts(test)
            for field in "body", "orelse", "finalbody", "handlers", "cases":
                self._read(getattr(node, field, []), node.name if isinstance(node, ast.FunctionDef) else function)

    def function(self, node: ast.expr) -> Function | None:
        """The function that an expression calls, if it is a call by a plain name."""
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name):
            return self.imported.get(node.func.id, (self.name, node.func.id))
        return None

    def may_be_error(self, node: ast.expr, functions: set[Function]) -> bool:
        match node:
            case ast.Call(ast.Attribute(attr=method)):
                return method in METHODS
            case ast.Attribute(attr="answer") | ast.Subscript(ast.Attribute(attr="answers")):
                return True
        return self.function(node) in functions


def _parts(node: ast.expr) -> list[ast.expr]:
    """The expressions that are dropped, or only asked for their truth, if `node` is."""
    match node:
        case ast.BoolOp(values=inner) | ast.Tuple(inner):
            return [part for one in inner for part in _parts(one)]
        case ast.Call(ast.Name("all" | "any"), [ast.ListComp(one) | ast.GeneratorExp(one)]):
            return _parts(one)
        case ast.UnaryOp(ast.Not(), one):
            return _parts(one)
    return [node]


def _only_asked_if_open(function: ast.FunctionDef) -> Iterator[ast.expr]:
    """The values of those variables of which a function reads only `open`. A refused request is not open either."""
    nodes = list(ast.walk(function))
    asked = {id(node.value) for node in nodes if isinstance(node, ast.Attribute) and node.attr == "open"}
    loads = [node for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)]
    read = {node.id for node in loads if id(node) not in asked}
    for node in nodes:
        match node:
            case ast.Assign([ast.Name(name)], value) if name not in read:
                yield value


def _is_wait(node: ast.expr) -> bool:
    """Whether it calls `run_until` of a world. That of its loop takes a time."""
    is_run = isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr == "run_until"
    return is_run and not ast.unparse(node.func).endswith("loop.run_until")


def findings(sources: Mapping[str, str]) -> Iterator[str]:
    """A line for each place, in these files by their paths, where a refusal could pass unnoticed."""
    modules = {path: Module(Path(path).stem, source) for path, source in sources.items()}
    functions = set(FUNCTIONS)
    while more := {
        (module.name, name)
        for module in modules.values()
        for name, value in module.returned
        if (module.name, name) not in functions and module.may_be_error(value, functions)
    }:
        functions |= more
    for path, module in modules.items():
        for node in module.dropped:
            if module.may_be_error(node, functions):
                yield f"{path}:{node.lineno}: {DROPPED}"
            elif _is_wait(node):
                yield f"{path}:{node.lineno}: {NOT_IN_TIME}"
        for node in module.tested:
            if module.may_be_error(node, functions) or module.function(node) == ("verbs", "answer"):
                yield f"{path}:{node.lineno}: {ONLY_TRUE}"


def main() -> int:
    paths = [path for path in sorted(TESTS.rglob("*.py")) if not FROZEN.search(path.as_posix())]
    found = list(findings({str(path.relative_to(TESTS.parent)): path.read_text() for path in paths}))
    print("\n".join(found) or f"No test drops an answer, in {len(paths)} files.")
    return bool(found)


if __name__ == "__main__":
    sys.exit(main())
