"""A controller of Ansible with the collection as `make ansible` builds it, and nothing of this machine's settings."""

import os
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from packages import collection
from packages.tools import ROOT

PAGE = ROOT / "docs/ansible.md"
SETTINGS = """\
[defaults]
host_key_checking = false
interpreter_python = auto_silent
local_tmp = {home}/tmp
nocolor = true
[connection]
pipelining = true
"""


def example(word: str) -> str:
    """Return the page's one YAML file, or one command, that has this word."""
    text = PAGE.read_text()
    examples: list[str] = re.findall(r"```yaml\n(.*?)```", text, re.DOTALL) + re.findall(r"(?m)^\$ (.*)", text)
    (found,) = (one for one in examples if re.search(word, one))
    return found


class Controller:
    def __init__(self, directory: Path, inside: Sequence[str] = ()) -> None:
        """`inside` is the command prefix that puts it into a network."""
        self.directory, self._inside = directory, inside
        (directory / "dist").mkdir(parents=True)
        (directory / "ansible.cfg").write_text(SETTINGS.format(home=directory))
        self._environment = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "PYTHONWARNINGS": "ignore",
            "HOME": str(directory),
            "ANSIBLE_HOME": str(directory / "home"),
            "ANSIBLE_CONFIG": str(directory / "ansible.cfg"),
            "LC_ALL": "C.UTF-8",
        }
        collection.build(directory / "dist")
        self.run(example("ansible-galaxy"))

    def run(self, script: str, *, status: int = 0) -> str:
        """Run shell commands in the directory, and return all their output."""
        done = subprocess.run(
            [*self._inside, "bash", "-ec", script],
            cwd=self.directory,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=1200,
            check=False,
        )
        assert done.returncode == status, done.stdout[-6000:]
        return done.stdout

    def write(self, name: str, text: str) -> None:
        (self.directory / name).write_text(text)


def recap(output: str, column: str) -> dict[str, int]:
    """Return a column of the summary of `ansible-playbook`, such as `changed`, for each host."""
    rows = re.findall(rf"(?m)^(\S+) +: (?=ok=).*\b{column}=(\d+)", output.rpartition("PLAY RECAP")[2])
    return {host: int(count) for host, count in rows}
