"""A short command collects no garbage, while a long command and the daemon do."""

import subprocess
import sys
from pathlib import Path

COUNTING = """
import gc, sys
from ringipam.__main__ import main

started = []
gc.collect()
gc.callbacks.append(lambda phase, info: phase == "start" and started.append(info))
main()
by_command = len(started)
kept = [[] for _ in range(200_000)]
print(by_command, len(started) - by_command)
"""


def collections(*arguments: str) -> tuple[int, int]:
    """Return the number of collections during a command, and while it would go on to make many objects."""
    done = subprocess.run([sys.executable, "-c", COUNTING, *arguments], capture_output=True, text=True, check=True)
    by_command, afterwards = done.stdout.splitlines()[-1].split()
    return int(by_command), int(afterwards)


def test_a_command_collects_garbage_only_once_it_has_made_many_objects(tmp_path: Path) -> None:
    by_command, afterwards = collections("allocate", "web", "--socket", str(tmp_path / "no daemon"))

    assert by_command == 0
    assert afterwards > 0


def test_the_daemon_keeps_the_short_collections_of_python() -> None:
    _, afterwards = collections("launch", "--help")

    assert afterwards > 20
