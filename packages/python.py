"""Unpacks the Python that the Debian package brings: the builds of conda-forge that python.toml names.

The interpreter finds its library relative to its own file, so it runs from any directory. But some files contain the
directory in which they were built, below /home/conda. OpenSSL would read its configuration, providers and certificates
there. So that directory is replaced, as conda does when it installs a package.
"""

import hashlib
import json
import os
import re
import shutil
import tarfile
import tempfile
import tomllib
from pathlib import Path
from urllib.request import urlopen
from zipfile import ZipFile

from packages.tools import MACHINES, BuildError, progress, require, run

VERSION = "3.15"
PROGRAM = f"bin/python{VERSION}"
LIBRARY = f"lib/python{VERSION}"
CHANNEL = "https://conda.anaconda.org/conda-forge"
PLATFORMS = {"amd64": "linux-64", "arm64": "linux-aarch64"}
PINS: dict[str, dict[str, str]] = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
"""Platform → name of a file → its SHA-256."""
SILENCE_S_MAX = 120

WITHOUT_THEIR_LIBRARY = ("_bz2", "_curses*", "_lzma", "_remote_debugging", "_tkinter", "_uuid", "_zstd", "readline")
"""Compiled modules that need a library which python.toml leaves out. ringipam uses none of them."""
FOR_TESTS_OF_PYTHON = ("_ctypes_test", "_test*", "_xxtestfuzz", "xx*")
UNUSED = ("curses", "ensurepip", "idlelib", "profiling/sampling", "pydoc_data", "test", "tkinter", "turtle*", "venv")
LEFT_OUT = (
    *(f"{LIBRARY}/lib-dynload/{name}.*" for name in (*WITHOUT_THEIR_LIBRARY, *FOR_TESTS_OF_PYTHON)),
    *(f"{LIBRARY}/{name}" for name in (*UNUSED, "config-*", "site-packages/*", "*.orig")),
    *("bin/c_rehash", "bin/idle*", "bin/openssl", "bin/pydoc*", "bin/*-config"),
    *("lib/*.a", "lib/cmake", "lib/pkgconfig", "etc", "include", "share", "ssl"),
)


def unpack(architecture: str, target: Path, prefix: str) -> None:
    """Unpack Python without bytecode, with its licences in `licenses`. It looks for `ssl` and `share` in `prefix`."""
    platform = PLATFORMS[architecture]
    for name, checksum in PINS[platform].items():
        archive = download(f"{CHANNEL}/{platform}/{name}", checksum)
        _extract(archive, "pkg", target)
        with tempfile.TemporaryDirectory(prefix="ringipam-") as directory:
            _extract(archive, "info", Path(directory))
            info = Path(directory, "info")
            _relocate(target, info, prefix)
            if (info / "licenses").exists():  # SQLite is in the public domain
                shutil.copytree(info / "licenses", target / "licenses" / archive.stem)


def trim(architecture: str, target: Path) -> None:
    """Delete what ringipam does not need from an unpacked Python, including the symbols for debuggers."""
    strip = f"{MACHINES[architecture]}-linux-gnu-strip"
    require(strip, f"binutils-{MACHINES[architecture].replace('_', '-')}-linux-gnu")
    run("rm", "-r", *(path for pattern in LEFT_OUT for path in target.glob(pattern)))
    libraries = [path for path in target.rglob("*.so*") if not path.is_symlink()]
    run(strip, "--strip-unneeded", target / PROGRAM, *libraries)


def download(url: str, checksum: str) -> Path:
    """Return a file in the user's cache, which is fetched only once. Raises BuildError if its SHA-256 differs."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "ringipam")
    path = cache / url.rpartition("/")[2]
    if not path.exists():
        cache.mkdir(parents=True, exist_ok=True)
        _fetch(url, path)
    if hashlib.sha256(path.read_bytes()).hexdigest() != checksum:
        path.unlink()
        raise BuildError(f"{url} does not have the checksum in packages/python.toml: its copy in {cache} is deleted")
    return path


def _fetch(url: str, path: Path) -> None:
    progress(f"fetching {url}")
    unfinished = path.with_suffix(f".{os.getpid()}")  # another build may use the cache
    try:
        with urlopen(url, timeout=SILENCE_S_MAX) as response:
            unfinished.write_bytes(response.read())
    except OSError as error:
        raise BuildError(f"cannot fetch {url}: {error}. You can also put that file into {path.parent}") from None
    unfinished.rename(path)


def _extract(archive: Path, part: str, target: Path) -> None:
    """A package of conda is a ZIP file with two archives: `pkg` has the files, and `info` describes them."""
    with (
        ZipFile(archive) as outer,
        outer.open(f"{part}-{archive.stem}.tar.zst") as stream,
        tarfile.open(fileobj=stream, mode="r|zst") as inner,
    ):
        inner.extractall(target, (member for member in inner if "__pycache__" not in member.name), filter="data")


def _relocate(target: Path, info: Path, prefix: str) -> None:
    for entry in json.loads((info / "paths.json").read_text())["paths"]:
        if built_in := entry.get("prefix_placeholder"):
            path = target / entry["_path"]
            replace = _replace_in_binary if entry["file_mode"] == "binary" else bytes.replace
            path.write_bytes(replace(path.read_bytes(), built_in.encode(), prefix.encode()))


def _replace_in_binary(content: bytes, longer: bytes, shorter: bytes) -> bytes:
    """Each C string is filled up with zeros, so that nothing after it moves."""

    def shorten(string: re.Match[bytes]) -> bytes:
        return string[0].replace(longer, shorter).ljust(len(string[0]), b"\0")

    return re.sub(re.escape(longer) + rb"[^\0]*", shorten, content)
