"""Turns the library's signatures and docstrings into the Markdown of the page "Python reference"."""

import ast
import inspect
import re
from annotationlib import Format
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Any

import ringipam
from ringipam import errors, results
from ringipam.model.public import Guest, Lease

EVERYDAY = (
    *("allocate", "connect_guest", "release", "reconcile", "claim", "lookup", "leases", "disconnect_guest"),
    *("status", "events", "metrics"),
)
INTERNAL = ("perform", "environment")
"""A method and a parameter that are not for users."""
WIDTH = 100


def render() -> str:
    return "".join(f"\n{block}\n" for block in _blocks() if block)


def _blocks() -> Iterator[str]:
    yield "## Everyday methods"
    for name in EVERYDAY:
        yield from _method(ringipam.Client, name)
    yield "## Leases and guests"
    for kind in Lease, Guest:
        yield from (f"### `{kind.__name__}`", _text(kind), "\n".join(_attributes(kind)))
    yield from _method(Lease, "as_json")
    yield "## A host in your own process"
    yield from _callable("open_host", ringipam.open_host)
    yield from _callable("open_node", ringipam.open_node)
    yield from ("### `Node`", _text(ringipam.Node))
    yield from ("### `Node.listening`", _text(ringipam.Node.listening))
    yield from _method(ringipam.Node, "close")
    yield from _callable("Config", ringipam.Config)
    yield "## Clients, and their other methods"
    yield from _callable("Client", ringipam.Client)
    for name in dir(ringipam.Client):
        if not name.startswith("_") and name not in EVERYDAY + INTERNAL:
            yield from _method(ringipam.Client, name)
    yield from ("### `AsyncClient`", _text(ringipam.AsyncClient))
    yield from _method(ringipam.AsyncClient, "aclose")
    yield from _method(ringipam.AsyncClient, "events")
    yield "## Results"
    yield "These dictionaries are declared in `ringipam.results`."
    yield from _results()
    yield "## Errors"
    for name, kind in vars(errors).items():
        if isinstance(kind, type) and issubclass(kind, errors.RingIpamError):
            bases = ", ".join(base.__name__ for base in kind.__bases__)
            yield from (f"### `{name}`", _code(f"class {name}({bases})"), _text(kind))


def _method(owner: type, name: str) -> Iterator[str]:
    return _callable(f"{owner.__name__}.{name}", getattr(owner, name))


def _callable(name: str, function: Callable[..., Any]) -> Iterator[str]:
    yield f"### `{name}`"
    yield _code(_signature(name.rpartition(".")[2], function))
    yield _text(function)


def _signature(name: str, function: Callable[..., Any]) -> str:
    shape = inspect.signature(function, annotation_format=Format.STRING)
    parameters = []
    for parameter in shape.parameters.values():
        if parameter.kind is parameter.KEYWORD_ONLY and "*" not in parameters:
            parameters.append("*")
        if parameter.name not in ("self", *INTERNAL):
            parameters.append(_parameter(parameter))
    result = ""
    if shape.return_annotation is not shape.empty and not isinstance(function, type):
        result = f" -> {_hint(shape.return_annotation)}"
    line = f"{name}({', '.join(parameters)}){result}"
    if len(line) <= WIDTH:
        return line
    return "\n".join([f"{name}(", *(f"    {parameter}," for parameter in parameters), f"){result}"])


def _parameter(parameter: inspect.Parameter) -> str:
    text = parameter.name
    if parameter.annotation is not parameter.empty:
        text += f": {_hint(parameter.annotation)}"
    if parameter.default is not parameter.empty:
        text += f" = {parameter.default!r}".replace("<factory>", "...")
    return text


def _hint(annotation: object) -> str:
    text = annotation if isinstance(annotation, str) else inspect.formatannotation(annotation)
    return re.sub(r"\b[a-z_.]+\.(?=[A-Z])", "", text)  # without the modules


def _attributes(kind: type) -> Iterator[str]:
    """Yield a list item for each field and property. Only the source has the docstrings of fields."""
    (definition,) = ast.parse(inspect.getsource(kind)).body
    for statement, following in pairwise([*definition.body, None]):
        if isinstance(statement, ast.AnnAssign):
            about = following.value.value if isinstance(following, ast.Expr) else ""
            yield _item(f"{ast.unparse(statement.target)}: {ast.unparse(statement.annotation)}", about)
    for node in ast.walk(definition):
        if isinstance(node, ast.FunctionDef) and "property" in map(ast.unparse, node.decorator_list):
            yield _item(f"{node.name}: {ast.unparse(node.returns)}", ast.get_docstring(node))


def _item(code: str, about: str) -> str:
    return f"- `{code}`: {' '.join(about.split())}" if about else f"- `{code}`"


def _results() -> Iterator[str]:
    source = inspect.getsource(results)
    lines = source.splitlines()
    for statement in ast.parse(source).body:
        if isinstance(statement, ast.ClassDef | ast.Assign):
            name = statement.name if isinstance(statement, ast.ClassDef) else ast.unparse(statement.targets[0])
            yield f"### `{name}`"
            yield _code("\n".join(lines[statement.lineno - 1 : statement.end_lineno]))


def _text(documented: object) -> str:
    """Return a docstring as Markdown: examples as code, and parameters as a list."""
    paragraphs = []
    for paragraph in (inspect.getdoc(documented) or "").split("\n\n"):
        if paragraph.startswith(">>>"):
            paragraphs.append(_code(paragraph, "pycon"))
        else:
            paragraphs.append(re.sub(r"(?m)^:param (\w+):", r"- `\1`:", paragraph))
    return "\n\n".join(paragraphs)


def _code(text: str, language: str = "python") -> str:
    return f"```{language}\n{text}\n```"
