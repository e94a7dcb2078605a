"""Runs a command twice, as a script does that is started again."""

import json
from collections.abc import Callable
from typing import Any


def twice(run: Callable[..., str], *words: str) -> Any:
    """Only the first run may change something. `run` returns the output, and raises if the command fails."""
    first, second = (json.loads(run(*words, "--json")) for _ in range(2))
    assert (first["changed"], second["changed"]) == (True, False), (words, first, second)
    return first
