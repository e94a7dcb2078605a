"""Builds the container image without an engine or a registry: a Debian root file system with the package installed."""

from __future__ import annotations

import hashlib
import json
import shutil
import tarfile
import tempfile
from datetime import UTC, datetime
from pathlib import Path

from packages import system
from packages.tools import VERSION, progress, run, this_architecture

NAME = f"localhost/ringipam:{VERSION}"
"""As in docs/examples/ringipam-daemonset.yaml."""
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
UNNEEDED = ("dev/*", "var/lib/apt/lists/*", "var/log/*", "usr/share/locale/*", "usr/share/man/*", "usr/share/info/*")


def build(package: Path, out: Path, base: Path | None = None) -> Path:
    """Return an archive in the format of `docker save`. `base` is a result of `system.bootstrap`, and is copied."""
    system.require_root()
    archive = out / f"ringipam_{VERSION}_{this_architecture()}.image.tar"
    with tempfile.TemporaryDirectory(prefix="ringipam-", dir=out) as directory:
        root, layer = Path(directory, "root"), Path(directory, "layer.tar")
        if base is None:
            system.bootstrap(root)
        else:
            run("cp", "-a", base, root)
        progress(f"building {archive.name}")
        shutil.copy(package, root / "package.deb")
        run("chroot", root, "env", "-i", f"PATH={PATH}", "dpkg", "--force-unsafe-io", "--install", "/package.deb")
        # The daemon of a container runs as root without the right to override permissions.
        run("chown", "0:0", root / "var/lib/ringipam")
        left_out = (f"--exclude=./{name}" for name in ("package.deb", *UNNEEDED, *system.OF_THIS_MACHINE))
        run("tar", "--create", "--numeric-owner", "--file", layer, "--directory", root, *left_out, ".")
        _pack(layer, archive)
    return archive


def _pack(layer: Path, archive: Path) -> None:
    with layer.open("rb") as content:
        digest = hashlib.file_digest(content, "sha256").hexdigest()
    config = {
        "architecture": this_architecture(),
        "os": "linux",
        "created": datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        "config": {"Entrypoint": ["ringipam"], "Env": [f"PATH={PATH}", "LANG=C.UTF-8"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [NAME], "Layers": [layer.name]}]
    with tarfile.open(archive, "w") as tar:
        tar.add(layer, layer.name)
        for name, document in ("config.json", config), ("manifest.json", manifest):
            layer.with_name(name).write_text(json.dumps(document))
            tar.add(layer.with_name(name), name)
