"""A whole host for container runtimes, with its own network, mounts, processes, disk and /run.

Runtimes use paths that cannot be configured (/opt/cni/bin, /etc/cni/net.d, /run/netns, /var/lib/cni). A machine has its
own. Its /etc, /opt and /var are those of this system, with the machine's changes on top, which stay on its disk. Its
/run is empty after every boot. When its first process ends, all others end too, as in a power cut.
"""

import os
import shutil
import signal
import subprocess
import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from daemons import until
from lab import Host, Lab, run
from warm import children, with_prelude

PLUGINS = Path("/usr/lib/cni")

IMPATIENT = """
import functools
from ringipam import assembly
assembly.open_cni = functools.partial(assembly.open_cni, check_interval_s=0.5)
"""
"""Makes the daemon look for gone containers twice a second."""

# Prints its process id as seen from outside, creates the machine's mounts, and waits. While the shell waits, it reaps
# every orphan.
FIRST_PROCESS = """
set -e
read -r pid rest </proc/self/stat
mount -t proc proc /proc
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /dev/shm
for d in etc opt var; do
    mkdir -p "$1/disk/$d" "$1/work/$d"
    mount -t overlay overlay -o "lowerdir=/$d,upperdir=$1/disk/$d,workdir=$1/work/$d" "/$d"
done
mkdir -p /run/netns /run/lock
[ -e "$1/disk/installed" ] || rm -rf /etc/cni /opt/cni
touch "$1/disk/installed"
mkdir -p /opt/cni/bin /etc/cni/net.d
mount --bind "$1/boot_id" /proc/sys/kernel/random/boot_id
mount --make-rshared /
echo "$pid"
sleep infinity &
wait $!
"""


@dataclass
class Machine(Host):
    """A host with everything that container runtimes use. It can be booted and powered off."""

    power: subprocess.Popen[str] | None = None
    first_pid: int = 0
    entered: list[subprocess.Popen[bytes]] = field(default_factory=list)

    @property
    def inside(self) -> tuple[str, ...]:
        return ("nsenter", "--target", str(self.first_pid), "--mount", "--pid", "--net", f"--wdns={Path.cwd()}", "--")

    @property
    def disk(self) -> Path:
        """The machine's changes to /etc, /opt and /var."""
        return self.directory / "disk"

    def command(self, *options: str) -> list[str]:
        return with_prelude(super().command(*options), IMPATIENT)

    def answers(self) -> bool:
        """Return whether the daemon answers.

        It is asked without a command, which would take longer than all else here.
        """
        if self.daemon is not None and self.daemon.poll() is not None:
            raise AssertionError(f"{self.name} exited {self.daemon.returncode}: {self.log}")
        try:
            return bool(self.view("status"))
        except OSError:
            return False

    def leases(self) -> list[dict[str, Any]]:
        leases: list[dict[str, Any]] = self.view("leases")["leases"]
        return leases

    def boot(self) -> None:
        (self.directory / "boot_id").write_text(f"{uuid.uuid4()}\n")
        command = [
            *("nsenter", f"--net=/run/netns/{self.namespace}"),
            *("unshare", "--mount", "--propagation", "private", "--pid", "--fork", "--kill-child"),
            *("sh", "-c", FIRST_PROCESS, "init", str(self.directory)),
        ]
        with (self.directory / "log.boot").open("a") as log:
            self.power = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)
        assert self.power.stdout is not None
        said = self.power.stdout.readline().strip()
        assert said, (self.directory / "log.boot").read_text()
        self.first_pid = int(said)

    def power_off(self) -> None:
        """Kill every process of the machine. All that was in memory is lost."""
        if self.power is None:
            return
        os.kill(self.first_pid, signal.SIGKILL)
        processes: list[subprocess.Popen[Any]] = [*self.entered, *([self.daemon] if self.daemon else [])]
        for process in (*processes, self.power):  # the first process of a machine ends after all others
            process.wait(timeout=20)
        assert self.power.stdout is not None
        self.power.stdout.close()
        self.power = None
        self.entered, self.daemon = [], None
        self.socket.unlink(missing_ok=True)
        self._remove_cgroups()

    def reboot(self) -> None:
        self.power_off()
        self.boot()

    def forget(self, path: str) -> None:
        """Delete what a machine wrote below this path. The machine must be off."""
        shutil.rmtree(self.disk / path)

    @property
    def cgroup(self) -> str:
        """The control group of everything that runtimes start here."""
        return f"/{self.namespace}"

    def _remove_cgroups(self) -> None:
        """Remove the empty control groups that killed containers leave behind."""
        roots = [Path("/sys/fs/cgroup"), *Path("/sys/fs/cgroup").glob("*")]
        for top in (root / self.namespace for root in roots):
            for directory, _, _ in os.walk(top, topdown=False):
                _remove_cgroup(directory)

    # ── while the machine is running ─────────────────────────────────────────────────────────────

    def run(self, *command: str, check: bool = True, input_text: str | None = None) -> str:
        return run(*self.inside, *command, check=check, input_text=input_text)

    def start(self, *command: str, log: str = "log.other") -> Running:
        """Start a process in the machine, and let it run."""
        with (self.directory / log).open("a") as out:
            process = subprocess.Popen([*self.inside, *command], stdout=out, stderr=out, stdin=subprocess.DEVNULL)
        self.entered.append(process)
        return Running(process)

    def root(self, path: str) -> Path:
        """Return a path of the machine as seen from outside."""
        return Path(f"/proc/{self.first_pid}/root{path}")

    def pids_of(self, program: str) -> list[int]:
        """Return the processes of the machine that run this program, with their ids inside the machine."""
        found = []
        for entry in self.root("/proc").glob("[0-9]*/comm"):
            with suppress(OSError):  # gone meanwhile
                if entry.read_text().strip() == program[:15]:
                    found.append(int(entry.parent.name))
        return found

    def write(self, path: str, text: str) -> None:
        self.run("mkdir", "-p", str(Path(path).parent))
        self.run("sh", "-c", 'cat > "$1"', "sh", path, input_text=text)

    def stop(self, how: signal.Signals = signal.SIGTERM) -> int:
        """End the daemon and return its exit status."""
        assert self.daemon is not None
        status = Running(self.daemon).stop(how)
        self.daemon = None
        return status


class Site(Lab):
    """Machines h1, h2, … on one switch. They are created on entry, but not booted."""

    def __init__(self, directory: Path, machines: int, iprange: str) -> None:
        super().__init__(directory, machines, iprange, host_type=Machine)

    @property
    def machines(self) -> list[Machine]:
        return [host for host in self.hosts if isinstance(host, Machine)]


@contextmanager
def powered(directory: Path, machines: int, iprange: str) -> Iterator[Site]:
    """Boot machines on one switch. They are removed at the end."""
    with ExitStack() as stack:
        site = stack.enter_context(Site(directory, machines, iprange))
        for machine in site.machines:
            stack.callback(machine.power_off)
            machine.boot()
        yield site


@dataclass
class Running:
    """A process in a machine, started from outside."""

    entered: subprocess.Popen[str] | subprocess.Popen[bytes]

    def pid(self) -> int:
        """Return the process's id as seen from outside."""
        pid = self.entered.pid
        if Path(f"/proc/{pid}/comm").read_text() != "nsenter\n":
            return pid
        return until("it runs in the machine", lambda: children(pid))[0]

    def stop(self, how: signal.Signals = signal.SIGTERM) -> int:
        if self.entered.poll() is None:
            os.kill(self.pid(), how)
        return self.entered.wait(timeout=20)


def _remove_cgroup(directory: str) -> None:
    """Remove a control group. The kernel refuses that for a moment after its last process was killed."""
    for _ in range(100):
        try:
            os.rmdir(directory)
        except OSError:
            time.sleep(0.02)
        else:
            return


def missing(*programs: str) -> str:
    """Return which of these programs, or plugins given as `cni:NAME`, this system lacks."""
    found = {name: _found(name) for name in programs}
    return ", ".join(name.removeprefix("cni:") for name, there in found.items() if not there)


def _found(name: str) -> bool:
    plugin = name.removeprefix("cni:")
    return (PLUGINS / plugin).exists() if plugin != name else shutil.which(name) is not None
