"""The releases of ringipam. Each has a folder here with its data. The latest also has its source and programs."""

import atexit
import json
import os
import shutil
import sys
import tarfile
import tempfile
import tomllib
from functools import cache, cached_property
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
SOURCE = "source.tar.xz"
PROMISED = "promised"
"""The folder of a release for its data in format 3: those of hosts that have promised a floor."""


class Release:
    """A release, named by the first seven digits of its commit. `has_promised` chooses the format of its data."""

    def __init__(self, commit: str, into: Path, *, has_promised: bool = False) -> None:
        self.commit = commit
        self.folder = HERE / commit
        self.data_folder = self.folder / PROMISED if has_promised else self.folder
        self._into = into

    @property
    def source(self) -> Path:
        """The unpacked source of the release. It runs in the environment of the tests, and no test may change it."""
        return _unpacked(self.folder / SOURCE)

    @cached_property
    def data(self) -> Path:
        """The unpacked data directories that this release has written, in a folder for each host. See write_data.py."""
        path = self._into / f"data-{self.data_folder.name}"
        with tarfile.open(self.data_folder / "data.tar.xz") as archive:
            archive.extractall(path, filter="data")
        return path

    @property
    def expected(self) -> dict[str, Any]:
        """What this release shows of each host in `data`."""
        hosts: dict[str, Any] = json.loads((self.data_folder / "expected.json").read_text())["hosts"]
        return hosts

    @property
    def program(self) -> tuple[str, ...]:
        """The command `ringipam` of this release."""
        return "env", f"PYTHONPATH={self.source}", sys.executable, "-P", "-m", "ringipam"

    @property
    def environment(self) -> dict[str, str]:
        """For programs that import this release."""
        return {**os.environ, "PYTHONPATH": str(self.source)}


@cache
def _unpacked(source: Path) -> Path:
    """All tests of a process share one copy, as compiling a release costs more than most of them."""
    path = Path(tempfile.mkdtemp(prefix=f"ringipam-{source.parent.name}-"))
    atexit.register(shutil.rmtree, path)
    path.chmod(0o755)
    with tarfile.open(source) as archive:
        archive.extractall(path, filter="data")
    # Up to 0.7, a release without its own metadata would tell other hosts the version of the installed package.
    if version := tomllib.loads((path / "pyproject.toml").read_text())["project"].get("version"):
        metadata = path / f"ringipam-{version}.dist-info/METADATA"
        metadata.parent.mkdir()
        metadata.write_text(f"Metadata-Version: 2.1\nName: ringipam\nVersion: {version}\n")
    return path


RELEASES = sorted(path.parent.name for path in HERE.glob("*/data.tar.xz"))
"""The commits of all releases."""
WITH_A_PROMISE = sorted(path.parents[1].name for path in HERE.glob(f"*/{PROMISED}/data.tar.xz"))
"""The releases that also have data in format 3."""
FIRST = "a8de303"
"""Release 0.1. Its source stays, as the tests of its migration run it."""
LATEST = "fcde781"
"""The release whose programs must go on working, and whose hosts form one ring with today's."""
