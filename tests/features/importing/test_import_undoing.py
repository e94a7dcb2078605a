"""An import that meets other changes, or a signal, undoes only what it has done itself."""

import signal
import time
from argparse import Namespace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from import_samples import SAMPLES, Launch
from msgspec.structs import replace
from running import Run

from ringipam import Client, Lease

pytestmark = pytest.mark.long


def test_undoing_keeps_what_was_claimed_while_the_question_was_open(
    launch: Launch, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, client = launch()
    (tmp_path / "file").write_text("ip,name\n10.34.0.5/24,printer\n10.34.0.6/24,camera\n10.34.0.7/24,nas\n")

    def hesitate(*_: object) -> None:
        client.claim("printer", "10.34.0.5/24")
        client.claim("other", "10.34.0.7/24")

    monkeypatch.setattr("ringipam.features.importing.cli.confirm", hesitate)

    assert "is in use by other" in run("import", tmp_path / "file").err
    assert {lease.id for lease in client.leases()} == {"printer", "other"}


@pytest.mark.parametrize("ahead_h", [0, 2])
def test_undoing_keeps_a_lease_that_has_come_back_from_a_replica_meanwhile(
    ahead_h: int, launch: Launch, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, client = launch()
    (tmp_path / "file").write_text("ip,name\n10.34.0.5/24,printer\n10.34.0.6/24,camera\n10.34.0.7/24,nas\n")
    listed = Client.leases

    def list_with_its_date(daemon: Client) -> list[Lease]:
        ahead = timedelta(hours=ahead_h)
        return [replace(one, since=one.since + ahead) if one.id == "printer" else one for one in listed(daemon)]

    def list_without_the_printer(daemon: Client) -> list[Lease]:
        monkeypatch.setattr(Client, "leases", list_with_its_date)
        return [lease for lease in listed(daemon) if lease.id != "printer"]

    def hesitate(*_: object) -> None:
        client.claim("printer", "10.34.0.5/24")
        client.claim("other", "10.34.0.7/24")
        time.sleep(1)  # leases are dated to the second
        monkeypatch.setattr(Client, "leases", list_without_the_printer)

    monkeypatch.setattr("ringipam.features.importing.cli.confirm", hesitate)

    assert "have older leases, which stay" in run("import", tmp_path / "file").err
    assert {lease.id for lease in client.leases()} == {"printer", "other"}


def test_no_device_is_imported_whose_pool_was_deleted_meanwhile(
    launch: Launch, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, client = launch()
    client.prime()
    client.apply({"pool": {"office": {"cidr": "10.34.0.0/24", "managed": False}}})
    (tmp_path / "file").write_text("ip,name\n10.34.0.5/24,printer\n")
    monkeypatch.setattr("ringipam.features.importing.cli.confirm", lambda *_: client.apply({}))

    assert "changed meanwhile" in run("import", tmp_path / "file").err
    assert client.leases() == []


def test_a_machine_that_was_added_meanwhile_keeps_its_hardware(
    launch: Launch, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, client = launch()
    (tmp_path / "file").write_text("ip,name,mac\n10.34.0.5/24,nas,02005e100002\n")

    def hesitate(*_: object) -> None:
        client.add_machine("nas", "02:00:5e:10:00:01")
        client.claim("machine:nas", "10.35.0.5/24")

    monkeypatch.setattr("ringipam.features.importing.cli.confirm", hesitate)

    done = run("import", tmp_path / "file")
    assert [(one.interface, one.mac) for one in client.leases()] == [("10.35.0.5/24", "02:00:5e:10:00:01")]
    assert "the machine nas was added meanwhile" in done.err


def test_undoing_keeps_the_pools_and_groups_of_an_import_that_was_faster(
    launch: Launch, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, client = launch()
    (tmp_path / "dhcpd.conf").write_text("subnet 10.34.0.0 netmask 255.255.255.0 { range 10.34.0.9 10.34.0.99; }")
    for file, kind in (tmp_path / "dhcpd.conf", "pool"), (SAMPLES / "keepalived.conf", "group"):

        def hesitate(options: Namespace, _: str) -> None:
            assert options.yes or run("import", options.file, "--yes").status == 0

        monkeypatch.setattr("ringipam.features.importing.cli.confirm", hesitate)

        assert "changed meanwhile" in run("import", file).err
        assert client.plan()["plan"].get(kind)


@pytest.mark.parametrize("signals", [[signal.SIGINT], [signal.SIGHUP] * 2, [signal.SIGTERM, signal.SIGINT]])
def test_a_signal_undoes_the_import_and_a_second_one_leaves_it(
    launch: Launch, run: Run, monkeypatch: pytest.MonkeyPatch, signals: list[signal.Signals]
) -> None:
    _, client = launch()
    real = Client.import_batch

    def interrupted(self: Client, **arguments: Any) -> None:
        real(self, **arguments)
        for number in signals if "claims" in arguments else ():
            signal.raise_signal(number)

    monkeypatch.setattr(Client, "import_batch", interrupted)
    before = {number: signal.signal(number, signal.default_int_handler) for number in set(signals)}  # as without nohup
    try:
        done = run("import", SAMPLES / "office.csv", "--yes")
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)

    assert done.status == 130
    if signal.SIGTERM in signals:
        assert "repeat the command to complete it" in done.err
    else:
        assert done.err.endswith("Nothing was imported\n")
        assert (client.leases(), client.plan()["plan"], client.machines()["machines"]) == ([], {}, [])
