"""The files that `setup` wrote in the release before serve today's daemon and today's `setup`."""

import os
import signal
import sys
from contextlib import closing
from pathlib import Path

import pytest
from daemons import until
from installations import SOCKET, Installation
from lab import Lab

sys.path.insert(0, str(Path(__file__).parents[2] / "releases"))

from release import LATEST, Release


@pytest.mark.long
@pytest.mark.root
@pytest.mark.needs("useradd")
@pytest.mark.feature("dns", "page")
def test_the_daemon_starts_from_the_files_of_setup(tmp_path: Path) -> None:
    release = Release(LATEST, tmp_path)
    options = ("--iprange", "10.32.0.0/16", "--iprange", "fd00:32::/64", "--exclude", "10.32.0.9", "--page", "--dns")
    with Lab(tmp_path, 1) as lab, closing(Installation(lab.hosts[0])) as host:
        host.pretend_programs("dockerd")
        host.shell(f"mount --bind {release.source}/ringipam /mnt/source/ringipam")
        host.json("setup", *options)
        before = host.status()
        settings = settings_of(host)
        os.kill(host.daemon(), signal.SIGTERM)
        until("the daemon has stopped", lambda: not (host.root / SOCKET).exists())
        host.shell("umount --lazy /mnt/source/ringipam")

        host.json("setup")

        status = host.status()
        assert len(settings) > 1
        assert settings_of(host) == settings
        assert (status["state"], status["peer"], status["ranges"]) == ("ready", before["peer"], before["ranges"])


def settings_of(host: Installation) -> dict[str, bytes]:
    return {name: content for name, content in host.files().items() if name.endswith(".toml")}
