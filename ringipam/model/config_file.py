"""Reads a `Config` from TOML files and the command line."""

__lazy_modules__ = ["tomllib"]

import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import get_type_hints

from msgspec import ValidationError, convert

from ringipam.errors import RequestError
from ringipam.model.config import Config
from ringipam.model.flags import with_flags_only
from ringipam.model.text import place_in_toml, probably_meant, read_text, toml_problem


def load_config(path: Path | None, options: Mapping[str, object]) -> Config:
    """Load the configuration, or raise RequestError.

    The command line takes precedence over the TOML file, and that over the files in its `additions`.
    """
    files = [*sorted(additions(path).glob("[!.]*.toml")), path] if path else []
    settings = {name: value for file in files for name, value in read_settings(file).items()} | {**options}
    try:
        return Config(**settings)  # type: ignore[arg-type]  # the parser or msgspec has checked the types
    except RequestError as error:
        raise with_flags_only(error) from None


def additions(path: Path) -> Path:
    """Return the directory with more settings for a configuration file. So `setup` never has to edit the file."""
    return Path(f"{path}.d")


def read_settings(path: Path) -> dict[str, object]:
    text = read_text(path, f"the configuration {path}")
    try:
        data = tomllib.loads(text)
    except ValueError as error:
        raise RequestError(f"cannot read the configuration {path}: {toml_problem(text, error)}") from None
    except RecursionError:
        raise RequestError(f"cannot read the configuration {path}: it is nested too deeply") from None
    known = get_type_hints(Config)
    settings: dict[str, object] = {}
    for name, value in data.items():
        key = name.replace("-", "_")
        if key not in known:
            place = place_in_toml(text, str(path), [name])
            raise RequestError(f"{place}: unknown setting {key!r}: {probably_meant(key, known)}")
        try:
            settings[key] = convert(value, known[key], dec_hook=lambda kind, text: kind(text))
        except ValidationError as error:
            raise RequestError(f"{path}: {key}: {error}") from None
    return settings
