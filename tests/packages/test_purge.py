"""The package's script for a purge, with its paths moved into a temporary directory."""

from __future__ import annotations

import re
import subprocess
from contextlib import closing
from pathlib import Path

from packages.deb import SCRIPTS
from ringipam.node.store.directory import Directory


def test_a_purge_keeps_the_data_of_a_running_daemon(tmp_path: Path) -> None:
    script = re.sub(r"/(etc|var|run)/", lambda top: f"{tmp_path}{top[0]}", (SCRIPTS / "postrm").read_text())
    purge = ["sh", "-c", script, "postrm", "purge"]

    with closing(Directory.acquire(tmp_path / "var/lib/ringipam")) as data:
        data.prepare()
        refused = subprocess.run(purge, capture_output=True, text=True, check=False)
    assert refused.returncode == 1
    assert "stop it" in refused.stderr
    assert data.database.exists()

    subprocess.run(purge, check=True)
    assert not data.path.exists()
