"""Reads the values of a TOML file, so that each error names the file and the line."""

import tomllib
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from ringipam.errors import RequestError
from ringipam.model.text import place_in_toml, probably_meant, read_text, typed


@dataclass(frozen=True, slots=True)
class Table:
    """A table of a file. All methods raise RequestError."""

    file: str
    text: str
    values: dict[str, Any]
    keys: tuple[Any, ...] = ()
    """The keys and indexes that lead to the table."""

    @classmethod
    def read(cls, path: Path) -> Self:
        text = read_text(path)
        try:
            return cls(str(path), text, tomllib.loads(text))
        except ValueError as error:
            raise RequestError(f"cannot read {path}: {error}") from None
        except RecursionError:
            raise RequestError(f"cannot read {path}: it is nested too deeply") from None

    def error(self, keys: Sequence[str], message: str) -> RequestError:
        """An error at the line of these keys. Without keys, it is at the beginning of the table."""
        inside = keys
        if not keys and self.keys:
            inside = [*self.values][:1]
        path = [*self.keys, *inside] if inside else self.keys[:1]
        return RequestError(f"{place_in_toml(self.text, self.file, path) if path else self.file}: {message}")

    def allow(self, known: Collection[str]) -> None:
        for key in self.values:
            if key not in known:
                raise self.error([key], f"unknown key {key!r:.80}: {probably_meant(key, known)}")

    def get[T](self, key: str, parse: Callable[[Any], T], default: T) -> T:
        return self.need(key, parse, "") if key in self.values else default

    def need[T](self, key: str, parse: Callable[[Any], T], example: str) -> T:
        if key not in self.values:
            raise self.error([], f"{key} is missing: add a line such as {key} = {example}")
        with self.at(key):
            return parse(self.values[key])

    @contextmanager
    def at(self, key: str) -> Iterator[None]:
        """Give an error within the block the line of this key."""
        try:
            yield
        except RequestError as error:
            if error.message.startswith(f"{key} ") or not key.isprintable():
                raise self.error([key], error.message) from None
            raise self.error([key], f"{key}: {error.message}") from None

    def table(self, key: str) -> Table:
        values = self.values.get(key, {})
        if not isinstance(values, dict):
            raise self.error([key], f"{key} is a table: write {key} = {{ KEY = VALUE }}")
        return Table(self.file, self.text, values, (*self.keys, key))

    def tables(self, key: str) -> list[Table]:
        listed = self.values.get(key, [])
        if not isinstance(listed, list) or not all(isinstance(values, dict) for values in listed):
            raise self.error([key], f"begin each {key} with a line [[{key}]]")
        return [Table(self.file, self.text, values, (*self.keys, key, at)) for at, values in enumerate(listed)]


def parse_text(value: object) -> str:
    if not isinstance(value, str):
        raise RequestError(f"write a text in quotes, not {value!r:.40}")
    return typed(value)


def parse_count(value: object, least: int, most: int) -> int:
    if type(value) is not int or not least <= value <= most:
        raise RequestError(f"write a whole number from {least} to {most}, not {value!r:.40}")
    return value
