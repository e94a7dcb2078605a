"""The garbage collector skips the objects that exist after the start, until the daemon loads its state again."""

import gc
import subprocess
import sys
from pathlib import Path

import pytest

from ringipam.daemon import DaemonStore

LAUNCHED = """
import gc, os, signal, sys, threading, time
from ringipam.cli import main

def look():
    end = time.monotonic() + 30
    while not (gc.isenabled() and gc.get_freeze_count()) and time.monotonic() < end:
        time.sleep(0.01)
    print(f"collecting: {gc.isenabled()} left out: {gc.get_freeze_count() > 10_000}")  # one string, as others print too
    os.kill(os.getpid(), signal.SIGTERM)

threading.Thread(target=look).start()
sys.exit(main(sys.argv[1:]))
"""


@pytest.mark.long
def test_the_garbage_collector_skips_the_objects_of_the_start(tmp_path: Path) -> None:
    where = ("--data-dir", str(tmp_path / "data"), "--socket", str(tmp_path / "s"), "--listen", "127.0.0.1:0")
    command = [sys.executable, "-c", LAUNCHED, "launch", "--iprange", "10.0.0.0/16", "--name", "h1", *where]

    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)

    assert done.returncode == 0, done.stderr
    assert "collecting: True left out: True" in done.stdout


def test_loading_the_state_again_ends_the_freeze(tmp_path: Path) -> None:
    store = DaemonStore.open(tmp_path / "data")
    gc.freeze()
    try:
        store.load()
        left_out = gc.get_freeze_count()
    finally:
        gc.unfreeze()
        store.close()

    assert left_out == 0
