"""The program, linked with each C library and installed as by `ringipam cni install`. Its tests run with both."""

import importlib.util
from collections.abc import Callable
from pathlib import Path
from types import ModuleType

import pytest
from execing import Program

from ringipam.runtimes.cni.program import installation

ROOT = Path(__file__).parent.parent.parent

LIBRARIES = {"musl": "musl-gcc", "glibc": "cc"}
"""The compiler for each library."""


@pytest.fixture(scope="session")
def build() -> ModuleType:
    """The module hatch_build.py."""
    spec = importlib.util.spec_from_file_location("hatch_build", ROOT / "hatch_build.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@pytest.fixture(scope="session")
def by_library(tmp_path_factory: pytest.TempPathFactory, build: ModuleType) -> dict[str, Path]:
    """The program by C library, compiled by the function that builds it into a wheel."""
    programs = {}
    for library, compiler in LIBRARIES.items():
        programs[library] = tmp_path_factory.mktemp(library) / "ringipam"
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("CC", compiler)
            if problem := build.compile_program(ROOT / build.SOURCE, programs[library]):
                pytest.skip(f"needs a C compiler: {problem}")
    return programs


@pytest.fixture(scope="session")
def compiled(by_library: dict[str, Path]) -> Path:
    return by_library["musl"]


Make = Callable[[str], Program]


@pytest.fixture
def make(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, by_library: dict[str, Path]) -> Make:
    """Installs the program with one library. The paths built into it are in a directory of this test."""

    def make(library: str) -> Program:
        monkeypatch.setattr(installation, "COMPILED", by_library[library])
        bin_dir, socket, cni_dir = tmp_path / f"bin-{library}", tmp_path / "s", tmp_path / f"cni-{library}"
        planned = installation.plan(bin_dir, None, socket=socket, cni_dir=cni_dir, name="net")
        installation.carry_out(planned)
        return Program(planned.program.path, socket, cni_dir)

    return make


@pytest.fixture
def programs(make: Make) -> list[Program]:
    return [make(library) for library in LIBRARIES]


@pytest.fixture(params=LIBRARIES)
def program(request: pytest.FixtureRequest, make: Make) -> Program:
    return make(request.param)
