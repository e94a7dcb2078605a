"""Names the files that a configuration includes, or reads them if the operator has said so.

They are not read by default: the configuration may be a copy from another host, where the same path is another file.
"""

import glob
from collections.abc import Callable, Iterator
from pathlib import Path

from ringipam.errors import RequestError
from ringipam.features.importing.found import Choices, Found, TooLargeError
from ringipam.model.text import FILE_SIZE_MAX, read_text

FILES_MAX = 10_000
DEPTH_MAX = 10


def _any_name(name: str) -> bool:
    return True


class Includes:
    def __init__(self, name: str, text: str, found: Found, choices: Choices) -> None:
        self._found = found
        self._choices = choices
        self._open = [Path(name).resolve()]
        """The file that is being read, after those that include it."""
        self._count = 0
        self._size = len(text)
        self._copies: dict[Path, str] = {}
        """A file that stands in for a missing one → the path of the missing one."""

    def read(
        self, place: str, written: str, wanted: Callable[[str], bool] = _any_name, *, is_needed: bool = True
    ) -> Iterator[tuple[str, str]]:
        """Yield the text and the name of each file that a path, a pattern or a directory stands for.

        `wanted` selects files of a directory by their names. A file that is not read is a problem, if it `is_needed`.
        """
        say = self._found.problem if is_needed else self._found.note
        if not self._choices.includes:
            command = self._choices.command
            how = f"`{command} --includes` reads it from this host" if command else "--includes reads it from this host"
            say(place, f"{written} is included, but not read, as it may be another host's: {how}")
            return
        try:
            paths, is_copy = _files(Path(place.rpartition(":")[0]).parent, written, wanted)
            if is_copy:
                self._note_copies(paths, written)
        except (OSError, ValueError) as error:
            say(place, f"cannot read {written}: {getattr(error, 'strerror', None) or error}")
            return
        self._found.note(place, f"reading {', '.join(map(str, paths))}" if paths else f"there is no file in {written}")
        for path in paths:
            try:
                text = self._text(place, path)
            except TooLargeError:
                raise
            except RequestError as error:
                say(place, error.message)
                continue
            self._open.append(path.resolve())
            yield text, str(path)
            self._open.pop()

    def _note_copies(self, paths: list[Path], written: str) -> None:
        """Raises FileNotFoundError if one of these files stands in for another missing one already."""
        for path in paths:
            if self._copies.setdefault(path, written) != written:
                raise FileNotFoundError(f"this host has no such file, and {path} was read for {self._copies[path]}")

    def _text(self, place: str, path: Path) -> str:
        if path.resolve() in self._open:
            raise RequestError(f"{path} includes itself")
        text = read_text(path)
        self._count += 1
        self._size += len(text)
        if self._count > FILES_MAX or self._size > FILE_SIZE_MAX or len(self._open) > DEPTH_MAX:
            limits = f"{FILES_MAX:,} files, {FILE_SIZE_MAX >> 20} MB or {DEPTH_MAX} levels"
            raise TooLargeError(f"{place}: more than {limits} are included: import the files one by one")
        return text


def _files(directory: Path, written: str, wanted: Callable[[str], bool]) -> tuple[list[Path], bool]:
    """Look where the path says, and then beside the including file. Also returns whether they were found there."""
    parts = Path(written).parts
    is_pattern = any(sign in written for sign in "*?[")
    # Without its own directory, `conf.d/*.conf` would match the including file and its neighbours.
    end = len(parts) - 1 if is_pattern else len(parts)
    copies = (Path(*parts[at:]) for at in range(1, end))
    for relative in (Path(written), *copies):
        path = directory / relative
        is_copy = relative != Path(written)
        if is_pattern:
            matches = sorted(directory / match for match in glob.glob(str(relative), root_dir=directory))
            if matches or path.parent.is_dir():
                return list(filter(Path.is_file, matches)), is_copy
        elif path.is_dir():
            return sorted(file for file in path.iterdir() if file.is_file() and wanted(file.name)), is_copy
        elif path.is_file():
            return [path], is_copy
    raise FileNotFoundError(f"this host has no such file. If it is another host's, copy it into {directory.resolve()}")
