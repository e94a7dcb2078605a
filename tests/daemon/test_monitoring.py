"""The alert rules and the dashboard, with a real Prometheus that is set up as docs/monitoring.md says."""

import http.client
import json
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from itertools import count
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from ports import free_port
from process import ALONE, Daemon

from ringipam import NoSpaceError

pytestmark = pytest.mark.skipif(not shutil.which("promtool"), reason="needs prometheus and promtool")

DOCS = Path(__file__).parents[2] / "docs"
PAGE = (DOCS / "monitoring.md").read_text()
RULES = DOCS / "examples/ringipam-alerts.yml"
ALERTS = {rule["alert"]: rule["expr"] for rule in yaml.safe_load(RULES.read_text())["groups"][0]["rules"]}
DASHBOARD = json.loads((DOCS / "examples/ringipam-dashboard.json").read_text())
CASES = Path(__file__).parent / "alert_cases.yml"
VARIABLES = {"$job": "ringipam", "$instance": ".*", "$__rate_interval": "1m"}
"""What Grafana puts in."""
SELECTOR = re.compile(r"\b(?:ringipam_\w+|up)\b(?:{.*?})?")
QUICK = """
from ringipam.core.plan import forecast, usage
forecast.SAMPLE_MS = usage.SAMPLE_MS = 100
from ringipam.cli import main
raise SystemExit(main())
"""
"""A daemon that has a forecast after a second, not after ten minutes."""


def promtool(*arguments: str | Path) -> None:
    done = subprocess.run(["promtool", *arguments], capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == 0, done.stdout + done.stderr


def test_promtool_accepts_the_rules_and_each_alert_fires_when_it_should() -> None:
    promtool("check", "rules", RULES)
    promtool("test", "rules", CASES)

    assert set(re.findall(r'alertname="(\w+)"', CASES.read_text())) == set(ALERTS)
    assert set(re.findall(r"^\| `(Ringipam\w+)`", PAGE, re.MULTILINE)) == set(ALERTS)


class Prometheus:
    def __init__(self, directory: Path) -> None:
        self._port, self._started = free_port(), time.time()
        options = [f"--config.file={directory}/prometheus.yml", f"--storage.tsdb.path={directory}/tsdb"]
        self.process = subprocess.Popen(["prometheus", *options, f"--web.listen-address=127.0.0.1:{self._port}"])

    def get(self, path: str, **query: object) -> Any:
        """Return the data of an answer, or None while Prometheus starts."""
        connection = http.client.HTTPConnection("127.0.0.1", self._port, timeout=30)
        with closing(connection), suppress(ConnectionRefusedError):
            connection.request("GET", f"/api/v1/{path}?{urlencode(query)}")
            answer = connection.getresponse()
            body = answer.read()
            assert answer.status in (200, 503), (query, body)
            return json.loads(body)["data"] if answer.status == 200 else None
        return None

    def has_values(self, query: str) -> bool:
        for name, value in VARIABLES.items():
            query = query.replace(name, value)
        found = self.get("query_range", query=query, start=self._started, end=time.time(), step=0.25)
        return bool(found) and any(value != "NaN" for one in found["result"] for _, value in one["values"])


def _block(page: str, kind: str) -> str:
    return page.partition(f"```{kind}\n")[2].partition("```")[0]


def _write_credentials(directory: Path) -> None:
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    name = x509.Name.from_rfc4514_string("CN=host1")
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - timedelta(1), now + timedelta(365))
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))]), False)
    pem = serialization.Encoding.PEM
    certificate = builder.sign(key, hashes.SHA256()).public_bytes(pem)
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    files = {"api.crt": certificate, "ringipam-ca.crt": certificate, "api.key": private}
    for file, content in {**files, "token": b"t" * 20, "ringipam-token": b"t" * 20}.items():
        (directory / file).touch(0o600)
        (directory / file).write_bytes(content)


@pytest.fixture
def prometheus(daemon: Daemon, tmp_path: Path) -> Iterator[Prometheus]:
    """A Prometheus for `daemon`, which is not started yet."""
    target = f"127.0.0.1:{free_port()}"
    _write_credentials(tmp_path)
    settings = _block((DOCS / "http.md").read_text(), "toml")
    settings = settings.replace("0.0.0.0:6785", target).replace("/etc/ringipam", str(tmp_path))
    (tmp_path / "ringipam.toml").write_text(settings)
    daemon.iprange, daemon.options = "10.32.0.0/22", (*ALONE, "--config", str(tmp_path / "ringipam.toml"))
    daemon.program = (sys.executable, "-c", QUICK)
    config = yaml.safe_load(_block(PAGE, "yaml"))
    config["scrape_configs"][0]["static_configs"] = [{"targets": [target]}]
    config["global"] = {"scrape_interval": "500ms", "evaluation_interval": "500ms"}
    (tmp_path / "prometheus.yml").write_text(yaml.safe_dump(config))
    shutil.copy(RULES, tmp_path)
    prometheus = Prometheus(tmp_path)
    yield prometheus
    prometheus.process.kill()
    prometheus.process.wait(20)


def _until_none(missing: Callable[[], set[str]]) -> None:
    for _ in range(240):
        if not (left := missing()):
            return
        time.sleep(0.25)
    pytest.fail("still missing:\n" + "\n".join(sorted(left)))


@pytest.mark.long
def test_every_query_finds_data_of_a_real_daemon(daemon: Daemon, prometheus: Prometheus) -> None:
    panels = [target["expr"] for panel in DASHBOARD["panels"] for target in panel["targets"]]
    variables = [variable["query"] for variable in DASHBOARD["templating"]["list"]]
    # An alert that does not fire has no values, so its parts are asked, too.
    empty = {*panels, *SELECTOR.findall("\n".join([*ALERTS.values(), *variables]))}
    empty |= {
        name.replace("allocation_seconds", "allocation_seconds_count")
        for name in re.findall(r"^\| `(ringipam_\w+)`", PAGE, re.MULTILINE)
    }
    empty.add('ALERTS{alertname="RingipamPoolFullSoon"}')  # only while the leases become more
    empty.discard("ringipam_dropped_packets_total")  # only a host with a packet filter has it
    ids = map("c{}".format, count())

    def allocate(most: int, subnet: str | None = None) -> None:
        with suppress(NoSpaceError):
            for _ in range(most):
                client.allocate(next(ids), subnet)

    def without_data() -> set[str]:
        allocate(3, "10.32.0.0/30")  # the third one fails
        allocate(1)
        if prometheus.has_values("up == 1"):
            empty.difference_update([query for query in empty if prometheus.has_values(query)])
        return empty

    def not_raised() -> set[str]:
        wanted = {"RingipamNotReady", "RingipamRangeNearlyFull"}
        return {name for name in wanted if not prometheus.has_values(f'ALERTS{{alertname="{name}"}}')}

    with daemon.start() as client:
        _until_none(without_data)
        assert not prometheus.has_values('ALERTS{alertname=~"RingipamNotReady|RingipamRangeNearlyFull"}')
        client.allocate("most", block=23)
        allocate(1024)
        _until_none(not_raised)

    (group,) = prometheus.get("rules")["groups"]
    assert {rule["name"]: rule["health"] for rule in group["rules"]} == dict.fromkeys(ALERTS, "ok")
