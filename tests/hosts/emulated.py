"""Runs a Python program as root on Debian's kernel under qemu, for modules that this machine's kernel may lack.

The kernel's package is downloaded and unpacked, not installed. The guest has no network card. It sees /usr, Python and
this repository, and cannot change them. `small_machine` has only BusyBox, and the card that its caller gives it.
"""

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from shlex import quote

from lab import run

QEMU = "qemu-system-x86_64"
LACKING = [name for name in (QEMU, "busybox", "cpio", "apt-get") if not shutil.which(name)]
ROOT = Path(__file__).parents[2]
FOR_SHARING = "virtio_pci", "9pnet_virtio", "9p"
MOUNTING = "trans=virtio,ro,cache=loose,msize=512000"
LIMIT_S = 600
PASSED = "the program has passed"


def run_on_debians_kernel(program: Path, directory: Path, modules: Sequence[str]) -> None:
    """Fail unless the program exits with 0. The kernel loads the `modules` when it needs them."""
    kernel, disk = _unpack_kernel(directory), directory / "disk"
    places = {Path("/usr"), Path(sys.base_prefix), Path(sys.prefix), ROOT}
    shared = sorted(place for place in places if not places & {*place.parents})
    for name in "proc", "sys", "dev", "run", "modules":
        (disk / name).mkdir(parents=True)
    for name in "bin", "sbin", "lib", "lib64":
        (disk / name).symlink_to(f"usr/{name}")
    shutil.copy(str(shutil.which("busybox")), disk)

    cases = (f"*{name}) {_loading(kernel, disk, [name])};;" for name in modules)
    _script(disk / "modprobe", 'case "$*" in', *cases, "esac")
    _script(
        disk / "init",
        "/busybox mount -t proc none /proc; /busybox mount -t sysfs none /sys; /busybox mount -t devtmpfs none /dev",
        _loading(kernel, disk, FOR_SHARING),
        "echo /modprobe > /proc/sys/kernel/modprobe",
        "/busybox mkdir -p /var; /busybox ln -s /run /var/run",
        *(
            f"/busybox mkdir -p {place}; /busybox mount -t 9p -o {MOUNTING} s{tag} {place}"
            for tag, place in enumerate(quote(str(place)) for place in shared)
        ),
        f"PATH=/usr/sbin:/usr/bin {quote(sys.executable)} -B {quote(str(program))} && echo {PASSED}",
        "/busybox reboot -f",
    )
    _pack(disk)
    sharing = "security_model=none,readonly=on,multidevs=remap"
    command = [
        *_command(next(kernel.glob("boot/vmlinuz-*")), directory / "initrd", memory_mb=512),
        *(part for tag, at in enumerate(shared) for part in ("-virtfs", f"local,path={at},mount_tag=s{tag},{sharing}")),
    ]
    done = subprocess.run(command, input=b"", capture_output=True, timeout=LIMIT_S, check=False)
    printed = (done.stdout + done.stderr).decode(errors="replace")
    shutil.rmtree(kernel)
    if PASSED not in printed:
        raise AssertionError(printed)


def small_machine(directory: Path, *script: str) -> list[str]:
    """Return the command for a machine that can use a virtio card. It runs the script, and reads `directory`."""
    kernel, disk = _unpack_kernel(directory), directory / "disk"
    (disk / "modules").mkdir(parents=True)
    (disk / "dev").mkdir()
    shutil.copy(str(shutil.which("busybox")), disk)
    loading = _loading(kernel, disk, ("virtio_pci", "virtio_net"))
    _script(disk / "init", "/busybox mount -t devtmpfs none /dev", loading, *script)
    _pack(disk)
    next(kernel.glob("boot/vmlinuz-*")).rename(directory / "vmlinuz")
    shutil.rmtree(kernel)
    return _command(directory / "vmlinuz", directory / "initrd", memory_mb=128)


def _loading(kernel: Path, disk: Path, names: Sequence[str]) -> str:
    """Copy modules to the disk, and return the commands that load them."""
    files = list(dict.fromkeys(file for name in names for file in _with_dependencies(kernel, name)))
    for file in files:
        shutil.copy(file, disk / "modules")
    return "; ".join(f"/busybox insmod /modules/{file.name} 2>/dev/null" for file in files)


def _pack(disk: Path) -> None:
    subprocess.run("find . | cpio --quiet -o -H newc > ../initrd", shell=True, cwd=disk, check=True)


def _command(kernel: Path, initrd: Path, memory_mb: int) -> list[str]:
    return [
        *(QEMU, "-accel", "tcg", "-cpu", "max", "-m", str(memory_mb), "-nic", "none", "-display", "none"),
        *("-serial", "stdio", "-no-reboot", "-kernel", str(kernel), "-initrd", str(initrd)),
        *("-append", "console=ttyS0 quiet panic=-1 mitigations=off no_timer_check cryptomgr.notests"),
    ]


def _unpack_kernel(directory: Path) -> Path:
    def package() -> list[str]:
        return re.findall(r"Depends: (linux-image-\S+)", run("apt-cache", "depends", "linux-image-amd64", check=False))

    if not package():
        run("apt-get", "update", "-qq")
    run("env", "-C", str(directory), "apt-get", "download", package()[0])
    (archive,) = directory.glob("*.deb")
    run("dpkg-deb", "--extract", str(archive), str(directory / "kernel"))
    archive.unlink()
    return directory / "kernel"


def _with_dependencies(kernel: Path, name: str) -> Iterator[Path]:
    """Yield the files of a module in the order in which they are loaded; none if it is built in."""
    for file in kernel.rglob(re.sub("[-_]", "[-_]", name) + ".ko"):
        (needed,) = re.findall(rb"\0depends=([^\0]*)", file.read_bytes())
        for other in filter(None, needed.decode().split(",")):
            yield from _with_dependencies(kernel, other)
        yield file


def _script(path: Path, *lines: str) -> None:
    path.write_text("\n".join(("#!/busybox sh", *lines, "")))
    path.chmod(0o755)
