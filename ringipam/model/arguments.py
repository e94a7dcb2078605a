"""Turns what a Python program passes into plain values. Each function raises ArgumentTypeError for a wrong type."""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from ringipam.errors import ArgumentTypeError, RequestError
from ringipam.model.address import Address, Network


def wrong_type(name: str, wanted: str, value: object) -> ArgumentTypeError:
    return ArgumentTypeError(f"{name} must be {wanted}, not {'None' if value is None else type(value).__name__}")


def as_text(name: str, value: object) -> str:
    """Objects with a text form of their own count too: addresses, networks, paths, UUIDs."""
    if isinstance(value, str):
        return value
    if isinstance(value, bytes | bytearray | BaseException) or type(value).__str__ is object.__str__:
        raise wrong_type(name, "text", value)
    return str(value)


def as_path(name: str, value: Any) -> Path:
    if not isinstance(value, str) and not hasattr(value, "__fspath__"):
        raise wrong_type(name, "a path", value)
    path = Path(value)
    if "\0" in str(path):
        raise RequestError(f"{name} is not a valid path, as it contains a zero byte: {str(value)!r}")
    return path


def as_flag(name: str, value: object) -> bool:
    if not isinstance(value, int | None):  # "no" would be true
        raise wrong_type(name, "True or False", value)
    return bool(value)


def as_integer(name: str, value: Any) -> int:
    is_whole = hasattr(value, "__index__") or (isinstance(value, float) and value.is_integer())
    if isinstance(value, bool) or not is_whole:
        raise wrong_type(name, "a whole number", value)
    return int(value)


def as_number(name: str, value: Any) -> float:
    if isinstance(value, bool) or not hasattr(value, "__float__"):
        raise wrong_type(name, "a number", value)
    return value if isinstance(value, int) else float(value)


def as_list(name: str, value: object) -> list[Any]:
    """A text or a network is iterable too, but nobody means its letters or its addresses."""
    if isinstance(value, str | bytes | Network) or not isinstance(value, Iterable):
        raise wrong_type(name, "a list", value)
    return list(value)


def as_texts(name: str, value: object) -> list[str]:
    return [as_text(f"each of {name}", element) for element in as_list(name, value)]


def as_mapping(name: str, value: object) -> dict[Any, Any]:
    """Addresses and networks in it become text."""
    if not isinstance(value, Mapping):
        raise wrong_type(name, "a dictionary", value)
    return {key: _without_objects(inner) for key, inner in value.items()}


def as_text_mapping(name: str, value: object) -> dict[str, str]:
    found = as_mapping(name, value)
    return {as_text(f"each key of {name}", key): as_text(f"each value of {name}", text) for key, text in found.items()}


def _without_objects(value: object) -> object:
    if isinstance(value, Mapping):
        return {key: _without_objects(inner) for key, inner in value.items()}
    if isinstance(value, list | tuple):
        return list(map(_without_objects, value))
    return str(value) if isinstance(value, Address | Network) else value


def check_up_to(what: str, value: float, most: float = 86_400, unit: str = " seconds") -> float:
    if not 0 <= value <= most:
        raise RequestError(f"{what} is 0 to {most:.0f}{unit}, not {value}")
    return value
