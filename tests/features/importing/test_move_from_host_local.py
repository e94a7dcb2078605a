"""Running containers move from the real host-local to ringipam and back, as docs/from-host-local.md says."""

import json
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from process import Daemon
from running import Run

from ringipam import Client
from ringipam.kernel.namespaces import add_namespace, remove_namespace
from ringipam.runtimes.cni.program import installation

PLUGINS = Path("/usr/lib/cni")
PREFIX = f"rim{os.getpid()}"
ROOT = Path(__file__).parents[3]
GATEWAY = "10.45.0.1"

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(not (PLUGINS / "host-local").exists(), reason="needs the package containernetworking-plugins"),
]


class Runtime:
    """Starts and stops containers in a bridge network, on a host that is a namespace."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.ipam = {"type": "host-local", "subnet": "10.45.0.0/26", "dataDir": str(directory / "networks")}
        self.running: dict[str, str] = {}
        """Container → its address."""
        self.namespaces: list[str] = []
        self._add_namespace("host")

    def _add_namespace(self, name: str) -> None:
        add_namespace(PREFIX + name)
        self.namespaces.append(name)

    def remove_namespace(self, name: str) -> None:
        remove_namespace(PREFIX + name)
        self.namespaces.remove(name)

    def call(self, program: Path, command: str, container: str, **more: object) -> subprocess.CompletedProcess[bytes]:
        config = {"cniVersion": "1.0.0", "name": "web", "type": "bridge", "isGateway": True, "ipam": self.ipam, **more}
        env = {
            "CNI_COMMAND": command,
            "CNI_CONTAINERID": container,
            "CNI_NETNS": f"/var/run/netns/{PREFIX}{container}",
            "CNI_IFNAME": "eth0",
            "CNI_PATH": f"{self.directory / 'bin'}:{PLUGINS}",
            "PATH": os.environ["PATH"],
        }
        entering = ["nsenter", f"--net=/run/netns/{PREFIX}host", "--", str(program)]
        return subprocess.run(entering, env=env, input=json.dumps(config).encode(), capture_output=True, timeout=60)

    def start(self, container: str) -> bool:
        """Returns False if there is no address left."""
        self._add_namespace(container)
        done = self.call(PLUGINS / "bridge", "ADD", container)
        if done.returncode:
            assert b"no free address" in done.stdout or b"no IP addresses available" in done.stdout, done
            return False
        address = json.loads(done.stdout)["ips"][0]["address"].partition("/")[0]
        assert address not in (GATEWAY, *self.running.values())
        self.running[container] = address
        return True

    def fill(self, prefix: str) -> int:
        """Start containers until the subnet is full. Returns how many have started."""
        return next(number for number in range(64) if not self.start(f"{prefix}{number}"))

    def stop(self, container: str) -> None:
        assert self.call(PLUGINS / "bridge", "DEL", container).returncode == 0
        self.remove_namespace(container)
        del self.running[container]

    def all_answer(self) -> bool:
        pings = " && ".join(f"ping -q -c 1 -W 5 {address}" for address in self.running.values())
        entering = ["nsenter", f"--net=/run/netns/{PREFIX}host", "--"]
        return (
            subprocess.run(
                [*entering, "sh", "-c", f"ip neigh flush all && {pings}"], capture_output=True, timeout=60
            ).returncode
            == 0
        )


@pytest.fixture
def runtime(tmp_path: Path) -> Iterator[Runtime]:
    made = Runtime(tmp_path)
    yield made
    for name in list(made.namespaces):
        made.remove_namespace(name)


def install(directory: Path, daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.syspath_prepend(ROOT)
    build: Any = pytest.importorskip("hatch_build")
    if problem := build.compile_program(ROOT / build.SOURCE, directory / "program"):
        pytest.skip(f"needs a C compiler: {problem}")
    monkeypatch.setattr(installation, "COMPILED", directory / "program")
    planned = installation.plan(directory / "bin", None, socket=daemon.socket, cni_dir=daemon.data / "cni", name="web")
    installation.carry_out(planned)
    return planned.program.path


@pytest.mark.long
def test_fifty_containers_move_to_ringipam_and_back_without_a_restart(
    launch: Callable[..., tuple[Daemon, Client]],
    run: Run,
    runtime: Runtime,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    daemon, client = launch()
    program, state = install(tmp_path, daemon, monkeypatch), tmp_path / "networks"

    def leased() -> dict[str, str]:
        return {lease.id: str(lease.address) for lease in client.leases() if str(lease.address) != GATEWAY}

    assert all(runtime.start(f"old{number}") for number in range(50))

    done = run("import", state, "--yes")
    assert "new: 50 containers;" in done.out, done
    assert f'"gateway": "{GATEWAY}"' in done.out
    assert run("import", state).out.endswith("no changes\n")
    runtime.ipam |= {"type": "ringipam", "gateway": GATEWAY}
    (state / "web").rename(tmp_path / "web.old")

    assert runtime.fill("new") == 11, "all other addresses of the /26"
    assert leased() == runtime.running
    assert {lease.prefix_len for lease in client.leases()} == {26}
    assert runtime.all_answer()

    # DEL releases an imported address. So does GC, but only if the container is gone, whatever the runtime lists.
    runtime.stop("old0")
    runtime.remove_namespace("old1")
    del runtime.running["old1"]
    collected = runtime.call(program, "GC", "", cniVersion="1.1.0", **{"cni.dev/valid-attachments": []})
    assert collected.returncode == 0, collected
    assert leased() == runtime.running

    freed = runtime.running["old3"]
    runtime.stop("old3")
    client.claim("printer", f"{freed}/26")
    assert len(run("hand-back", state).out.splitlines()) == 60, "also the gateway"
    assert run("hand-back", state).out == ""
    assert json.loads(run("hand-back", state, "--json").out) == {"written": [], "changed": False}
    runtime.ipam["type"] = "host-local"
    daemon.stop()

    assert runtime.fill("back") == 2, "not the printer's address"
    runtime.stop("old2")
    runtime.stop("new0")
    assert runtime.fill("again") == 2, "host-local has released what it was handed"
    assert runtime.all_answer()


def test_a_container_whose_address_another_one_has_too_is_not_called_gone(
    launch: Callable[..., tuple[Daemon, Client]], run: Run, runtime: Runtime, tmp_path: Path
) -> None:
    """The manual says to release the addresses of containers that are gone."""
    launch()
    runtime.ipam["subnet"] = "10.45.7.0/26"
    runtime.start("web")
    twin = ("address", "add", f"{runtime.running['web']}/32", "dev", "lo")
    subprocess.run(["ip", "-n", f"{PREFIX}host", *twin], check=True)

    done = run("import", tmp_path / "networks", "--yes", "--prefix-len", "26")

    assert "several containers have this address" in done.out
    assert "no running container" not in done.out
