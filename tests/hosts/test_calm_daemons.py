"""Real daemons become calm, and stay so while they are monitored."""

import json
import signal
import sys
from collections import Counter
from pathlib import Path

import pytest
from daemons import until
from lab import Host, Lab

DNS = "--dns", "--dns-upstream", "127.0.0.1:5353"

SCRAPES = 50
NETWORK = {"cniVersion": "1.1.0", "name": "net", "type": "bridge", "ipam": {"type": "ringipam"}}
CNI_STATUS = f"CNI_COMMAND=STATUS\0\0{json.dumps(NETWORK)}"

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.feature("dns")]


class CountedHost(Host):
    def command(self, *options: str) -> list[str]:
        command = super().command(*options)
        script = Path(__file__).with_name("counted_daemon.py")
        return [*self.inside, sys.executable, str(script), *command[command.index("launch") :]]


def counts(host: Host) -> Counter[str]:
    file = host.directory / "counts.json"
    file.unlink(missing_ok=True)
    assert host.daemon is not None
    host.daemon.send_signal(signal.SIGUSR1)
    until("the counts are written", file.exists)
    return Counter(json.loads(file.read_text()))


def cost_of_scrapes(host: Host) -> Counter[str]:
    until("the host is calm", lambda: counts(host)["is_calm"], 60)
    before = counts(host)
    for _ in range(SCRAPES):
        for path in "/metrics", "/readyz", "/healthz", "/v1/status":
            assert host.http("GET", path)[0] == 200
        assert host.http("POST", "/v1/cni", CNI_STATUS)[0] == 200
    return counts(host) - before


def test_a_calm_daemon_that_is_scraped_stays_calm_and_asks_nobody(tmp_path: Path) -> None:
    with Lab(tmp_path, 2, host_type=CountedHost) as lab:
        lab.launch_all(*DNS, "--docker-api", "none", "--docker-plugin", "none")
        for host in lab.hosts:
            host.allocate(f"web-{host.name}")

        def is_free() -> bool:
            cost = cost_of_scrapes(lab.hosts[0])
            return cost["stirs"] == 0 and cost["messages"] < SCRAPES / 2

        until("scrapes cost no stir and no message, once the last steps of the start are over", is_free, 60)
        assert counts(lab.hosts[0])["stirs"] > 0
