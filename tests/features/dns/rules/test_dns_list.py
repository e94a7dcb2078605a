"""`dns list` shows the state of each record, and with `--hosts` what DNS answers (docs/dns.md)."""

from types import SimpleNamespace

import pytest

from ringipam.cli import main
from ringipam.features.dns import cli


def record(name: str, number: int, *, reachable: bool = True, healthy: bool = True) -> dict:
    return {"name": name, "address": f"10.0.0.{number}", "host": "h1", "reachable": reachable, "healthy": healthy}


RECORDS = [
    record("app", 1),
    record("app", 2, healthy=False),
    record("db", 3, healthy=False),
    record("db", 4, healthy=False),
    record("db", 5, reachable=False),
    record("far", 6, reachable=False),
    record("far", 7, reachable=False, healthy=False),
]


@pytest.fixture
def listed(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]):
    def listed(records: list[dict], *options: str) -> list[list[str]]:
        daemon = SimpleNamespace(dns_names=lambda text: {"domain": "internal", "records": records})
        monkeypatch.setattr(cli, "client", lambda options: daemon)
        assert main(["dns", "list", *options]) == 0
        return [line.split() for line in capsys.readouterr().out.splitlines()]

    return listed


def test_the_table_marks_unhealthy_containers_and_silent_hosts(listed) -> None:
    states = [" ".join(row[3:]) for row in listed(RECORDS)]

    assert states == ["STATE", "", *["unhealthy"] * 3, *["cannot be reached"] * 3]


def test_the_format_of_etc_hosts_has_only_the_records_that_dns_answers_with(listed) -> None:
    assert [row[0] for row in listed(RECORDS, "--hosts")] == ["10.0.0.1", "10.0.0.3", "10.0.0.4", "10.0.0.6"]
