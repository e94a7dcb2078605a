"""What a release offers to programs: its commands, HTTP API, Python names and settings, read from the outside.

As a program, it prints the surface of the `ringipam` that it imports. Its arguments are pages whose imports count too.

A surface is a tree. Each key continues the text of the one above it: `ringipam launch`, ` --iprange`, ` VALUE`. Keys
that begin with DEMAND are burdens for programs. A later release may have more of all others, but no more of those.
"""

import argparse
import ast
import inspect
import io
import json
import logging
import re
import runpy
import socket
import subprocess
import sys
import tempfile
import time
import typing
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, redirect_stderr, redirect_stdout, suppress
from http.client import HTTPConnection
from importlib import import_module
from pathlib import Path
from typing import Any
from unittest.mock import patch

import trio

Surface = dict[str, Any]

DEMAND = "!"
CONFIGURATION = "the configuration file's"
DOCKER = "Docker's plugin: POST"
DOCKER_PATHS = ("/Plugin.Activate", *(f"/IpamDriver.{name}" for name in (
    *("GetCapabilities", "GetDefaultAddressSpaces"),
    *("RequestPool", "ReleasePool", "RequestAddress", "ReleaseAddress"),
)))  # fmt: skip
"""What Docker asks an IPAM driver."""
VALUES = {"text": '"x"', "a list": '["x"]', "true": "true", "a number": "1.5", "a table": '{x = "y"}'}
PLAIN = (str, int, float, bool, tuple, type(None))


def lost(old: Surface, new: Surface, above: str = "") -> Iterator[str]:
    """What programs for `old` miss with `new`. What is inside a lost thing is not named."""
    for key, inside in old.items():
        if key in new:
            yield from lost(inside, new[key], above + key)
        elif not key.startswith(DEMAND):
            yield f"`{above}{key}` is gone"
    for key in new:
        if key.startswith(DEMAND) and key not in old:
            yield f"`{above}` now {key.removeprefix(DEMAND)}"


# ── commands ──────────────────────────────────────────────────────────────────────────────────────


def _ringipam(*arguments: str) -> str:
    """Run a command in this process, and return its complaint."""
    said = io.StringIO()
    called = patch.object(sys, "argv", ["ringipam", *arguments])
    with redirect_stderr(said), redirect_stdout(io.StringIO()), called, suppress(SystemExit):
        runpy.run_module("ringipam", run_name="__main__")
    return said.getvalue()


def commands() -> Surface:
    helped: list[argparse.ArgumentParser] = []
    with patch.object(argparse.ArgumentParser, "print_help", lambda parser, *_: helped.append(parser)):
        _ringipam("--help")
    return {f"ringipam{name}": options for name, options in _command(helped[0]).items()}


def _command(parser: argparse.ArgumentParser) -> Surface:
    found: Surface = {}
    least = most = 0
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            found |= {f" {name}": _command(one) for name, one in action.choices.items()}
        elif action.option_strings:
            for flag in action.option_strings:
                found[f" {flag}"] = _values(action)
                if action.required:
                    found[f"{DEMAND}needs {flag}"] = {}
        else:
            least += 0 if action.nargs in ("?", "*") else 1
            most += 3 if action.nargs in ("+", "*") else 1
    return found | {f" with {count} arguments": {} for count in range(least, most + 1)}


def _values(action: argparse.Action) -> Surface:
    if action.nargs == 0:
        return {}
    found: Surface = {f" {choice}": {} for choice in action.choices or ["VALUE"]}
    if action.nargs == "+":
        found[" VALUE VALUE"] = {}
    if isinstance(action, argparse._AppendAction):  # also `extend`
        found[" more than once"] = {}
    return found


def settings(names: Sequence[str]) -> Surface:
    """The configuration file's settings, with the kinds of values that each accepts."""
    found: Surface = {}
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "configuration")
        for name in names:
            for kind, value in VALUES.items():
                file.write_text(f"{name} = {value}\n")
                # The name is not valid, so that no daemon starts. The types in the file are checked before.
                if str(file) not in _ringipam("launch", "--config", str(file), "--name", "no name"):
                    found.setdefault(f" {name}", {})[f" as {kind}"] = {}
    return {CONFIGURATION: found}


# ── the HTTP API ──────────────────────────────────────────────────────────────────────────────────


class _Unix(HTTPConnection):
    def __init__(self, path: Path) -> None:
        super().__init__("localhost", timeout=30)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(str(self._path))


def ask(path: Path, method: str, target: str, body: str = "") -> tuple[int, str]:
    """Send a request to a unix socket. Returns the status and the body of the answer."""
    connection = _Unix(path)
    try:
        connection.request(method, target, body)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    finally:
        connection.close()


@contextmanager
def launched(directory: Path, command: Sequence[str], socket: str) -> Iterator[Path]:
    """Run a daemon in `directory`, and give its socket once it answers."""
    asked = directory / socket
    with (directory / "log").open("w") as log:
        daemon = subprocess.Popen(command, stdout=log, stderr=log, cwd=directory)
    try:
        while True:
            with suppress(OSError):
                if ask(asked, "GET", "/healthz")[0]:  # any status will do
                    break
            assert daemon.poll() is None, (directory / "log").read_text()
            time.sleep(0.02)
        yield asked
    finally:
        daemon.terminate()
        daemon.wait(timeout=30)


def http() -> Surface:
    own = ("--iprange", "10.32.0.0/12", "--listen", "127.0.0.1:0", "--name", "h1", "--data-dir", "data")
    own += ("--socket", "api", "--docker-plugin", "docker", "--docker-api", "none", "--watch", "none")
    own += ("--routes", "off")
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        with launched(directory, (sys.executable, "-P", "-m", "ringipam", "launch", *own), "api") as asked:
            document = json.loads(ask(asked, "GET", "/v1/openapi.json")[1])
            figures = re.findall(r"^# TYPE (\w+)", ask(asked, "GET", "/metrics")[1], re.MULTILINE)
            served = [path for path in DOCKER_PATHS if ask(directory / "docker", "POST", path, "{}")[0] != 404]
    schemas = document["components"]["schemas"]
    found = {
        f"{method.upper()} {re.sub(r'{.*?}', '{}', path)}": _operation(operation, schemas)
        for path, operations in document["paths"].items()
        for method, operation in operations.items()
    }
    found["GET /metrics"] |= {f" shows {name}": {} for name in figures}
    return found | {DOCKER: {f" {path}": {} for path in served}}


def _operation(operation: Surface, schemas: Surface) -> Surface:
    found: Surface = {}
    for one in operation["parameters"]:
        if one["in"] == "query":
            found[f"?{one['name']}="] = _accepted(one["schema"], schemas)
            if one.get("required"):
                found[f"{DEMAND}needs ?{one['name']}="] = {}
    for content in operation.get("requestBody", {}).get("content", {}).values():
        body = content.get("schema", {})
        found |= {f" with {name}": _accepted(one, schemas) for name, one in body.get("properties", {}).items()}
        found |= {f"{DEMAND}needs {name}": {} for name in body.get("required", ())}
    for status, answer in operation["responses"].items():
        for kind, content in answer.get("content", {"nothing": {}}).items():
            found[f" answers {status} with {kind}"] = _answered(content.get("schema", {}), schemas)
    return found


def _kinds(schema: Surface, schemas: Surface) -> Iterator[Surface]:
    """The alternatives of a schema."""
    if "$ref" in schema:
        yield from _kinds(schemas[schema["$ref"].rpartition("/")[2]], schemas)
    elif "anyOf" in schema:
        for one in schema["anyOf"]:
            yield from _kinds(one, schemas)
    else:
        types = schema.get("type", "string")
        for one in [types] if isinstance(types, str) else types:
            yield {**schema, "type": one}


def _accepted(schema: Surface, schemas: Surface) -> Surface:
    return {
        f"{choice}" if "enum" in one else f" as {one['type']}": {}
        for one in _kinds(schema, schemas)
        for choice in one.get("enum", [""])
    }


def _answered(schema: Surface, schemas: Surface, within: tuple[str, ...] = ()) -> Surface:
    """The fields of an answer, and what each can be."""
    if (name := schema.get("$ref", "")) in within:
        return {}
    found: Surface = {}
    for one in _kinds(schema, schemas) if schema else ():
        if one["type"] == "array":
            found |= _answered(one["items"], schemas, (*within, *filter(None, [name])))
            continue
        found[f"{DEMAND}can be {one['type']}"] = {}
        for field, inner in one.get("properties", {}).items():
            found[f".{field}"] = _answered(inner, schemas, (*within, *filter(None, [name])))
            if field in one.get("required", ()):
                found[f".{field}"][" in every answer"] = {}
    return found


# ── Python ────────────────────────────────────────────────────────────────────────────────────────


def python() -> Surface:
    """Everything in `ringipam.__all__`."""
    import ringipam

    values = {name: getattr(ringipam, name) for name in ringipam.__all__}
    with tempfile.TemporaryDirectory() as directory:
        members = trio.run(_in_use, Path(directory))
    members |= {name: _members(one("a message")) for name, one in values.items() if name.endswith("Error")}
    return {f"ringipam.{name}": _parameters(value) | members.get(name, {}) for name, value in values.items()}


async def _in_use(directory: Path) -> dict[str, Surface]:
    """The members of each object while it is in use, as some exist only then."""
    import ringipam

    config = ringipam.Config(iprange="10.32.0.0/12", data_dir=directory, listen="127.0.0.1:0")
    async with ringipam.open_node(config) as node:
        known = {"Config": config, "Node": node, "Lease": await node.allocate("c1")}
        known |= {"Client": ringipam.Client("/nowhere"), "AsyncClient": ringipam.AsyncClient("/nowhere")}
        return {name: _members(one) for name, one in known.items()}


def simulator() -> Surface:
    """Everything in `ringipam_sim.__all__`."""
    import ringipam_sim

    cluster = ringipam_sim.Cluster(hosts=1)
    members = {"Cluster": _members(cluster), "Host": _members(cluster["host1"])}
    found = {f"ringipam_sim.{name}": members.get(name, {}) for name in ringipam_sim.__all__}
    found["ringipam_sim.Cluster"] |= _parameters(ringipam_sim.Cluster)  # programs create only this class
    return found


def _members(example: object) -> Surface:
    found: Surface = {}
    for name in object.__dir__(example):  # a lease hides some of its members from `dir`
        if not name.startswith("_") or name in ("__enter__", "__aenter__"):
            value = getattr(example, name)
            if name == "code":
                found[f".code == {value!r}"] = {}
            elif not callable(value) or inspect.isbuiltin(value):
                found[f".{name}"] = {}
            elif _is_for_programs(value):
                found[f".{name}"] = _parameters(value)
    return found


def _parameters(function: Callable[..., object]) -> Surface:
    """The parameters of a function, by place and by name. None if only ringipam itself can call it."""
    if not _is_for_programs(function):
        return {}
    found: Surface = {}
    for place, one in enumerate(inspect.signature(function).parameters.values(), 1):
        if _is_internal(one, function):
            continue
        if one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD):
            found[f"(argument {place} is {one.name})"] = {}
        if one.kind in (one.KEYWORD_ONLY, one.POSITIONAL_OR_KEYWORD):
            found[f"({one.name}=)"] = {}
        if one.kind in (one.VAR_POSITIONAL, one.VAR_KEYWORD):
            found[f"({one.replace(annotation=one.empty)})"] = {}
        elif one.default is one.empty:
            found[f"{DEMAND}needs {one.name}"] = {}
        elif isinstance(one.default, PLAIN):
            found[f"({one.name}=)"][f" {one.default!r} by default"] = {}
    return found


def _is_for_programs(function: Callable[..., object]) -> bool:
    """Whether a program can give it all that it needs."""
    parameters = inspect.signature(function).parameters.values()
    return not any(one.default is one.empty and _is_internal(one, function) for one in parameters)


def _is_internal(parameter: inspect.Parameter, function: Callable[..., Any]) -> bool:
    """Whether its type is a class of ringipam that is not in `ringipam.__all__`."""
    called = inspect.unwrap(function.__init__ if isinstance(function, type) else function)
    known = getattr(called, "__globals__", {})
    names = re.findall(r"\w+", str(parameter.annotation))
    return any(map(_is_own_class, (known.get(name) for name in names)))


def _is_own_class(value: object) -> bool:
    import ringipam

    if isinstance(value, type) and value.__module__.partition(".")[0] == "ringipam":
        return value.__name__ not in ringipam.__all__
    return any(map(_is_own_class, typing.get_args(value)))


def imported(page: str) -> Iterator[tuple[str, str]]:
    """The names that a page's Python programs import from modules of ringipam."""
    for program in re.findall(r"```python\n(.*?)```", page, re.DOTALL):
        for node in ast.walk(ast.parse(program)):
            if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("ringipam."):
                yield from ((str(node.module), alias.name) for alias in node.names)


def documented(pages: Sequence[str]) -> Surface:
    found: Surface = {}
    for module, name in sorted({one for page in pages for one in imported(Path(page).read_text())}):
        with suppress(ImportError, AttributeError):
            value = getattr(import_module(module), name)
            found[f"{module}.{name}"] = _parameters(value) if callable(value) else {}
    return found


def main(pages: Sequence[str]) -> None:
    known = commands()
    names = [key[1:-2] for key in python_names() if key.endswith("=)")]
    logging.disable()
    print(json.dumps({**known, **settings(names), **http(), **python(), **simulator(), **documented(pages)}))


def python_names() -> Surface:
    import ringipam

    return _parameters(ringipam.Config)


if __name__ == "__main__":
    main(sys.argv[1:])
