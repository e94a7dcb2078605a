"""Runs BIRD and FRR on the hosts of a lab."""

import shutil
import subprocess
from contextlib import AbstractContextManager
from pathlib import Path

from daemons import stopped, until
from lab import entering, run

EXAMPLES = Path(__file__).parents[2] / "docs/examples"


class Daemons:
    """Runs routing daemons with the configurations of docs/examples."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._running: list[subprocess.Popen[bytes]] = []
        self._commands: dict[str, list[str]] = {}
        """Namespace → the command of its last daemon."""

    def bird(self, namespace: str, router_id: str, *interfaces: str) -> None:
        names = ", ".join(f'"{name}"' for name in interfaces)
        config = self._configured("bird.conf", router_id, '"eth0"', names)
        self._start(namespace, "bird", "-f", "-c", config, "-s", config.with_suffix(".ctl"))

    def frr(self, namespace: str, router_id: str, interface: str) -> None:
        config = self._configured("frr.conf", router_id, "eth0", interface)
        own = config.with_suffix("")
        own.mkdir()
        shutil.chown(own, "frr", "frr")
        for daemon in ("zebra", "ospfd", "ospf6d"):
            files = ("-i", own / f"{daemon}.pid", "--vty_socket", own, "-z", own / "zserv")
            self._start(namespace, f"/usr/lib/frr/{daemon}", "-f", "/dev/null", *files)
            until(f"{daemon} runs", (own / f"{daemon}.vty").exists)
        run("vtysh", "--vty_socket", str(own), "-f", str(config))  # as its service does: each daemon gets its lines

    def _configured(self, example: str, router_id: str, old: str, new: str) -> Path:
        text = (EXAMPLES / example).read_text()
        path = self._directory / f"{router_id}-{example}"
        path.write_text(text.replace("192.168.77.1", router_id).replace(old, new))
        return path

    def _start(self, namespace: str, *command: str | Path) -> None:
        self._commands[namespace] = [*entering(namespace), *map(str, command)]
        self._running.append(subprocess.Popen(self._commands[namespace]))

    def pause(self, namespace: str) -> None:
        """Stop the daemon of a host. It removes the routes that it has learnt."""
        daemon = self._last(namespace)
        daemon.terminate()
        daemon.wait(timeout=20)
        self._running.remove(daemon)

    def resume(self, namespace: str) -> None:
        """Start the daemon of a host, unless it is running."""
        if all(one.args != self._commands[namespace] for one in self._running):
            self._running.append(subprocess.Popen(self._commands[namespace]))

    def frozen(self, namespace: str) -> AbstractContextManager[None]:
        """Let the daemon of a host neither publish nor learn a route during the block."""
        return stopped(self._last(namespace))

    def _last(self, namespace: str) -> subprocess.Popen[bytes]:
        (daemon,) = [one for one in self._running if one.args == self._commands[namespace]]
        return daemon

    def stop(self) -> None:
        for process in self._running:
            process.kill()
            process.wait(timeout=20)
