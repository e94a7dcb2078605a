"""Builds the Ansible collection in packages/ansible."""

import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from packages.tools import ROOT, VERSION, BuildError, run

SOURCE = ROOT / "packages/ansible"


def build(out: Path) -> Path:
    if f"\nversion: {VERSION}\n" not in (SOURCE / "galaxy.yml").read_text():
        raise BuildError(f"{SOURCE / 'galaxy.yml'} needs the version {VERSION}")
    galaxy = sys.executable, "-m", "ansible", "galaxy"
    with TemporaryDirectory() as home:  # or else it makes ~/.ansible
        run(*galaxy, "collection", "build", "-f", "--output-path", out, SOURCE, ANSIBLE_HOME=home, LC_ALL="C.UTF-8")
    return out / f"ringipam-ringipam-{VERSION}.tar.gz"
