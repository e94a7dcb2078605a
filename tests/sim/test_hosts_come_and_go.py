"""Only running hosts count towards the simulator's limit."""

from pathlib import Path

import pytest

from ringipam.errors import RequestError
from ringipam_sim import Cluster
from sim.play.reading import load

FILE = """
hosts = { old = 150, stays = 1 }
iprange = "10.32.0.0/16"
starts_per_minute = 1
duration = "1h"

[[event]]
at = "10m"
leave = "old"

[[event]]
at = "%s"
join = 150
"""


def test_a_cluster_takes_a_new_host_for_each_one_that_has_gone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sim.play.roster.HOSTS_MAX", 3)
    cluster = Cluster(hosts=3)
    with pytest.raises(RequestError, match="at a time"):
        cluster.join()

    cluster.leave("host3")

    assert [host.name for host in cluster.join()] == ["host4"]


def test_a_file_counts_the_hosts_that_run_at_each_join(tmp_path: Path) -> None:
    path = tmp_path / "deployment.toml"
    path.write_text(FILE % "20m")
    assert len(load(path).events) == 2

    path.write_text(FILE % "5m")
    with pytest.raises(RequestError, match="at most 250 hosts"):
        load(path)
