"""Builds all files of a release, and a file with their checksums."""

import hashlib
import re
import shutil
from pathlib import Path

from packages import collection, deb, image, system, wheels
from packages.tools import MACHINES, ROOT, VERSION, BuildError, run, this_architecture

MANIFEST = "docs/examples/ringipam-daemonset.yaml"
CHECKSUMS = "SHA256SUMS"
EXAMPLES = (
    "README.md",
    "docs/ansible.md",
    "docs/application.md",
    "docs/examples/Containerfile",
    "docs/install.md",
    "docs/kubernetes.md",
    "docs/lan-addresses.md",
)
"""The files whose commands name a file or the image of the release."""
VERSIONED = {
    "charts/ringipam/Chart.yaml": r"^(?:version|appVersion): (\S+)",
    "packages/ansible/galaxy.yml": r"^version: (\S+)",
    MANIFEST: r"image: \S*ringipam:(\S+)",
    **dict.fromkeys(EXAMPLES, r"ringipam[-_:](\d+\.\d+\.\d+)"),
    "CHANGELOG.md": r"(?s)\A.*?^## ([^,\s]+)",  # only the newest section
}
"""Each file that repeats the version of ringipam/version.py, with a pattern that finds the version."""


def build(out: Path, base: Path | None = None, plugins: Path | None = None) -> list[Path]:
    """Return the files, with the checksums last. `base` and `plugins` are for the image."""
    check_versions(ROOT, VERSION)
    system.require_root()
    out.mkdir(parents=True, exist_ok=True)
    (out / CHECKSUMS).unlink(missing_ok=True)  # a build that fails must not look complete
    files = [collection.build(out), _pack_chart(out), Path(shutil.copy(ROOT / MANIFEST, out))]
    for architecture in MACHINES:
        wheel = wheels.build(architecture, out)
        package = deb.build(wheel, architecture, out)
        files += [wheel, package]
        if architecture == this_architecture():
            files.append(image.build(package, out, base, plugins))
    return [*files, write_checksums(files, out)]


def check_versions(root: Path, version: str) -> None:
    """Raise BuildError, with one line that names each file below `root` whose version is not `version`."""
    differences = []
    for name, pattern in VERSIONED.items():
        stated = set(re.findall(pattern, (root / name).read_text(), re.MULTILINE))
        accepted = {version}
        if name == "CHANGELOG.md":
            accepted.add(version.removesuffix(".0"))  # it calls 0.6.0 "0.6"
        if not stated:
            differences.append(f"{name} has no version")
        elif wrong := stated - accepted:
            differences.append(f"{name} has {' and '.join(sorted(wrong))}")
    if differences:
        raise BuildError(f"the versions differ: ringipam/version.py has {version}, but {', '.join(differences)}")


def write_checksums(files: list[Path], out: Path) -> Path:
    """Write the file that `sha256sum --check` reads in `out`."""
    lines = []
    for path in sorted(files):
        with path.open("rb") as content:
            digest = hashlib.file_digest(content, "sha256").hexdigest()
        lines.append(f"{digest}  {path.name}\n")
    (out / CHECKSUMS).write_text("".join(lines))
    return out / CHECKSUMS


def _pack_chart(out: Path) -> Path:
    """A chart's archive is only its folder, so the build needs no Helm."""
    archive = out / f"ringipam-{VERSION}.tgz"
    owned_by_root = ("--owner=0", "--group=0", "--numeric-owner")
    run("tar", "--create", "--gzip", *owned_by_root, "--file", archive, "--directory", ROOT / "charts", "ringipam")
    return archive
