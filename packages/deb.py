"""Builds the Debian package from a wheel.

The package brings its own Python (python.py), so one file serves all distributions, and survives their upgrades.

dpkg replaces files while the daemon runs, and Python reads some modules only when it first needs them. So nothing runs
from dpkg's files. In /usr/lib/ringipam:

    unpacked/           dpkg's files: Python, with ringipam and its dependencies in site-packages, and their bytecode
    copies/NAME/        hard links to them; made by debian/postinst, and never replaced
    copies/python       a link to the newest copy's interpreter. Python follows it once, and then stays in that copy
    current.pth         names the newest copy. The postinst of 0.7 reads it too, and restarts the daemon at a downgrade
    bin/, ssl/, share/  the links in LINKS
"""

import hashlib
import shutil
import sys
import tempfile
from pathlib import Path

from packages import manuals, python
from packages.tools import MACHINES, PROJECT, ROOT, VERSION, progress, require, run, this_architecture, write

GLIBC = "2.28"
HOME = "usr/lib/ringipam"
UNITS = ROOT / "ringipam/systemd"
SCRIPTS = Path(__file__).parent / "debian"
BESIDE_THE_MANUAL = ("README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "LICENSE")
"""The files outside of `docs` that its pages lead to."""
LINKS = {
    "bin/python": "../copies/python",
    "ssl/certs": "/etc/ssl/certs",
    "ssl/cert.pem": "/etc/ssl/certs/ca-certificates.crt",
    "share/zoneinfo": "/usr/share/zoneinfo",
}
"""There is no ssl/openssl.cnf, as the system's can name providers that only the system's OpenSSL has."""
MODULES = f"{python.LIBRARY}/site-packages"

COMMANDS = {"ringipam": "ringipam.__main__", "ringipam-sim": "ringipam_sim.__main__"}
"""Each with the module that has its `main`."""
LAUNCHER = f"""\
#!/{HOME}/bin/python -I
import sys

from {{module}} import main

sys.exit(main())
"""

COPYRIGHT = f"""\
ringipam is licensed under {PROJECT["license"]}, as below. The licences of what else the package contains:

  Python and its libraries:  /{HOME}/unpacked/licenses. SQLite is in the public domain
  what Python incorporates:  https://docs.python.org/{python.VERSION}/license.html
  ringipam's dependencies:   /{HOME}/unpacked/{MODULES}/*.dist-info

"""

CONTROL = f"""\
Package: ringipam
Version: {VERSION}
Architecture: {{architecture}}
Maintainer: The ringipam project
Installed-Size: {{size_kb}}
Depends: libc6 (>= {GLIBC}), libgcc-s1, passwd
Recommends: ca-certificates, nftables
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
        unpacked = tree / HOME / "unpacked"
        progress(f"building {package.name}")
        python.unpack(architecture, unpacked, f"/{HOME}")
        python.trim(architecture, unpacked)
        interpreter = _native_interpreter(architecture, unpacked, Path(directory, "native"))
        _add_modules(wheel, architecture, unpacked / MODULES, interpreter)
        _add_bytecode(unpacked, interpreter)
        shutil.copy(SCRIPTS / "check_restart.py", unpacked)
        _add_commands(tree)
        _add_documents(tree / "usr/share")
        for unit in UNITS.iterdir():
            write(tree / "usr/lib/systemd/system" / unit.name, unit.read_text())
        _add_control(tree, architecture)
        run("chmod", "-R", "u=rwX,go=rX", tree)
        run("dpkg-deb", "--build", "--root-owner-group", "-Zzstd", "-z9", tree, package)
    return package


def _native_interpreter(architecture: str, unpacked: Path, scratch: Path) -> Path:
    """Return the package's Python in a build that runs on this machine."""
    if architecture == this_architecture():
        return unpacked / python.PROGRAM
    python.unpack(this_architecture(), scratch, str(scratch))
    return scratch / python.PROGRAM


def _add_modules(wheel: Path, architecture: str, target: Path, interpreter: Path) -> None:
    platform = f"{MACHINES[architecture]}-manylinux_{GLIBC.replace('.', '_')}"
    run(
        *(sys.executable, "-m", "uv", "pip", "install", "--python", interpreter, "--only-binary=:all:"),
        *(f"--python-platform={platform}", "--link-mode=copy", "--target", target, wheel),
    )
    shutil.rmtree(target / "bin")  # scripts that name a path of this build
    for pattern in (".lock", "*.dist-info/direct_url.json", "*.dist-info/uv_cache.json"):
        for path in target.glob(pattern):
            path.unlink()


def _add_bytecode(unpacked: Path, interpreter: Path) -> None:
    """The daemon's user cannot write bytecode, and without it every start takes several times as long."""
    paths = ("-s", unpacked, "-p", f"/{HOME}/unpacked", unpacked / python.LIBRARY)
    run(interpreter, "-I", "-B", "-m", "compileall", "-q", "-f", "-x", "/_tests/", *paths)


def _add_commands(tree: Path) -> None:
    for name, target in LINKS.items():
        link = tree / HOME / name
        link.parent.mkdir(exist_ok=True)
        link.symlink_to(target)
    for command, module in COMMANDS.items():
        write(tree / "usr/bin" / command, LAUNCHER.format(module=module), 0o755)


def _add_documents(share: Path) -> None:
    manuals.generate(share)
    _add_manual(share / "doc/ringipam")
    write(share / "doc/ringipam/copyright", COPYRIGHT + (ROOT / "LICENSE").read_text())


def _add_manual(target: Path) -> None:
    """Copy the manual as it lies in a checkout, and uncompressed, so that its links and the paths in messages work."""
    shutil.copytree(ROOT / "docs", target / "docs", ignore=shutil.ignore_patterns("tools", "__pycache__", ".*"))
    run(sys.executable, ROOT / "docs/tools/references.py", target / "docs")
    for name in BESIDE_THE_MANUAL:
        shutil.copy(ROOT / name, target)


def _add_control(tree: Path, architecture: str) -> None:
    files = sorted(path for path in tree.rglob("*") if path.is_file() and not path.is_symlink())
    for name in ("preinst", "postinst", "prerm", "postrm"):
        write(tree / "DEBIAN" / name, (SCRIPTS / name).read_text(), 0o755)
    size_kb = sum(path.stat().st_size // 1024 + 1 for path in files)
    write(tree / "DEBIAN/control", CONTROL.format(architecture=architecture, size_kb=size_kb))
    sums = ((hashlib.md5(path.read_bytes(), usedforsecurity=False), path.relative_to(tree)) for path in files)
    write(tree / "DEBIAN/md5sums", "".join(f"{digest.hexdigest()}  {name}\n" for digest, name in sums))
