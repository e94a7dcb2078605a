"""Other processes see that the database is open, also after the program has read the files of its data directory."""

import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

from ringipam.core.durable import PutMeta
from ringipam.node.store.store import Store

VISIT = """
import sqlite3
db = sqlite3.connect("ringipam.db")
db.execute("SELECT * FROM meta").fetchall()
db.close()
"""
IS_ALONE = 'import fcntl; fcntl.lockf(open("ringipam.db-shm", "r+b"), fcntl.LOCK_EX | fcntl.LOCK_NB, 1, 128)'


def elsewhere(source: str, directory: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-S", "-c", source]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=60, check=False)


def test_after_a_copy_of_the_directory_another_process_leaves_the_log_and_its_index_alone(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with closing(Store.open(data)) as store:
        for copy in ("first", "reopened"):
            store.commit([PutMeta("copy", copy)])
            shutil.copytree(data, tmp_path / copy)

            assert "BlockingIOError" in elsewhere(IS_ALONE, data).stderr
            assert elsewhere(VISIT, data).returncode == 0
            store.verify_files()
            store.reopen()

    assert not list(data.glob("ringipam.db-*")), "the end merges the log, as no lock is left"
