"""Provides the source of an earlier commit, to measure it beside the working tree."""

import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from benchmarks.worker import ROOT

LATEST_RELEASE = "fcde7811"
"""The commit of release 0.7. A benchmark that always compares uses it, unless it is given another."""


@contextmanager
def source_of(commit: str | None, packages: Sequence[str] = ("ringipam", "benchmarks")) -> Iterator[Path]:
    """Yield a directory with these packages of a commit; for None, the working tree."""
    if commit is None:
        yield ROOT
        return
    command = ["git", "archive", "--end-of-options", commit, *packages]
    archive = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        raise SystemExit(f"cannot read the commit {commit}: {archive.stderr.decode().strip()}")
    with tempfile.TemporaryDirectory(prefix="ringipam-") as directory:
        subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
        yield Path(directory)
