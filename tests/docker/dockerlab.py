"""Hosts on one machine, each with a real Docker engine and a real ringipam daemon.

Each host has its own network, mount and process namespaces. So it has its own /run, where both daemons have their usual
sockets. All names have a common prefix, and everything is removed afterwards. When the first process of a host ends,
all others end too, as in a power cut. What is on the host's disk stays.
"""

import contextlib
import http.client
import itertools
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Any

import warm
from daemons import until
from lab import RINGIPAM, WITHOUT_WAIT

from ringipam.kernel.addresses import add_address
from ringipam.kernel.links import add_bridge, add_veth, delete_link, set_up
from ringipam.kernel.namespaces import add_namespace, inside, remove_namespace
from ringipam.kernel.netlink import Netlink

_serial = itertools.count()

QUICK = """
import ringipam.runtimes.docker.reconciler as reconciler
reconciler.CHECK_INTERVAL_S, reconciler.RETRY_S, reconciler.SOON_S, reconciler.GRACE_S = 0.5, 0.2, 0.1, 5.0
"""
"""Makes the daemon compare its leases with Docker within seconds, not minutes."""
DIES_ON_CALL = """
import os, signal
from ringipam.runtimes.docker.driver import Driver
def mortal(call):
    async def die(*arguments, **options):
        if {done}:
            await call(*arguments, **options)
        os.kill(os.getpid(), signal.SIGKILL)
    return die
Driver.{call} = mortal(Driver.{call})
"""
"""Makes the daemon die on a call of Docker, before or after it has carried out the call."""
NEVER_ANSWERS = """
import pathlib, trio
from ringipam.runtimes.docker.driver import Driver
def slow(call):
    async def wait(*arguments, **options):
        if {done}:
            await call(*arguments, **options)
        pathlib.Path({mark!r}).touch()
        await trio.sleep_forever()
    return wait
Driver.{call} = slow(Driver.{call})
"""
"""Makes the daemon create a file when Docker makes a call, and never answer the call."""
PLUGIN = "/run/docker/plugins/ringipam.sock"
USUAL = "/run/ringipam/ringipam.sock"
IMAGE = "bb"
PROGRAMS = ("dockerd", "docker", "busybox", "nsenter", "unshare", "ip")


def missing() -> str:
    """Return what these hosts need and this machine lacks. Empty if nothing is missing."""
    if os.geteuid() != 0:
        return "root"
    return ", ".join(program for program in PROGRAMS if shutil.which(program) is None)


class CommandError(AssertionError):
    """A command failed. The message is what it printed on standard error."""


def run(*command: str, input_bytes: bytes | None = None) -> str:
    done = warm.run(command, input_bytes, timeout=120, text=False)
    if done.returncode:
        raise CommandError(done.stderr.decode().strip() or f"{command} exited {done.returncode}")
    return done.stdout.decode()


class Unix(http.client.HTTPConnection):
    """HTTP over a unix socket."""

    def __init__(self, path: str) -> None:
        super().__init__("localhost", timeout=90)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


def speak(path: str, method: str, target: str, body: bytes = b"") -> tuple[int, Any]:
    """Return the status and the JSON of an answer from the server at `path`."""
    with contextlib.closing(Unix(path)) as connection:
        connection.request(method, target, body)
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read() or b"null")


class Host:
    """A host of the lab."""

    def __init__(self, lab: DockerLab, number: int) -> None:
        self.lab = lab
        self.name = f"h{number}"
        self.number = number
        self.namespace = f"{lab.prefix}-{self.name}"
        self.directory = lab.directory / self.name
        self.directory.mkdir()
        self.options: tuple[str, ...] = ()
        """Additional options of the ringipam daemon."""
        self.program: tuple[str, ...] = RINGIPAM
        """The command `ringipam`, of today or of an earlier release."""
        self.credentials: tuple[str, ...] = ("--insecure",)
        self.prelude = QUICK
        """Python code that runs before the daemon."""
        self._first: subprocess.Popen[bytes] | None = None
        self._pid = 0
        self._docker: subprocess.Popen[bytes] | None = None
        self.daemon: subprocess.Popen[bytes] | None = None
        self._usual = False

    # ── power ────────────────────────────────────────────────────────────────────────────────────

    def boot(self) -> None:
        """Start the host with an empty /run and /etc/docker, and with one process."""
        # The first process reaps orphans, as an engine waits for the end of a containerd that is a zombie.
        mounts = "mkdir -p /etc/docker && mount -t tmpfs tmpfs /etc/docker && mount -t tmpfs tmpfs /run"
        script = mounts + " && touch /run/booted; while :; do sleep 3600 & wait $!; done"
        flags = ("--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--propagation", "private")
        self._first = subprocess.Popen(
            ["nsenter", f"--net=/run/netns/{self.namespace}", "unshare", *flags, "sh", "-c", script]
        )
        first = self._first
        self._pid = until("a process of its own", lambda: warm.children(first.pid), 60)[0]
        until("its own /run", Path(f"/proc/{self._pid}/root/run/booted").exists, 60)

    def cut_power(self) -> None:
        """End everything at once. The data directories stay."""
        if self.daemon is not None:
            self.kill_ringipam()
        if self._first is not None:
            self._first.kill()
            self._first.wait(20)
            self._first = None
        if self._docker is not None:
            self._docker.wait(20)
            self._docker = None
        for link in ("dk0", "dk1", "dk2"):
            with contextlib.suppress(OSError), inside(self.namespace, Netlink) as netlink:
                delete_link(netlink, link)

    def path(self, path: str) -> Path:
        """Return where this machine sees a file of the host."""
        return Path(f"/proc/{self._pid}/root{path}")

    def _enter(self, *command: str, processes: bool) -> list[str]:
        return ["nsenter", "-t", str(self._pid), "-m", "-n", *(["-p"] if processes else []), "--", *command]

    def inside(self, *command: str) -> list[str]:
        """Return a command that also sees the processes of this host."""
        return self._enter(*command, processes=True)

    def enter(self, *command: str) -> str:
        return run(*self._enter(*command, processes=False))

    def kill(self, pid: str) -> None:
        """Kill a process, by the id that it has on this host."""
        run(*self._enter("kill", "-9", pid, processes=True))

    def left_behind(self) -> dict[str, set[str]]:
        """Return the processes of containers that Docker does not list as running, with their IPv4 addresses.

        A killed Docker leaves one that runc has only prepared, or one that runs already.
        """
        running = self.docker("ps", "-q").split()
        listed = self.docker("inspect", "-f", "{{.State.Pid}}", *running).split() if running else []
        found = {}
        for process in Path(f"/proc/{self._pid}/root/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError, CommandError):  # it has ended
                if process.name not in listed and not (process / "ns/net").samefile(f"/proc/{self._pid}/ns/net"):
                    shown = run(*self._enter("nsenter", "-t", process.name, "-n", "ip", "-4", "addr", processes=True))
                    found[process.name] = set(re.findall(r"inet (?!127\.)([0-9.]+)", shown))
        return found

    # ── Docker ───────────────────────────────────────────────────────────────────────────────────

    @property
    def docker_socket(self) -> Path:
        return self.directory / "d"

    def start_docker(self, *options: str, is_plain: bool = False) -> None:
        """Start the engine and wait until it answers. A plain one has its default bridge and its firewall rules."""
        command = self._enter(
            "dockerd",
            *(() if is_plain else ("--iptables=false", "--ip-forward=false", "--ip-masq=false", "--bridge=none")),
            *("-H", "unix:///var/run/docker.sock", "-H", f"unix://{self.docker_socket}"),
            *("--data-root", str(self.directory / "docker"), "--exec-root", "/run/docker-exec"),
            *("--pidfile", "/run/docker.pid", "--cgroup-parent", f"/{self.namespace}", *options),
            processes=True,
        )
        with (self.directory / "docker.log").open("ab") as log:
            self._docker = subprocess.Popen(command, stdout=log, stderr=log)
        until(f"dockerd answers: {self.directory}/docker.log", self._docker_answers, 120)

    def _docker_answers(self) -> bool:
        assert self._docker is not None
        assert self._docker.poll() is None, (self.directory / "docker.log").read_text()[-3000:]
        with contextlib.suppress(OSError):
            return speak(str(self.docker_socket), "GET", "/info")[0] == 200
        return False

    def end_docker(self, how: signal.Signals = signal.SIGTERM) -> None:
        """End the engine. After SIGKILL its containers continue to run."""
        assert self._docker is not None
        for pid in warm.children(self._docker.pid):
            os.kill(pid, how)
        self._docker.wait(60)
        self._docker = None
        with contextlib.suppress(CommandError):
            self.enter("rm", "-f", "/run/docker.pid")  # a killed engine leaves it behind

    def docker(self, *arguments: str) -> str:
        return run("docker", "-H", f"unix://{self.docker_socket}", *arguments).strip()

    def import_image(self) -> None:
        root = self.lab.directory / "root"
        if not root.exists():
            (root / "bin").mkdir(parents=True)
            shutil.copy(str(shutil.which("busybox")), root / "bin/busybox")
            for applet in ("sh", "sleep", "ping", "ip"):
                (root / "bin" / applet).symlink_to("busybox")
            run("tar", "-C", str(root), "-cf", f"{root}.tar", ".")
        self.docker("import", f"{root}.tar", IMAGE)

    def network(self, name: str, *options: str) -> str:
        """Create a network with this IPAM driver, and return its id."""
        return self.docker("network", "create", "--ipam-driver", "ringipam", *options, name)

    def container(self, name: str, network: str, *options: str) -> str:
        """Start a container, and return its IPv4 address."""
        quick = ("--stop-signal", "KILL")  # the container's first process ignores TERM, and Docker would wait for it
        self.docker("run", "-d", *quick, "--network", network, "--name", name, *options, IMAGE, "sleep", "3600")
        return self.address(name, network)

    def address(self, name: str, network: str, family: int = 4) -> str:
        networks = json.loads(self.docker("inspect", name))[0]["NetworkSettings"]["Networks"]
        return str(networks[network]["IPAddress" if family == 4 else "GlobalIPv6Address"])

    def join(self, bridge: str) -> None:
        """Connect this host's second cable to a bridge of its Docker."""
        with inside(self.namespace, Netlink) as netlink:
            set_up(netlink, "eth1", bridge)

    # ── ringipam ─────────────────────────────────────────────────────────────────────────────────

    @property
    def socket(self) -> Path:
        return Path(f"/proc/{self._pid}/root{USUAL}") if self._usual else self.directory / "s"

    @property
    def log(self) -> str:
        return (self.directory / "ringipam.log").read_text()

    def start_ringipam(self, *, wait: bool = True, plugin: str | None = PLUGIN, more: str = "") -> None:
        """Start the daemon with `--docker-plugin`.

        If `plugin` is None, start it with the usual `--socket` instead, as the main daemon of the host.
        """
        peers = [f"192.168.78.{host.number}" for host in self.lab.hosts if host is not self]
        among_peers = "--listen", f"192.168.78.{self.number}:6783", *self.credentials
        where = among_peers if peers else ("--listen", "127.0.0.1:0")
        plugin_options = () if plugin is None else ("--docker-plugin", plugin)
        self._usual = plugin is None
        socket_path = Path(USUAL) if self._usual else self.socket
        if not (self.directory / "ringipam.log").exists():
            more += WITHOUT_WAIT
        self.daemon = self._launch("ringipam", socket_path, *where, *plugin_options, *peers, more=more)
        if wait:
            until(f"ringipam answers: {self.log}", self.answers, 60)

    def _launch(self, name: str, socket_path: Path, *options: str, more: str = "") -> subprocess.Popen[bytes]:
        command = self._enter(
            *(*self.program, "launch"),
            *("--iprange", self.lab.iprange, "--name", self.name, *self.options),
            *("--data-dir", str(self.directory / name), "--cni-dir", str(self.directory / f"{name}-cni")),
            *("--socket", str(socket_path), *options),
            processes=False,
        )
        with (self.directory / f"{name}.log").open("ab") as log:
            return warm.start(warm.with_prelude(command, self.prelude + more), stdout=log, stderr=log)

    def other_ringipam(self, *options: str) -> subprocess.Popen[bytes]:
        """Start a second daemon on this host. The caller ends it."""
        return self._launch("other", self.directory / "o", "--listen", "127.0.0.1:0", *options)

    @property
    def other_log(self) -> str:
        return (self.directory / "other.log").read_text()

    def answers(self) -> bool:
        assert self.daemon is not None
        assert self.daemon.poll() is None, self.log
        with contextlib.suppress(OSError):
            return speak(str(self.socket), "GET", "/v1/status")[0] == 200
        return False

    def kill_ringipam(self) -> None:
        self._end_ringipam(signal.SIGKILL)

    def stop_ringipam(self) -> None:
        self._end_ringipam(signal.SIGTERM)

    def _end_ringipam(self, how: signal.Signals) -> None:
        assert self.daemon is not None
        self.daemon.send_signal(how)
        self.daemon.wait(30)
        self.daemon = None

    def plugin(self, call: str, **fields: object) -> dict[str, Any]:
        """Return the plugin's answer to a call of Docker."""
        path = f"/proc/{self._pid}/root{PLUGIN}"
        status, answer = speak(path, "POST", f"/{call}", json.dumps(fields).encode())
        assert status == 200, answer
        return dict(answer)

    def leases(self, **labels: str) -> list[dict[str, Any]]:
        """Return the leases made for Docker on this host that have these labels (`role="gateway"`)."""
        status, answer = speak(str(self.socket), "GET", "/v1/leases")
        assert status == 200, answer
        wanted = {"ringipam.via": "docker", **{f"ringipam.{key}": value for key, value in labels.items()}}
        return [lease for lease in answer["leases"] if wanted.items() <= lease["labels"].items()]

    def endpoints(self) -> set[str]:
        """Return the leased addresses of containers."""
        return {lease["address"] for lease in self.leases(role="endpoint")}

    def lose_an_answer(self, subnet: str) -> str:
        """Lease an address to Docker, which never learns of it. Returns the address."""
        fields = {"AddressSpace": "local", "Pool": subnet, "SubPool": "", "Options": None, "V6": ":" in subnet}
        pool = self.plugin("IpamDriver.RequestPool", **fields)["PoolID"]
        answer = self.plugin("IpamDriver.RequestAddress", PoolID=pool, Address="", Options=None)
        return str(answer["Address"]).partition("/")[0]

    def wait_for_reconciliation(self, subnet: str = "10.47.255.0/24") -> None:
        """Wait until everything that Docker did not know before this call has been released."""
        lost = self.lose_an_answer(subnet)
        until(f"{lost} is freed: {self.log}", lambda: lost not in self.endpoints(), 60)

    def remove(self) -> None:
        self.cut_power()
        until("its control groups are gone", self._without_control_groups, 60)

    def _without_control_groups(self) -> bool:
        """Return whether all control groups are removed.

        Those of containers that are still ending cannot be removed yet.
        """
        paths = [*Path("/sys/fs/cgroup").glob(f"*/{self.namespace}"), *Path("/sys/fs/cgroup").glob(self.namespace)]
        for path in paths:
            for directory, _, _ in os.walk(path, topdown=False):
                with contextlib.suppress(OSError):
                    os.rmdir(directory)
        return not any(path.exists() for path in paths)


class DockerLab:
    """A number of hosts, booted on entry. One switch connects the daemons, another one the containers."""

    def __init__(self, hosts: int, iprange: str = "10.32.0.0/12") -> None:
        self.prefix = f"rd{os.getpid()}x{next(_serial)}"
        self.iprange = iprange
        self.directory = Path(tempfile.mkdtemp(prefix="rd", dir="/tmp"))  # short, as paths of sockets are limited
        self.hosts = [Host(self, number) for number in range(1, hosts + 1)]

    def __enter__(self) -> DockerLab:
        try:
            self._build()
        except BaseException:
            self._remove()
            raise
        return self

    def _build(self) -> None:
        switch = f"{self.prefix}-sw"
        add_namespace(switch)
        with inside(switch, Netlink) as between:
            for bridge in ("br0", "br1"):
                add_bridge(between, bridge)
                set_up(between, bridge)
            for host in self.hosts:
                add_namespace(host.namespace)
                for cable in (0, 1):
                    port = f"p{host.number}x{cable}"
                    add_veth(between, port, f"eth{cable}", host.namespace)
                    set_up(between, port, f"br{cable}")
                with inside(host.namespace, Netlink) as inner:
                    set_up(inner, "lo")
                    set_up(inner, "eth0")
                    add_address(inner, "eth0", f"192.168.78.{host.number}/24")
        for host in self.hosts:
            host.boot()

    def start(self, *docker_options: str) -> Sequence[Host]:
        """Start both daemons on every host."""
        for host in self.hosts:
            host.start_ringipam(wait=False)
            host.start_docker(*docker_options)
            host.import_image()
        for host in self.hosts:
            until(f"ringipam answers: {host.log}", host.answers, 60)
        return self.hosts

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._remove()

    def _remove(self) -> None:
        for host in self.hosts:
            host.remove()
            with contextlib.suppress(OSError):
                remove_namespace(host.namespace)
        with contextlib.suppress(OSError):
            remove_namespace(f"{self.prefix}-sw")
        shutil.rmtree(self.directory, ignore_errors=True)
