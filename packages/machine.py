"""Boots a root file system with its own systemd, to try packages in tests and benchmarks.

The machine has no way out of its own network. Its changes go to a directory on top of the root file system, so many
machines can start from one.
"""

import os
import py_compile
import shutil
import signal
import subprocess
import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from packages.image import PATH
from packages.tools import VERSION, BuildError, require, run

ADDRESS = "192.168.77.1/24"
WAIT_S = 120
CLEAN = ("env", "-i", f"PATH={PATH}", "HOME=/root", "DEBIAN_FRONTEND=noninteractive")
CGROUPS = tuple(Path("/sys/fs/cgroup", name) for name in ("", "unified", "systemd"))
"""Where systemd keeps track of processes: the first with cgroup v2, the others with v1."""

# Without a systemd outside, systemd-nspawn creates its groups below the one that it is started in.
BOOT = """
set -e
directory=$1 base=$2 for_engines=$3; shift 3
for group; do echo $$ >"$group/cgroup.procs"; done
mount -t tmpfs tmpfs /run
mount -t overlay overlay -o "lowerdir=$base,upperdir=$directory/disk,workdir=$directory/work" "$directory/root"
set --
if [ "$for_engines" ]; then
    # The systemd of Debian 13 needs cgroup v2. An engine's overlays cannot lie on an overlay.
    [ -e /sys/fs/cgroup/cgroup.procs ] || mount -t cgroup2 cgroup2 /sys/fs/cgroup
    export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 SYSTEMD_SECCOMP=0
    for engine in docker containers; do
        mkdir -p "$directory/engines/$engine"
        set -- "$@" --bind "$directory/engines/$engine:/var/lib/$engine"
    done
    set -- "$@" --capability all
fi
exec systemd-nspawn --quiet --boot --directory "$directory/root" --private-network --register no \
    --keep-unit --link-journal no --resolv-conf off --timezone off --console passive "$@"
"""
PARTS = ("disk", "work", "root", "engines")


@dataclass(frozen=True)
class Machine:
    first_pid: int

    def path(self, inside: str) -> Path:
        """Return a path of the machine as seen from outside."""
        return Path(f"/proc/{self.first_pid}/root{inside}")

    def command(self, script: str) -> list[str]:
        enter = ["nsenter", "--target", str(self.first_pid), "--mount", "--uts", "--ipc", "--net", "--pid", "--"]
        return [*enter, *CLEAN, "bash", "-ec", script]

    def run(self, script: str) -> str:
        """Run shell commands as root, and return their output. Raises BuildError."""
        return run(*self.command(script)).strip()

    def receive(self, file: Path) -> str:
        """Copy a file into the machine, and return its path there."""
        shutil.copy(file, self.path("/srv"))
        return f"/srv/{file.name}"


def add_packages(root: Path, *packages: str) -> None:
    """Install packages of Debian before the boot, while the archives can be reached."""
    apt = ("apt-get", "install", "-y", "--no-install-recommends", "-o", "Dpkg::Use-Pty=0")
    (root / "etc/dpkg/dpkg.cfg.d/unsafe-io").write_text("force-unsafe-io\n")  # nothing here must survive a power cut
    run("chroot", root, *CLEAN, *apt, *packages)


def next_release(package: Path, directory: Path) -> Path:
    """Return the package with a higher version, which `ringipam --version` shows too."""
    tree = directory / "next"
    version = f"{VERSION}.1"
    run("dpkg-deb", "--raw-extract", package, tree)
    (module,) = tree.glob("**/ringipam/version.py")
    for path in (tree / "DEBIAN/control", module):
        path.write_text(path.read_text().replace(VERSION, version))
    py_compile.compile(str(module), doraise=True, invalidation_mode=py_compile.PycInvalidationMode.UNCHECKED_HASH)
    run("dpkg-deb", "--build", "-Znone", tree, directory / "next.deb")
    shutil.rmtree(tree)
    return directory / "next.deb"


@contextmanager
def booted(base: Path, directory: Path) -> Iterator[Machine]:
    """Boot `base`, which must have systemd. Its changes are in `directory` until the end."""
    with disk(directory), switched_on(base, directory) as machine:
        for words in "link add eth0 type veth", "link set veth0 up", "link set eth0 up", f"addr add {ADDRESS} dev eth0":
            run("nsenter", "--target", str(machine.first_pid), "--net", "ip", *words.split())
        yield machine


@contextmanager
def disk(directory: Path) -> Iterator[None]:
    """Keep the changes of a machine in `directory` during the block, in which it can be switched on several times."""
    with ExitStack() as stack:
        for part in PARTS:
            (directory / part).mkdir(mode=0o755, parents=True)
            stack.callback(shutil.rmtree, directory / part)
        yield


@contextmanager
def switched_on(base: Path, directory: Path, *, for_engines: bool = False) -> Iterator[Machine]:
    """Boot a machine without a network card, and cut its power at the end. `for_engines`: it may run containers."""
    require("systemd-nspawn", "systemd-container")
    name = f"ringipam-{uuid.uuid4().hex[:8]}"
    groups = [top / name for top in CGROUPS if (top / "cgroup.procs").exists()]
    with ExitStack() as stack:
        for group in groups:
            group.mkdir()
            stack.callback(_remove_group, group)
        log = stack.enter_context((directory / "boot.log").open("w"))
        command = ["setpriv", "--pdeathsig", "TERM", "unshare", "--mount", "sh", "-c", BOOT, "boot"]
        command += map(str, (directory, base, "yes" if for_engines else "", *groups))
        power = stack.enter_context(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
        stack.callback(_power_off, power)
        yield _wait_for_systemd(power, directory / "boot.log")


def _wait_for_systemd(power: subprocess.Popen[bytes], log: Path) -> Machine:
    end = time.monotonic() + WAIT_S
    while power.poll() is None and time.monotonic() < end:
        for machine in map(Machine, _children(power)):
            with suppress(OSError):
                is_systemd = Path(f"/proc/{machine.first_pid}/comm").read_text() == "systemd\n"
                if is_systemd and machine.path("/run/systemd/private").exists():
                    machine.run("systemctl start multi-user.target")  # waits until it is reached
                    return machine
        time.sleep(0.1)
    raise BuildError(f"systemd did not boot: {log.read_text()}")


def _children(power: subprocess.Popen[bytes]) -> list[int]:
    if power.poll() is not None:
        return []
    return [int(pid) for pid in Path(f"/proc/{power.pid}/task/{power.pid}/children").read_text().split()]


def _power_off(power: subprocess.Popen[bytes]) -> None:
    """Kill the machine's first process, which ends all others."""
    for pid in _children(power):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    try:
        power.wait(WAIT_S)
    finally:
        power.kill()


def _remove_group(group: Path) -> None:
    for directory, _, _ in os.walk(group, topdown=False):
        os.rmdir(directory)
