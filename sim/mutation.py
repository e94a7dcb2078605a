"""Defines mutants, and applies their edits to the core.

An edit replaces a piece of a function's source, and the function gets the compiled result. Afterwards it has its own
code again.
"""

import builtins
import dis
import inspect
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from textwrap import dedent
from types import CodeType, FunctionType
from typing import Any, NamedTuple


class Edit(NamedTuple):
    """Replaces `old`, which must occur once in the source of a function, by `new`."""

    of: Callable[..., Any] | property
    old: str
    new: str


class Shown(NamedTuple):
    """A short run that is known to catch a mutant."""

    seed: int
    seconds: int = 40
    hosts: int = 5
    faults: str = "swarm"


class Explored(NamedTuple):
    """A small world in which exploration finds a mutant."""

    world: str
    steps: int
    """The length of the shortest path to the violation."""
    found: str
    """A part of the violation's text."""
    ends_well: bool = False
    """Whether quiet states must be checked (`World.ends_well`)."""
    turns: str = ""
    """`Result.turns`, with which the tests find it again if the whole search takes long."""


FIRST = Shown(0)


@dataclass(frozen=True, slots=True)
class Mutant:
    """A variant of the core with one rule removed or weakened."""

    name: str
    rule: str
    """The broken rule of the protocol, or the number of the same bug in weave."""
    does: str
    caught_by: tuple[str, ...]
    """The checkers that may be the first to notice, or `exception` if the core raises."""
    edits: tuple[Edit, ...]
    shown: Shown = FIRST
    standard: bool = True
    """Whether the standard swarm catches it. Other mutants are hunted with the settings of `shown`."""
    explored: Explored | None = None
    """The world to explore instead of running seeds."""
    features: bool = False
    """Whether the runs have all features (sim/runs/features.py)."""


def caught_by_tests(rule: str, name: str, does: str, *edits: Edit) -> Mutant:
    """Return a mutant that unit tests catch: `python -m sim mutants --check`."""
    return Mutant(name, rule, does, ("tests",), edits)


def one_user(rule: str, name: str, seed: int, does: str, *edits: Edit) -> Mutant:
    """Return a mutant that gives an address two users in this seed with all features."""
    return Mutant(name, rule, does, ("EachAddressHasOneUser",), edits, shown=Shown(seed, seconds=80), features=True)


@contextmanager
def edited(edits: Sequence[Edit]) -> Iterator[None]:
    """Within the block, the core has these edits. Raises ValueError if one does not fit its source or its names."""
    functions: dict[FunctionType, list[Edit]] = {}
    for edit in edits:
        functions.setdefault(_function(edit), []).append(edit)
    broken = {function: _compiled(function, edits) for function, edits in functions.items()}
    own = {function: function.__code__ for function in functions}
    try:
        for function, code in broken.items():
            function.__code__ = code
        yield
    finally:
        for function, code in own.items():
            function.__code__ = code


def _function(edit: Edit) -> FunctionType:
    function = edit.of.fget if isinstance(edit.of, property) else edit.of
    assert isinstance(function, FunctionType)
    return function


def _compiled(function: FunctionType, edits: Sequence[Edit]) -> CodeType:
    source = dedent(inspect.getsource(function))
    name = function.__qualname__
    for edit in edits:
        if source.count(edit.old) != 1:
            where = f"{function.__code__.co_filename}:{function.__code__.co_firstlineno}"
            raise ValueError(f"{edit.old!r} does not stand once in {name} ({where}), which begins with {source[:80]!r}")
        source = source.replace(edit.old, edit.new)
    scope = compile(source, f"<{name}, broken>", "exec")
    if function.__type_params__:
        [scope] = _codes_in(scope, f"<generic parameters of {function.__name__}>")
    codes = _codes_in(scope, function.__name__)
    if len(codes) != 1 or codes[0].co_freevars != function.__code__.co_freevars:
        raise ValueError(f"{name} cannot be edited: it is not a plain function")
    if undefined := sorted(_global_names(codes[0]) - function.__globals__.keys() - vars(builtins).keys()):
        raise ValueError(f"the edit of {name} uses {', '.join(undefined)}, which is not defined there")
    return codes[0]


def _codes_in(scope: CodeType, name: str) -> list[CodeType]:
    return [code for code in scope.co_consts if isinstance(code, CodeType) and code.co_name == name]


def _global_names(code: CodeType) -> set[str]:
    """A name that an edit has kept after a renaming would raise NameError, and the mutant would count as caught."""
    names = {instruction.argval for instruction in dis.get_instructions(code) if instruction.opname == "LOAD_GLOBAL"}
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            names |= _global_names(constant)
    return names
