"""Finds the container runtimes of this host, and where they look for CNI networks and plugins.

It reads their files and runs `podman --version`. It opens no socket. A runtime that is installed for another purpose
does not count: Podman beside a kubelet builds images, and containerd beside Docker and Podman belongs to Docker.
"""

import os
import re
import subprocess
import tomllib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from glob import glob
from pathlib import Path
from typing import Any

from ringipam.model.cni_files import BIN_DIR, CONF_DIR
from ringipam.terminal.programs import find_program

DEBIAN = Path("/usr/lib/cni")
PACKAGED = (*map(Path, ("/usr/local/libexec/cni", "/usr/libexec/cni", "/usr/local/lib/cni")), DEBIAN, BIN_DIR)
"""Where packages put the standard plugins. Podman looks in all of these."""
CONTAINERD = Path("/etc/containerd/config.toml")
K3S = Path("/var/lib/rancher/k3s/agent/etc/containerd/config.toml")
"""k3s writes it at each start."""
CRI = "cri", "io.containerd.grpc.v1.cri", "io.containerd.cri.v1.runtime"
"""The names of containerd's plugin for Kubernetes, in versions 1 to 3 of its configuration."""
CRIO = "/etc/crio/crio.conf", "/etc/crio/crio.conf.d/*"
PODMAN = (
    "/usr/share/containers/containers.conf",
    "/etc/containers/containers.conf",
    "/etc/containers/containers.conf.d/*.conf",
)
STORAGE = "/usr/share/containers/storage.conf", "/etc/containers/storage.conf"
VERSION_S = 10.0

Table = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Engine:
    name: str
    bin_dirs: Sequence[Path] = (BIN_DIR,)
    conf_dir: Path = CONF_DIR
    networks_max: int = 1
    """It uses this many files of `conf_dir`, in alphabetical order. With 0, it can use all."""
    network: str = ""
    """The only network that it uses, if its configuration names one."""
    needs_loopback: bool = False
    has_cni: bool = True


def engines(bin_dir: Path) -> list[Engine]:
    """Return the runtimes for which a plugin in `bin_dir` may be meant."""
    if os.path.exists(K3S) and has_program("k3s"):
        return [_containerd("k3s", _with_imports(K3S))]
    if has_program("crio"):
        return [_crio()]
    configs = _with_imports(CONTAINERD)
    is_disabled = any(name in CRI for config in configs for name in _texts(config, "disabled_plugins"))
    found = []
    if has_program("containerd"):
        cri = _containerd("containerd", configs)
        if has_program("kubelet") and not is_disabled:
            return [cri]
        # Debian's package names its own directory. That does not show that anybody runs pods.
        is_unused = list(cri.bin_dirs) == [DEBIAN] and bin_dir != DEBIAN and not has_program("crictl")
        if not (has_program("dockerd") and has_program("podman")):
            found.append(Engine("containerd's ctr") if is_disabled or is_unused else cri)
    return [*found, _podman()] if has_program("podman") else found


def has_program(name: str) -> bool:
    return find_program(name) is not None


def _containerd(name: str, configs: Sequence[Table]) -> Engine:
    cni = _merged(_table(config, "plugins", plugin, "cni") for config in configs for plugin in CRI)
    networks_max = cni.get("max_conf_num")
    return Engine(
        name,
        _paths(cni, "bin_dir") or _paths(cni, "bin_dirs") or [BIN_DIR],
        _path(cni, "conf_dir", default=CONF_DIR),
        networks_max if isinstance(networks_max, int) else 1,
        needs_loopback=not cni.get("use_internal_loopback"),
    )


def _with_imports(path: Path) -> list[Table]:
    config = _read(path)
    imported = _files(str(path.parent / pattern) for pattern in _texts(config, "imports"))
    return [config, *map(_read, imported)]


def _crio() -> Engine:
    network = _settings(CRIO, "crio", "network")
    return Engine(
        "CRI-O",
        [*(_paths(network, "plugin_dirs") or [BIN_DIR]), *_paths(network, "plugin_dir")],
        _path(network, "network_dir", default=CONF_DIR),
        network="".join(_texts(network, "cni_default_network")),
    )


def _podman() -> Engine:
    network = _settings(PODMAN, "network")
    return Engine(
        "Podman",
        _paths(network, "cni_plugin_dirs") or PACKAGED,
        _path(network, "network_config_dir", default=CONF_DIR),
        networks_max=0,
        has_cni=(network.get("network_backend") or _backend_of_podman()) != "netavark",
    )


def _backend_of_podman() -> str:
    """Return the backend of a Podman whose configuration names none, or "". Podman 4 notes the one of its first run."""
    with suppress(OSError, subprocess.SubprocessError):
        output = subprocess.run(["podman", "--version"], capture_output=True, timeout=VERSION_S).stdout
        if (version := re.search(rb"(\d+)\.\d+", output)) and int(version[1]) >= 5:
            return "netavark"
    root = _path(_settings(STORAGE, "storage"), "graphroot", default=Path("/var/lib/containers/storage"))
    with suppress(OSError, ValueError):
        return (root / "defaultNetworkBackend").read_text().strip()
    return ""


def _settings(patterns: Iterable[str], *keys: str) -> Table:
    """Return one table of several files. Later files override earlier ones."""
    return _merged(_table(_read(path), *keys) for path in _files(patterns))


def _files(patterns: Iterable[str]) -> list[Path]:
    return [Path(path) for pattern in patterns for path in sorted(glob(pattern))]


def _read(path: Path) -> Table:
    with suppress(OSError, ValueError):  # the runtime itself reports a broken file
        return tomllib.loads(path.read_text())
    return {}


def _merged(tables: Iterable[Table]) -> Table:
    return {key: value for table in tables for key, value in table.items()}


def _table(table: Table, *keys: str) -> Table:
    for key in keys:
        found = table.get(key)
        table = found if isinstance(found, dict) else {}
    return table


def _texts(table: Table, key: str) -> list[str]:
    """Return a setting that is a text or a list of texts."""
    value = table.get(key)
    values = value if isinstance(value, list) else [value]
    return [text for text in values if text and isinstance(text, str)]


def _path(table: Table, key: str, *, default: Path) -> Path:
    return next(iter(_paths(table, key)), default)


def _paths(table: Table, key: str) -> list[Path]:
    return [Path(text) for text in _texts(table, key)]
