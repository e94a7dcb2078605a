"""The Debian package for the other architecture is built here, and its Python runs a node in an emulator."""

import shutil
import sys
from pathlib import Path

import pytest

from packages import deb, python
from packages.tools import MACHINES, run, this_architecture

[OTHER] = MACHINES.keys() - {this_architecture()}
EMULATOR = f"qemu-{MACHINES[OTHER]}"
TARGET = f"{MACHINES[OTHER]}-linux-gnu"
pytestmark = [pytest.mark.beyond_ci, pytest.mark.slow, pytest.mark.needs(EMULATOR, f"{TARGET}-gcc")]

ALLOCATE = """
import asyncio, importlib, pathlib, pkgutil, sys
import ringipam, ringipam.daemon

for module in pkgutil.iter_modules([pathlib.Path(sys.prefix, "lib/python3.15/lib-dynload")]):
    importlib.import_module(module.name)

async def main():
    config = ringipam.Config("10.32.0.0/12", data_dir=sys.argv[1], listen="127.0.0.1:0", password_file=sys.argv[2])
    async with ringipam.open_node(config) as node:
        print((await node.allocate("web", timeout=300)).interface)

asyncio.run(main())
"""
"""Loads all compiled modules of Python, and uses OpenSSL and SQLite."""


def test_its_python_leases_an_address(tmp_path: Path) -> None:
    package = run(sys.executable, "-m", "packages", "deb", "--arch", OTHER, "--out", tmp_path).strip()
    run("dpkg-deb", "--extract", package, tmp_path / "content")
    interpreter = tmp_path / "content" / deb.HOME / "unpacked" / python.PROGRAM
    (tmp_path / "password").write_text("correct horse battery staple\n")

    emulated = (EMULATOR, "-L", f"/usr/{TARGET}", interpreter, "-I")
    address = run(*emulated, "-c", ALLOCATE, tmp_path / "data", tmp_path / "password")

    assert address == "10.32.0.1/12\n"
    shutil.rmtree(tmp_path / "content")
