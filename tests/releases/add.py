"""Adds a release: `add.py COMMIT` stores its source, its data, and programs written for it.

The programs move over from the release before, as a start. They must pass with the new one.
"""

import lzma
import shutil
import subprocess
import sys

from release import HERE, LATEST, SOURCE

PATHS = ("ringipam", "docs/integrating.md", "docs/examples", "pyproject.toml", "ringipam_sim", "sim")


def git(*arguments: str) -> bytes:
    return subprocess.run(["git", *arguments], cwd=HERE.parent.parent, stdout=subprocess.PIPE, check=True).stdout


def main(commit: str) -> None:
    whole = git("rev-parse", "--verify", f"{commit}^{{commit}}").decode().strip()
    name = whole[:7]
    folder = HERE / name
    folder.mkdir(exist_ok=True)
    (folder / SOURCE).write_bytes(lzma.compress(git("archive", whole, *PATHS), preset=9))
    if not (folder / "programs").exists():
        shutil.move(HERE / LATEST / "programs", folder / "programs")
    for tool in ("write_data.py", "programs.py"):
        subprocess.run([sys.executable, HERE / tool, name], check=True)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: add.py COMMIT")
    try:
        main(sys.argv[1])
    except subprocess.CalledProcessError as error:
        sys.exit(f"add.py: {' '.join(map(str, error.cmd))} failed; correct that, and run this again")
