"""Adds to a wheel what is not copied as it is: the CNI program and the simulator.

The simulator is `sim` in a checkout, but that name is not ours to take in a user's environment. So a wheel has the
folder inside `ringipam_sim`, with its imports renamed. An editable installation uses both folders where they are.

The CNI program is compiled into the wheel, or beside its source for an editable installation.
`CC`, `CFLAGS` and `LDFLAGS` count as they do for make. Without a compiler the package is built without the program, and
`ringipam cni install` says so. The wheel's platform tag is read from the program, as `CC` can be a cross compiler.
"""

import os
import re
import shlex
import struct
import subprocess
import sysconfig
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

SOURCE = "ringipam/runtimes/cni/program/ringipam.c"
PROGRAM = "ringipam/runtimes/cni/program/ringipam"
COMPILE_S_MAX = 120
COMPILERS = ("musl-gcc -static", "cc -static", "cc")
"""The first that works is used. Linked with musl, the program starts in less than half the time that glibc takes."""
MACHINES = {62: "x86_64", 183: "aarch64"}
"""By `e_machine` of a 64-bit ELF file in little-endian order."""
PT_INTERP = 3
SIMULATOR = {"ringipam_sim": "ringipam_sim", "sim": "ringipam_sim/_sim"}
"""Folder in the checkout → folder in the wheel."""
SIM_IMPORT = re.compile(rb"^( *(?:lazy )?from )sim\b(?=[\w.]* import )", re.MULTILINE)


class CustomBuildHook(BuildHookInterface[Any]):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        editable = version == "editable"
        self._directory = None if editable else tempfile.TemporaryDirectory(prefix="ringipam-")
        program = Path(self.root, PROGRAM) if self._directory is None else Path(self._directory.name, "ringipam")
        if self._directory is not None:
            build_data["force_include"] |= copy_simulator(Path(self.root), Path(self._directory.name))
        problem = compile_program(Path(self.root, SOURCE), program)
        if problem:
            self.app.display_warning(f"built without the CNI program: {problem}")
        elif not editable:
            build_data["force_include"][str(program)] = PROGRAM
            build_data["pure_python"] = False
            build_data["tag"] = f"py3-none-{platform_tag(program.read_bytes())}"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        if self._directory is not None:
            self._directory.cleanup()


def copy_simulator(root: Path, scratch: Path) -> dict[str, str]:
    """Copy the simulator to `scratch` with its imports renamed. Returns the place of each copy in the wheel."""
    places = {}
    for folder, target in SIMULATOR.items():
        for path in sorted((root / folder).rglob("*")):
            if path.is_file() and "__pycache__" not in path.parts:
                place = Path(target, path.relative_to(root / folder))
                content = path.read_bytes()
                if path.suffix == ".py":
                    content = SIM_IMPORT.sub(rb"\1ringipam_sim._sim", content)
                copy = scratch / place
                copy.parent.mkdir(parents=True, exist_ok=True)
                copy.write_bytes(content)
                places[str(copy)] = place.as_posix()
    return places


def compile_program(source: Path, program: Path) -> str:
    """Compile `source` to `program`; returns why that failed, or an empty string."""
    program.unlink(missing_ok=True)
    chosen = os.environ.get("CC")
    compilers = (f"{chosen} -static", chosen) if chosen else COMPILERS
    flags = shlex.split(os.environ.get("CFLAGS", "")) + shlex.split(os.environ.get("LDFLAGS", ""))
    problem = ""
    for compiler in compilers:
        command = [*shlex.split(compiler), "-std=c99", "-Os", *flags, "-s", "-o", str(program), str(source)]
        try:
            subprocess.run(command, check=True, capture_output=True, text=True, timeout=COMPILE_S_MAX)
            return ""
        except subprocess.CalledProcessError as error:
            problem = " ".join(f"{compiler} fails: {error.stderr}".split())[:500]
        except (OSError, subprocess.TimeoutExpired) as error:
            problem = str(error)
    return problem


def platform_tag(program: bytes) -> str:
    """Return where an ELF program runs. A static one needs no C library, so it runs with glibc and with musl."""
    number, table, entry_size, entries = struct.unpack_from("<18xH12xQ14xHH", program)
    if not program.startswith(b"\x7fELF\x02\x01") or number not in MACHINES:
        return sysconfig.get_platform().replace("-", "_").replace(".", "_")
    machine = MACHINES[number]
    segments = {struct.unpack_from("<I", program, table + index * entry_size)[0] for index in range(entries)}
    return f"linux_{machine}" if PT_INTERP in segments else f"manylinux_2_17_{machine}.musllinux_1_1_{machine}"
