"""Builds the wheel for one architecture, with the static CNI program inside."""

import shutil
import sys
import tempfile
from pathlib import Path

from packages.tools import MACHINES, BuildError, progress, require, run, this_architecture


def build(architecture: str, out: Path) -> Path:
    machine = MACHINES[architecture]
    compiler = _compiler(architecture)
    progress(f"building the wheel for {machine} with {compiler}")
    with tempfile.TemporaryDirectory(prefix="ringipam-") as directory:
        run(sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", directory, CC=compiler)
        [wheel] = Path(directory).iterdir()
        # hatch_build.py falls back to a dynamic program, or to none. That is good enough only for one's own machine.
        if "-manylinux_" not in wheel.name or not wheel.stem.endswith(machine):
            raise BuildError(f"{compiler} made no static program for {machine}: the wheel would be {wheel.name}")
        return Path(shutil.move(wheel, out / wheel.name))


def _compiler(architecture: str) -> str:
    if architecture == this_architecture():
        require("musl-gcc", "gcc musl-tools")
        require("as", "gcc")  # on Debian 13, musl-tools brings a compiler that finds no assembler
        return "musl-gcc"
    target = f"{MACHINES[architecture]}-linux-gnu"
    require(f"{target}-gcc", f"gcc-{target.replace('_', '-')} libc6-dev-{architecture}-cross")
    return f"{target}-gcc"
