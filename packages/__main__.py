"""Builds wheels, the Debian package, the image, the Ansible collection or a whole release, and prints the paths."""

import argparse
import os
import sys
from pathlib import Path

from packages import collection, deb, image, release, system, wheels
from packages.tools import MACHINES, ROOT, BuildError, this_architecture


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m packages", description=__doc__)
    parser.add_argument("kind", choices=("wheels", "deb", "image", "ansible", "release"))
    parser.add_argument("--arch", choices=MACHINES, help="the architecture (wheels: all; otherwise this machine's)")
    parser.add_argument("--out", type=Path, default=ROOT / "dist", metavar="DIR", help="where the files go (dist)")
    parser.add_argument("--base", type=Path, metavar="DIR", help="image: a Debian 13 to copy (a new one)")
    parser.add_argument("--plugins", type=Path, metavar="DIR", help="image: has the standard CNI plugins (built anew)")
    options = parser.parse_args()
    os.umask(0o022)
    try:
        base = options.base.absolute() if options.base else None
        built = _build(options.kind, options.arch, options.out.absolute(), base, options.plugins)
    except (BuildError, OSError) as error:
        print(f"packages: {error}", file=sys.stderr)
        return 1
    print(*built, sep="\n")
    return 0


def _build(kind: str, architecture: str | None, out: Path, base: Path | None, plugins: Path | None) -> list[Path]:
    if kind == "release":
        if architecture:
            raise BuildError("a release has all architectures: leave out --arch")
        return release.build(out, base, plugins)
    if kind == "image":
        system.require_root()
        if architecture not in (None, this_architecture()):
            raise BuildError(f"an image for {architecture} is built on a machine of that kind")
    out.mkdir(parents=True, exist_ok=True)
    if kind == "ansible":
        return [collection.build(out)]
    if kind == "wheels":
        architectures = [architecture] if architecture else list(MACHINES)
        return [wheels.build(name, out) for name in architectures]
    architecture = architecture or this_architecture()
    package = deb.build(wheels.build(architecture, out), architecture, out)
    if kind == "deb":
        return [package]
    return [image.build(package, out, base, plugins)]


if __name__ == "__main__":
    sys.exit(main())
