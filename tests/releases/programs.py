"""Runs the programs in COMMIT/programs, which were written for that release. They check what they get themselves.

`programs.py COMMIT` runs them with that release itself, to check the programs.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path

from release import Release
from surface import launched

OWN, TODAY = "its own release", "today"
SOCKET = "ringipam.sock"
COMMAND = f"""#!/bin/sh
exec {sys.executable} -P -m ringipam "$@"
"""
WITH_OWN_NAMESPACES = ("unshare", "-nm", "--propagation", "private", "sh", "-c")
MOUNT = 'mkdir -p /run/netns && mount -t tmpfs none /run/netns && exec "$@"'


class Users:
    """Programs of a release in a directory of their own, with a library and a daemon."""

    def __init__(self, release: Release, directory: Path, library: str, daemon: str) -> None:
        self.release, self.directory = release, directory
        shutil.copytree(release.folder / "programs", directory, dirs_exist_ok=True)
        (directory / "ringipam").write_text(COMMAND)
        (directory / "ringipam").chmod(0o755)
        self._environment: Mapping[str, str] = {
            **(release.environment if library == OWN else os.environ),
            "RINGIPAM_SOCKET": str(directory / SOCKET),
            "PATH": f"{directory}:{os.environ['PATH']}",
        }
        program = release.program if daemon == OWN else (sys.executable, "-P", "-m", "ringipam")
        routes = () if daemon == OWN else ("--routes", "off")  # the network of the tests stays as it is
        self.daemon = (*program, "launch", "--config", "ringipam.toml", *routes)

    def run(self, *command: str) -> str:
        done = subprocess.run(
            command, cwd=self.directory, env=self._environment, capture_output=True, text=True, check=False, timeout=180
        )
        assert done.returncode == 0, f"{done.stdout}{done.stderr}{(self.directory / 'log').read_text()}"
        return done.stdout

    def use_daemon(self) -> None:
        self.run("sh", "-x", "commands.sh")
        self.run(sys.executable, "clients.py")
        self.run(sys.executable, "plain_http.py")
        self.run(sys.executable, "typed.py")

    def embed(self) -> None:
        self.run(sys.executable, "embedded.py", str(self.directory))

    def simulate(self) -> None:
        self.run(sys.executable, "simulated.py")

    def run_container(self) -> None:
        """Run a runtime like that of docs/integrating.md. Needs root."""
        self.run(*WITH_OWN_NAMESPACES, MOUNT, "sh", sys.executable, "guests.py")


def main(commit: str) -> None:
    """Run all programs with the release that they were written for."""
    with tempfile.TemporaryDirectory() as directory:
        release = Release(commit, Path(directory, "source"))
        users = Users(release, Path(directory, "users"), OWN, OWN)
        with launched(users.directory, users.daemon, SOCKET):
            users.use_daemon()
            if os.geteuid() == 0:
                users.run_container()
        users.embed()
        users.simulate()


if __name__ == "__main__":
    main(sys.argv[1])
