"""Builds the container image without an engine or a registry: a Debian root file system with the package installed."""

import hashlib
import json
import shutil
import tarfile
import tempfile
from datetime import UTC, datetime
from pathlib import Path

from packages import system
from packages.tools import ROOT, VERSION, BuildError, progress, run, this_architecture

NAME = f"localhost/ringipam:{VERSION}"
"""As in docs/examples/ringipam-daemonset.yaml."""
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
SUITE = "trixie"
"""Debian 13, on whatever release the image is built. Debian 12's `nft` crashes beside named sets that 1.1.2 or later
has written, as the `nft` of a node may."""
PLUGINS = "usr/local/lib/cni"
"""Where the chart looks for the standard CNI plugins."""
UNNEEDED = ("dev/*", "var/lib/apt/lists/*", "var/log/*", "usr/share/locale/*", "usr/share/man/*", "usr/share/info/*")


def build(package: Path, out: Path, base: Path | None = None, plugins: Path | None = None) -> Path:
    """Return an archive in the format of `docker save`. `base`, from `system.bootstrap` for SUITE, is copied.

    `plugins` is a directory with the standard CNI plugins. Without it, they are built.
    """
    system.require_root()
    archive = out / f"ringipam_{VERSION}_{this_architecture()}.image.tar"
    with tempfile.TemporaryDirectory(prefix="ringipam-", dir=out) as directory:
        root = Path(directory, "root")
        layer = Path(directory, "layer.tar")
        if base is None:
            system.bootstrap(root, SUITE)
        else:
            _check_release(base)
            run("cp", "-a", base, root)
        plugins = plugins or build_plugins(root, Path(directory, "builder"))
        progress(f"building {archive.name}")
        (root / PLUGINS).mkdir(parents=True)
        for name in ("ptp", "portmap", "loopback"):
            shutil.copy(plugins / name, root / PLUGINS)
        if (plugins / "LICENSE").exists():
            shutil.copy(plugins / "LICENSE", root / PLUGINS)
        shutil.copy(package, root / "package.deb")
        run("chroot", root, "env", "-i", f"PATH={PATH}", "dpkg", "--force-unsafe-io", "--install", "/package.deb")
        # The daemon of a container runs as root without the right to override permissions.
        run("chown", "0:0", root / "var/lib/ringipam")
        left_out = (f"--exclude=./{name}" for name in ("package.deb", *UNNEEDED, *system.OF_THIS_MACHINE))
        run("tar", "--create", "--numeric-owner", "--file", layer, "--directory", root, *left_out, ".")
        _pack(layer, archive)
    return archive


def _check_release(base: Path) -> None:
    if f"VERSION_CODENAME={SUITE}" not in (base / "usr/lib/os-release").read_text().splitlines():
        raise BuildError(f"{base} is not Debian {SUITE}, whose nft the image needs: leave out --base")


def build_plugins(base: Path, builder: Path) -> Path:
    """Build static CNI plugins in `builder`, a new copy of `base`. Returns their directory."""
    progress("building the standard CNI plugins (about two minutes)")
    run("cp", "-a", base, builder)
    shutil.copy(ROOT / "packages/cni-plugins.sh", builder)
    run("chroot", builder, "env", "-i", f"PATH={PATH}", "GOROOT=/usr/lib/go", "sh", "/cni-plugins.sh", "/plugins")
    return builder / "plugins"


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
