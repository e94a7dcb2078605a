"""Wheels contain the CNI program if there is a compiler, and source archives are complete."""

import os
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path
from types import ModuleType

import pytest

pytestmark = pytest.mark.long


ROOT = Path(__file__).parent.parent.parent
PLACE = "ringipam/runtimes/cni/program"


@pytest.fixture
def source(tmp_path: Path) -> Path:
    """A copy of the files that a build reads, so that it reads no others and leaves none in the working tree."""
    directory = tmp_path / "source"
    directory.mkdir()
    for name in ("pyproject.toml", "hatch_build.py", "README.md", "LICENSE"):
        (directory / name).write_bytes((ROOT / name).read_bytes())
    for path in (ROOT / "ringipam").rglob("*"):
        if path.suffix in (".py", ".c", ".typed", ".service") or path.parent.name == "static":
            copy = directory / path.relative_to(ROOT)
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(path.read_bytes())
    return directory


def package(source: Path, target: str, **env: str) -> Path:
    """Build a target, named as in hatchling, and return the one file that was created."""
    out = source.parent / f"out-{target.replace(':', '-')}"
    command = [sys.executable, "-m", "hatchling", "build", "-t", target, "-d", str(out)]
    done = subprocess.run(command, cwd=source, env={**os.environ, **env}, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    [made] = out.iterdir()
    return made


@pytest.mark.usefixtures("compiled")
def test_a_wheel_has_the_program_for_machines_like_this_one(source: Path) -> None:
    wheel = package(source, "wheel:standard")

    assert "-py3-none-manylinux_2_17_" in wheel.name
    with zipfile.ZipFile(wheel) as content:
        assert {f"{PLACE}/ringipam", f"{PLACE}/ringipam.c"} < set(content.namelist())
        assert {str(path.relative_to(ROOT)) for path in ROOT.glob("ringipam/**/static/*")} < set(content.namelist())
        assert content.read(f"{PLACE}/ringipam").startswith(b"\x7fELF")
        metadata = next(content.read(name) for name in content.namelist() if name.endswith("/WHEEL"))
    assert b"Root-Is-Purelib: false" in metadata
    assert not (source / PLACE / "ringipam").exists(), "nothing is left in the source"


@pytest.mark.usefixtures("compiled")
def test_a_program_that_needs_this_c_library_is_not_for_every_linux(build: ModuleType, tmp_path: Path) -> None:
    subprocess.run(["cc", "-o", tmp_path / "dynamic", ROOT / build.SOURCE], check=True)

    assert build.platform_tag((tmp_path / "dynamic").read_bytes()) == f"linux_{os.uname().machine}"


@pytest.mark.parametrize("compiler", ["false", "no-such-compiler -x"])
def test_without_a_compiler_a_wheel_is_for_every_machine(source: Path, compiler: str) -> None:
    stale = source / PLACE / "ringipam"
    stale.write_bytes(b"of an earlier build")
    (source / ".gitignore").write_bytes((ROOT / ".gitignore").read_bytes())

    wheel = package(source, "wheel:standard", CC=compiler)

    assert wheel.name.endswith("-py3-none-any.whl")
    with zipfile.ZipFile(wheel) as content:
        assert f"{PLACE}/ringipam" not in content.namelist()


@pytest.mark.usefixtures("compiled")
def test_an_editable_installation_has_the_program_beside_its_source(source: Path) -> None:
    package(source, "wheel:editable")

    done = subprocess.run([source / PLACE / "ringipam"], env={}, capture_output=True, check=False)
    assert (done.returncode, b"ringipam" in done.stderr) == (0, True)


def test_an_editable_installation_without_a_compiler_has_no_older_program(source: Path) -> None:
    (source / PLACE / "ringipam").write_bytes(b"of an earlier build")

    package(source, "wheel:editable", CC="false")

    assert not (source / PLACE / "ringipam").exists()


def test_sources_are_complete(source: Path) -> None:
    archive = package(source, "sdist")

    with tarfile.open(archive) as content:
        names = {name.partition("/")[2] for name in content.getnames()}
    assert {"hatch_build.py", f"{PLACE}/ringipam.c"} < names


@pytest.mark.usefixtures("compiled")
def test_what_pip_unpacks_is_installed_ready_to_run(source: Path, tmp_path: Path) -> None:
    wheel = package(source, "wheel:standard")
    site, bin_dir = tmp_path / "site", tmp_path / "bin"
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--no-index", "--target", str(site)]
    subprocess.run([*pip, str(wheel)], check=True, capture_output=True)

    command = [sys.executable, "-m", "ringipam", "cni", "install", "--bin-dir", str(bin_dir), "--no-conflist"]
    command += ["--socket", str(tmp_path / "s"), "--in-container"]
    env = {**os.environ, "PYTHONPATH": str(site)}
    subprocess.run(command, check=True, capture_output=True, cwd=tmp_path, env=env)

    installed = bin_dir / "ringipam"
    assert installed.read_bytes().startswith(b"\x7fELF")
    assert subprocess.run([installed], env={}, capture_output=True, check=False).returncode == 0


@pytest.mark.parametrize("compiler", ["musl-gcc", "cc"])
@pytest.mark.usefixtures("compiled")
def test_compilers_have_no_warning(tmp_path: Path, compiler: str) -> None:
    warnings = ["-std=c99", "-pedantic", "-Wall", "-Wextra", "-Wshadow", "-Wconversion", "-Werror"]
    command = [compiler, *warnings, "-Os", "-c", "-o", str(tmp_path / "o"), str(ROOT / PLACE / "ringipam.c")]

    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert (done.returncode, done.stderr) == (0, "")


def test_the_program_is_small_and_needs_no_library(by_library: dict[str, Path]) -> None:
    assert by_library["musl"].stat().st_size < 100_000
    assert by_library["glibc"].stat().st_size < 2_000_000
    for program in by_library.values():
        assert b"/ld-" not in program.read_bytes(), "it is linked statically"


def test_musl_is_taken_if_it_is_there_and_else_the_usual_compiler(
    by_library: dict[str, Path], build: ModuleType, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("CC", raising=False)
    for compilers, library in ((build.COMPILERS, "musl"), (("no-such-compiler", *build.COMPILERS[1:]), "glibc")):
        monkeypatch.setattr(build, "COMPILERS", compilers)
        assert build.compile_program(ROOT / build.SOURCE, tmp_path / "ringipam") == ""
        assert (tmp_path / "ringipam").read_bytes() == by_library[library].read_bytes()


@pytest.mark.usefixtures("compiled")
def test_hardening_that_packagers_ask_for_breaks_nothing(source: Path) -> None:
    flags = "-O2 -g -fstack-protector-strong -fPIE -D_FORTIFY_SOURCE=2 -fcf-protection=none"
    package(source, "wheel:editable", CFLAGS=flags, LDFLAGS="-Wl,-z,relro -Wl,-z,now")

    program = source / PLACE / "ringipam"
    env = {"CNI_COMMAND": "VERSION", "RINGIPAM_SOCKET": str(source / "s")}
    done = subprocess.run([program], env=env, input=b"{}", capture_output=True, check=False)
    assert (done.returncode, done.stdout[:23]) == (0, b'{"cniVersion":"1.1.0","')
