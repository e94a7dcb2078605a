"""The result of a command."""

from collections.abc import Callable
from dataclasses import dataclass


@dataclass
class Done:
    status: int
    out: str
    err: str


Run = Callable[..., Done]
