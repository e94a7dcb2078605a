"""What all builds share: the project's names, and running other programs."""

import os
import shlex
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from ringipam.version import __version__

ROOT = Path(__file__).parent.parent
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
VERSION = __version__
MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}
"""Each architecture by its name in Debian and in images, and by its name in Linux and in wheels."""
RUN_S_MAX = 1800


class BuildError(Exception):
    """A build cannot go on. The message says why."""


def this_architecture() -> str:
    for architecture, machine in MACHINES.items():
        if machine == os.uname().machine:
            return architecture
    raise BuildError(f"packages are built on {' or '.join(MACHINES.values())}, not on {os.uname().machine}")


def require(program: str, package: str) -> None:
    if shutil.which(program) is None:
        raise BuildError(f"{program} is missing; on Debian: apt-get install {package}")


def progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def run(*command: str | Path, **variables: str) -> str:
    """Run a program with more environment variables, and return its output. Raises BuildError."""
    words = [str(word) for word in command]
    done = subprocess.run(
        words,
        cwd=ROOT,
        env=os.environ | variables,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=RUN_S_MAX,
        check=False,
    )
    if done.returncode != 0:
        raise BuildError(f"{shlex.join(words)} failed:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout


def write(path: Path, text: str, mode: int = 0o644) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)
