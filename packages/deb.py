"""Builds the Debian package from a wheel.

The package has a virtual environment of its own on top of the system's Python. It contains the compiled modules for
every version in PYTHONS, so one file serves all distributions, and survives their upgrades.

dpkg replaces files while the daemon runs, and Python reads some modules only when it first needs them. So nothing runs
from dpkg's files. In /usr/lib/ringipam:

    unpacked/                   dpkg's files: ringipam and its dependencies
    copies/NAME/                hard links to them, with bytecode; made by debian/postinst, and never replaced
    current.pth                 names the newest copy. Python reads it once, when it starts
    pyvenv.cfg, bin/, lib/      the virtual environment, which has nothing but links to current.pth
"""

import hashlib
import os
import shutil
import sys
import tempfile
from importlib.metadata import distributions
from pathlib import Path

from packages import manuals
from packages.tools import MACHINES, PROJECT, ROOT, VERSION, progress, require, run, write

PYTHONS = (11, 12, 13, 14, 15)
"""The minor versions of Python 3 that the package runs with."""
GLIBC = "2.28"
HOME = "usr/lib/ringipam"
UNITS = ROOT / "ringipam/systemd"
SCRIPTS = Path(__file__).parent / "debian"
BESIDE_THE_MANUAL = ("README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "LICENSE")
"""The files outside of `docs` that its pages lead to."""

COMMANDS = {"ringipam": "ringipam.__main__", "ringipam-sim": "ringipam_sim.__main__"}
"""Each with the module that has its `main`."""
LAUNCHER = f"""\
#!/{HOME}/bin/python -I
import sys

from {{module}} import main

sys.exit(main())
"""

CONTROL = f"""\
Package: ringipam
Version: {VERSION}
Architecture: {{architecture}}
Maintainer: The ringipam project
Installed-Size: {{size_kb}}
Depends: python3 (>= 3.{PYTHONS[0]}), python3 (<< 3.{PYTHONS[-1] + 1}), libc6 (>= {GLIBC}), libgcc-s1, passwd
Recommends: nftables
Suggests: containernetworking-plugins, dnsmasq-base, iptables, wireguard-go
Section: net
Priority: optional
Description: distributed IP address manager for containers
 Hosts share one address range without a central server, and no two containers
 get the same address. Run "ringipam setup" to configure and start the daemon.
"""


def build(wheel: Path, architecture: str, out: Path) -> Path:
    require("dpkg-deb", "dpkg")
    package = out / f"ringipam_{VERSION}_{architecture}.deb"
    with tempfile.TemporaryDirectory(prefix="ringipam-") as directory:
        tree = Path(directory, "tree")
        progress(f"fetching the dependencies for Python 3.{PYTHONS[0]} to 3.{PYTHONS[-1]}")
        _add_modules(wheel, architecture, tree / HOME / "unpacked", Path(directory))
        progress(f"building {package.name}")
        _add_environment(tree)
        _add_documents(tree / "usr/share")
        for unit in UNITS.iterdir():
            write(tree / "usr/lib/systemd/system" / unit.name, unit.read_text())
        _add_control(tree, architecture)
        run("chmod", "-R", "u=rwX,go=rX", tree)
        run("dpkg-deb", "--build", "--root-owner-group", "-Zzstd", "-z9", tree, package)
    return package


def _add_modules(wheel: Path, architecture: str, target: Path, scratch: Path) -> None:
    """Install the same versions for each Python, and merge them. A compiled module has its Python in its file name."""
    platform = f"{MACHINES[architecture]}-manylinux_{GLIBC.replace('.', '_')}"
    versions = scratch / "versions.txt"
    versions.write_text("")
    for minor in PYTHONS:
        installed = scratch / f"3.{minor}"
        run(
            *(sys.executable, "-m", "uv", "pip", "install", "--python", sys.executable, "--only-binary=:all:"),
            *(f"--python-version=3.{minor}", f"--python-platform={platform}", "--constraints", versions),
            *("--target", installed, wheel),
        )
        # The first counts where names are the same: its `abi3` modules work with all later versions.
        for path in installed.rglob("*"):
            merged = target / path.relative_to(installed)
            if path.is_file() and not merged.exists():
                merged.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(path, merged)
        libraries = distributions(path=[str(target)])
        versions.write_text("".join(f"{library.name}=={library.version}\n" for library in libraries))
    shutil.rmtree(target / "bin")  # scripts that name this machine's Python
    for pattern in (".lock", "*.dist-info/direct_url.json", "*.dist-info/uv_cache.json"):
        for path in target.glob(pattern):
            path.unlink()


def _add_environment(tree: Path) -> None:
    home = tree / HOME
    write(home / "pyvenv.cfg", "home = /usr/bin\ninclude-system-site-packages = false\n")
    links = {f"lib/python3.{minor}/site-packages/ringipam.pth": "../../../current.pth" for minor in PYTHONS}
    links["bin/python"] = "/usr/bin/python3"
    for name, target in links.items():
        (home / name).parent.mkdir(parents=True)
        (home / name).symlink_to(target)
    for command, module in COMMANDS.items():
        write(tree / "usr/bin" / command, LAUNCHER.format(module=module), 0o755)


def _add_documents(share: Path) -> None:
    manuals.generate(share)
    _add_manual(share / "doc/ringipam")
    licences = f"The licences of the libraries that it contains are in /{HOME}/unpacked/*.dist-info."
    notice = f"ringipam is licensed under {PROJECT['license']}.\n{licences}\n\n"
    write(share / "doc/ringipam/copyright", notice + (ROOT / "LICENSE").read_text())


def _add_manual(target: Path) -> None:
    """Copy the manual as it lies in a checkout, and uncompressed, so that its links and the paths in messages work."""
    shutil.copytree(ROOT / "docs", target / "docs", ignore=shutil.ignore_patterns("tools", "__pycache__", ".*"))
    run(sys.executable, ROOT / "docs/tools/references.py", target / "docs")
    for name in BESIDE_THE_MANUAL:
        shutil.copy(ROOT / name, target)


def _add_control(tree: Path, architecture: str) -> None:
    files = sorted(path for path in tree.rglob("*") if path.is_file() and not path.is_symlink())
    shutil.copytree(SCRIPTS, tree / "DEBIAN")
    for name in ("postinst", "prerm", "postrm"):
        os.chmod(tree / "DEBIAN" / name, 0o755)
    size_kb = sum(path.stat().st_size // 1024 + 1 for path in files)
    write(tree / "DEBIAN/control", CONTROL.format(architecture=architecture, size_kb=size_kb))
    sums = ((hashlib.md5(path.read_bytes(), usedforsecurity=False), path.relative_to(tree)) for path in files)
    write(tree / "DEBIAN/md5sums", "".join(f"{digest.hexdigest()}  {name}\n" for digest, name in sums))
