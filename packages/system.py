"""Makes a minimal Debian root file system, from the archives that this machine's apt uses."""

import os
import re
from collections.abc import Sequence
from pathlib import Path

from packages.tools import BuildError, progress, require, run

PACKAGES = ("passwd", "iptables", "nftables")
"""The daemon needs the last two to exempt traffic between containers from masquerading."""
OF_THIS_MACHINE = ("etc/apt/apt.conf.d/99mmdebstrap", "etc/apt/sources.list", "etc/resolv.conf", "etc/hostname")
"""The files with this machine's settings. They can contain the password of a proxy or mirror."""


def bootstrap(root: Path, suite: str = "", packages: Sequence[str] = PACKAGES) -> None:
    """Install this machine's release of Debian, or another `suite`, such as trixie."""
    require_root()
    require("mmdebstrap", "mmdebstrap")
    sources = _sources()
    own = min((source.split()[2] for source in sources), key=len)  # the others are SUITE-updates and so on
    suite = suite or own
    sources = [source.replace(f" {own}", f" {suite}") for source in sources]
    settings = re.findall(r'(?im)^Acquire::(?:\w+::Proxy\S*|Check-[\w-]+) ".+";$', run("apt-config", "dump"))
    progress(f"installing Debian {suite} into {root} (about a minute)")
    # In a mount namespace, a build that is interrupted leaves no mounts.
    run(
        *("unshare", "--mount", "mmdebstrap", "--mode=root", "--variant=apt", f"--include={','.join(packages)}"),
        "--skip=cleanup/apt/lists",
        *(f"--aptopt={setting}" for setting in ('Acquire::Languages "none";', *settings)),
        *(suite, str(root), *sources),
    )


def require_root() -> None:
    if os.geteuid() != 0:
        raise BuildError("only root can make a root file system: run this with sudo")


def _sources() -> list[str]:
    line = "deb $(REPO_URI) $(RELEASE) main"
    found = run("apt-get", "indextargets", "--format", line, "Origin: Debian", "Component: main").splitlines()
    if not found:
        raise BuildError("apt knows no archive of Debian: build this on Debian, after apt-get update")
    return sorted(set(found))
