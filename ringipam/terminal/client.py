"""The client of the commands, which starts faster than that of the library."""

__lazy_modules__ = ["ringipam"]

from typing import TYPE_CHECKING

from ringipam import Client
from ringipam.client import blocking


class CommandClient(blocking.Client):
    """It loads the requests of the features only if a command calls one. They take a fifth of a command's time."""

    if not TYPE_CHECKING:  # a misspelt method must stay an error for mypy

        def __getattr__(self, name: str) -> object:
            if name.startswith("_") or not hasattr(Client, name):  # the use of `Client` adds their methods
                raise AttributeError(f"a client has no attribute {name!r}")
            return object.__getattribute__(self, name)
