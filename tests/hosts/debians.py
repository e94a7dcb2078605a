"""Hosts with a clean Debian and its own systemd, on one switch with a router to "the outside".

    with two_hosts(DOCKER_28, build_package(directory), directory) as lan:
        host1, host2 = lan.hosts
        install(lan.hosts, *DOCKER_QUESTIONS)
        host2.reboot()

A root file system takes a minute or two to make. Set RINGIPAM_ROOTS to a directory to keep the roots between runs. The
hosts never change a root, so several tests can use it at once. Delete a root to get newer packages.
"""

import fcntl
import hashlib
import json
import os
import pty
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from lab import Lab, entering, run
from terminals import Terminal

from packages import system, tools
from packages.machine import Machine, add_packages, disk, switched_on
from ringipam.kernel.namespaces import add_namespace, remove_namespace
from ringipam.kernel.wireguard import is_in_kernel

sys.path.insert(0, str(Path(__file__).parent.parent / "runtimes"))

from daemons import until
from engines import rootfs_tar

LAN = "192.168.77.0/24"
ROUTER = "192.168.77.254"
OUTSIDE = "198.51.100.1"
"""An address behind the router, which has no route to containers."""
RELEASE_07 = "fcde7811"
BASE = ("python3", "passwd", "systemd", "dbus", "procps", "ca-certificates")
"""The package recommends the certificates, and a host cannot fetch them."""
LACKING = [name for name in ("mmdebstrap", "systemd-nspawn", "musl-gcc", "busybox") if not shutil.which(name)]
MARKS = [pytest.mark.root, pytest.mark.slow, pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}")]
"""For the `pytestmark` of a file that uses these hosts."""


@dataclass(frozen=True)
class System:
    """A release of Debian, and the packages that it has besides `BASE`."""

    suite: str
    packages: tuple[str, ...]

    @property
    def name(self) -> str:
        """Changes with the packages, so that a kept root never lacks a package."""
        return f"{self.suite}-{hashlib.sha256(' '.join((*BASE, *self.packages)).encode()).hexdigest()[:8]}"


DOCKER_20 = System("bookworm", ("docker.io", "nftables"))  # or else apt asks whether to install nftables
PODMAN_5 = System("trixie", ("podman", "nftables", "aardvark-dns"))
DOCKER_28 = System(
    "forky",
    (
        *("docker.io", "docker-cli", "docker-compose", "containerd", "containernetworking-plugins", "busybox-static"),
        *("iproute2", "iputils-ping", "nftables", "wireguard-go", "wireguard-tools"),
    ),
)
"""Debian testing, with Docker 28, Compose 2 and containerd 2."""
DOCKER_QUESTIONS = ("equals root on this host", "containerd has no network", "by name (DNS)", "Serve a page")
"""What `setup` asks on a host with Docker."""


class Debian:
    def __init__(self, number: int, base: Path, directory: Path, switch: str) -> None:
        self.name, self.address = f"host{number}", f"192.168.77.{number}"
        self._number, self._base, self._directory, self._switch = number, base, directory, switch
        self._power, self._disk = ExitStack(), ExitStack()
        self.machine: Machine

    def boot(self) -> None:
        """The cable is plugged in after the boot, so nothing that starts then can reach another host."""
        self.machine = self._power.enter_context(switched_on(self._base, self._directory, for_engines=True))
        _plug_in(self._switch, f"q{self._number}", str(self.machine.first_pid))
        for words in "link set eth0 up", f"addr add {self.address}/24 dev eth0", f"route add default via {ROUTER}":
            run("nsenter", "--target", str(self.machine.first_pid), "--net", "ip", *words.split())

    def power_off(self) -> None:
        self._power.close()

    def discard(self) -> None:
        with self._disk:
            self.power_off()

    def boot_a_new_disk(self, hosts: Sequence[Debian]) -> None:
        """Start from a clean Debian, which knows the names of `hosts`."""
        self.discard()
        self._disk.enter_context(disk(self._directory))
        self.boot()
        names = "".join(f"{host.address} {host.name}\n" for host in hosts)
        self.machine.path("/etc/hosts").write_text(f"127.0.0.1 localhost\n{names}")
        self.machine.path("/etc/resolv.conf").write_text("")
        self.run(f"echo {self.name} > /etc/hostname; hostname {self.name}")
        self.machine.path("/etc/tmpfiles.d/tun.conf").write_text("z /dev/net/tun 0666\n")  # as udev would
        self.run("systemd-tmpfiles --create tun.conf")

    def reboot(self) -> None:
        self.run("sync")
        self.power_off()
        self.boot()

    def run(self, script: str) -> str:
        return self.machine.run(f"cd; {script}")

    def fails(self, script: str) -> str:
        return self.run(f"if {{ {script}; }} 2>&1; then exit 1; fi")

    def succeeds(self, script: str) -> bool:
        return self.run(f"if {{ {script}; }} >/dev/null 2>&1; then echo yes; fi") == "yes"

    def type(self, line: str) -> Terminal:
        """Start a command on a terminal."""
        master, slave = pty.openpty()
        command = ["setsid", "--ctty", "--wait", *self.machine.command(f"cd; {line}")]
        process = subprocess.Popen(command, stdin=slave, stdout=slave, stderr=slave, text=True)
        os.close(slave)
        return Terminal(process, master)

    def write(self, name: str, text: str) -> None:
        """Save a file in the directory in which commands run."""
        self.machine.path(f"/root/{name}").write_text(text)

    def add_image(self, engine: str) -> None:
        """Stands for the registry, which a test cannot reach."""
        self.machine.path("/srv/busybox.tar").write_bytes(rootfs_tar())
        self.run(f"{engine} import --change 'ENV PATH=/bin' /srv/busybox.tar docker.io/library/busybox:latest")

    def warnings(self) -> list[str]:
        found: list[str] = json.loads(self.run("ringipam status --json"))["warnings"]
        return found

    def wait_for_routes(self) -> None:
        """A host gets its cable only after the boot, and `ping` sends one packet."""
        until(f"{self.name} has its routes", lambda: " dev " in self.run("ringipam routes --no-test"), 60)


@dataclass(frozen=True)
class Device:
    """A printer or a laptop on the hosts' switch. It runs the programs of this machine."""

    namespace: str
    address: str

    def run(self, script: str) -> str:
        return run(*entering(self.namespace), "sh", "-ec", script).strip()

    def succeeds(self, script: str) -> bool:
        return self.run(f"if {{ {script}; }} >/dev/null 2>&1; then echo yes; fi") == "yes"


Hosts = tuple[Debian, Debian]


@dataclass(frozen=True)
class Lan:
    hosts: Hosts
    switch: str
    """The namespace with the bridge `br0`, which is the router too."""
    _stack: ExitStack

    def add_device(self, number: int) -> Device:
        """Plug in a device with the address 192.168.77.`number`."""
        device = Device(f"{self.switch}-d{number}", f"192.168.77.{number}")
        add_namespace(device.namespace)
        self._stack.callback(remove_namespace, device.namespace)
        _plug_in(self.switch, f"d{number}", device.namespace)
        device.run(f"ip link set eth0 up; ip addr add {device.address}/24 dev eth0")
        return device

    def drop_foreign_addresses(self) -> None:
        """From now on, the switch passes only packets between addresses of the LAN, as a cloud does."""
        rules = f"ip saddr != {LAN} drop; ip daddr != {LAN} drop; meta protocol ip6 drop;"
        table = f"table bridge cloud {{ chain forward {{ type filter hook forward priority 0; {rules} }}; }}"
        run(*entering(self.switch), "nft", "-f", "-", input_text=table)


def _plug_in(switch: str, port: str, namespace: str) -> None:
    """Give a namespace, by its name or the id of a process, an `eth0` with a cable to the switch."""
    run("ip", "-n", switch, "link", "del", port, check=False)
    run("ip", "-n", switch, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", namespace)
    run("ip", "-n", switch, "link", "set", port, "master", "br0", "up")


def build_package(directory: Path) -> Path:
    """Build the Debian package of this source tree."""
    return Path(tools.run(sys.executable, "-m", "packages", "deb", "--out", directory).strip())


def build_last_release(directory: Path) -> Path:
    """Build the Debian package of release 0.7. That needs the history of the repository."""
    tools.run("git", "archive", "--output", directory / "source.tar", RELEASE_07)
    tools.run("tar", "--extract", "--file", directory / "source.tar", "--directory", directory)
    return Path(subprocess.check_output([sys.executable, "-m", "packages", "deb"], cwd=directory, text=True).strip())


@contextmanager
def _root(wanted: System, directory: Path) -> Iterator[Path]:
    """Make the root file system, unless RINGIPAM_ROOTS has it. Without that variable, it is removed at the end."""
    kept = os.environ.get("RINGIPAM_ROOTS")
    roots = Path(kept).absolute() if kept else directory
    roots.mkdir(parents=True, exist_ok=True)
    root, unfinished = roots / wanted.name, roots / f"{wanted.name}.unfinished"
    with ExitStack() as stack:
        if not kept:
            stack.callback(shutil.rmtree, root, ignore_errors=True)
            stack.callback(shutil.rmtree, unfinished, ignore_errors=True)
        with (roots / f"{wanted.name}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # another run may be making the same root
            if not root.exists():
                shutil.rmtree(unfinished, ignore_errors=True)
                system.bootstrap(unfinished, wanted.suite, BASE)
                add_packages(unfinished, *wanted.packages)
                unfinished.rename(root)
        yield root


@contextmanager
def clean_hosts(wanted: System, count: int, directory: Path) -> Iterator[tuple[list[Debian], str]]:
    """Boot `host1`, `host2` and so on. Yields them with the namespace of their switch."""
    with ExitStack() as stack:
        base = stack.enter_context(_root(wanted, directory))
        switch = stack.enter_context(Lab(directory, 0)).switch
        run("ip", "-n", switch, "addr", "add", f"{ROUTER}/24", "dev", "br0")
        run("ip", "-n", switch, "addr", "add", f"{OUTSIDE}/32", "dev", "br0")
        hosts = [Debian(number, base, directory / f"host{number}", switch) for number in range(1, count + 1)]
        for host in hosts:
            stack.callback(host.discard)
            host.boot_a_new_disk(hosts)
        yield hosts, switch


@contextmanager
def two_hosts(wanted: System, package: Path, directory: Path) -> Iterator[Lan]:
    """Boot `host1` and `host2`. Each has the package in ~/dist."""
    with clean_hosts(wanted, 2, directory) as (hosts, switch), ExitStack() as stack:
        for host in hosts:
            host.run(f"mkdir dist; mv {host.machine.receive(package)} dist")
        yield Lan((hosts[0], hosts[1]), switch, stack)


# ── typing the manual ────────────────────────────────────────────────────────────────────────────


def example(page: str, word: str) -> list[tuple[int, str]]:
    """Return the commands of the page's one example that has this word, each with the index of its host."""
    examples = re.findall(r"```console\n(host\d#.*?)```", (tools.ROOT / page).read_text(), re.DOTALL)
    (found,) = (text for text in examples if word in text)
    lines = re.findall(r"^host(\d)# ((?:.*\\\n)*.*)", found, re.MULTILINE)
    return [(int(number) - 1, line) for number, line in lines]


def listing(page: str, word: str) -> str:
    """Return the page's one TOML, YAML or nginx file that has this word."""
    files: list[str] = re.findall(r"```(?:toml|yaml|nginx)\n(.*?)```", (tools.ROOT / page).read_text(), re.DOTALL)
    (found,) = (text for text in files if word in text)
    return found


def type_example(hosts: Sequence[Debian], page: str, word: str) -> list[str]:
    """Run the commands of an example that asks nothing. Returns what each command has printed."""
    return [hosts[index].run(line) for index, line in example(page, word)]


def install(hosts: Sequence[Debian], *questions: str, page: str = "README.md", tunnels: bool = False) -> list[str]:
    """Type the page's `apt install` and `setup`. Returns the screen of each `setup`.

    All questions get their default answers, but tunnels are declined without `tunnels`. `questions` has a part of each
    question that the hosts' software adds.
    """
    screens = []
    for index, line in example(page, "ringipam setup"):
        terminal = hosts[index].type(line)
        if is_setup := line.startswith("ringipam"):
            password = hosts[0].run("cat /etc/ringipam/password") if index else ""
            founding = ("Other hosts", ""), ("Addresses for containers", ""), ("tunnels", "" if tunnels else "n")
            first = [("Password", password)] if index else [*founding]
            for question, answer in (*first, *((further, "") for further in questions), ("continue?", "y")):
                terminal.answer(question, answer)
            if index and tunnels and not is_in_kernel():
                terminal.answer("continue? [Y/n]", "")
        assert terminal.end() == 0, terminal.screen
        if is_setup:
            screens.append(terminal.screen)
        else:
            assert "warning" not in terminal.screen
    return screens
