"""The package's script for a purge, with its paths moved into a temporary directory."""

import json
import re
import subprocess
from contextlib import closing
from pathlib import Path

from packages.deb import SCRIPTS
from ringipam.node.store.directory import Directory


def purge_below(root: Path) -> list[str]:
    script = re.sub(r"/(etc|var|run)/", lambda top: f"{root}{top[0]}", (SCRIPTS / "postrm").read_text())
    return ["sh", "-c", script, "postrm", "purge"]


def test_a_purge_removes_the_drop_in_of_setup_and_keeps_those_of_the_operator(tmp_path: Path) -> None:
    ours = tmp_path / "etc/systemd/system/ringipam.service.d/wireguard-go.conf"
    theirs, record = ours.with_name("override.conf"), tmp_path / "etc/ringipam/made-by-setup.json"
    for path in ours, theirs, record:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    record.write_text(json.dumps({"files": {str(ours): ""}}))

    subprocess.run(purge_below(tmp_path), check=True)

    assert list(ours.parent.iterdir()) == [theirs]


def test_a_purge_keeps_the_data_of_a_running_daemon(tmp_path: Path) -> None:
    purge = purge_below(tmp_path)

    with closing(Directory.acquire(tmp_path / "var/lib/ringipam")) as data:
        data.prepare()
        refused = subprocess.run(purge, capture_output=True, text=True, check=False)
    assert refused.returncode == 1
    assert "stop it" in refused.stderr
    assert data.database.exists()

    subprocess.run(purge, check=True)
    assert not data.path.exists()
