"""The commands backup, check, repair and history: their output and exit status (docs/cli.md)."""

import json
import sqlite3
from datetime import UTC, datetime
from io import StringIO
from ipaddress import IPv4Network, IPv6Network
from pathlib import Path

import pytest
from asking import FakeNode
from running import Run
from support.repeating import twice

from ringipam.core.durable import PutLease, PutMeta, PutRange, PutTokens, Record, Recorded
from ringipam.core.wire.claims import NOBODY, Claim
from ringipam.model.address import ALL_ADDRESSES, parse_cidr
from ringipam.model.lease import Lease
from ringipam.node.store import schema
from ringipam.node.store.store import Store

ME = "host1.3f9a"
SUBNETS = IPv4Network("10.32.0.0/12"), IPv6Network("fd00:32::/48")
CLAIM = Claim(0, 1, ME, ME)


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """The data directory of a stopped node."""
    since = datetime(2026, 11, 21, 9, tzinfo=UTC)
    store = Store.open(tmp_path / "data")
    tokens = [(ALL_ADDRESSES.start, NOBODY)]
    store.commit([PutMeta("peer", ME), PutMeta("cluster", "6f1c")])
    for number, subnet in enumerate(SUBNETS, 1):
        managed = parse_cidr(str(subnet))
        tokens += [(managed.start, CLAIM), (managed.range.end, NOBODY)]
        lease = Lease(f"L{number}", "c1", subnet[1], subnet.prefixlen, subnet, "container", "host1", since)
        line = Recorded(1_795_251_600_000, managed.start, managed.start + 8, "", CLAIM, ME)
        store.commit([PutRange(managed), PutTokens((), tuple(tokens)), PutLease(lease), Record((line,))])
    store.close()
    return tmp_path / "data"


def spoil(data: Path, statement: str) -> None:
    db = sqlite3.connect(data / "ringipam.db", isolation_level=None)
    db.execute(statement)
    db.close()


def test_a_backup_is_silent_and_refuses_to_overwrite(run: Run, data: Path, tmp_path: Path) -> None:
    first = run("backup", str(tmp_path / "copy"), "--data-dir", str(data))
    second = run("backup", str(tmp_path / "copy"), "--data-dir", str(data))

    assert (first.status, first.out, first.err) == (0, "", "")
    assert (second.status, second.out) == (1, "")
    assert "exists already" in second.err


def test_check_says_sound_or_one_line_for_each_fault(run: Run, data: Path) -> None:
    sound = run("check", "--data-dir", str(data))
    spoil(data, "UPDATE leases SET id = 'c2' WHERE lease = 'L1'")
    faulty = run("check", "--data-dir", str(data))
    as_json = run("check", "--data-dir", str(data), "--json")

    assert (sound.status, sound.out) == (0, "sound\n")
    line = "table leases, row 'L1': it was changed or damaged: its checksum does not match"
    assert (faulty.status, faulty.out) == (1, f"{line}\n")
    assert (as_json.status, json.loads(as_json.out)) == (1, {"sound": False, "faults": [line], "notes": []})


def test_check_and_repair_refuse_while_a_daemon_has_the_data(run: Run, data: Path) -> None:
    store = Store.open(data)
    for command in ("check", "repair"):
        done = run(command, "--data-dir", str(data))
        assert done.status == 1
        assert "in use by process" in done.err
    store.close()


def test_repair_asks_and_does_what_is_agreed_to(run: Run, data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    spoil(data, "UPDATE sums SET rows = 7 WHERE name = 'leases'")

    monkeypatch.setattr("sys.stdin", StringIO(""))
    declined = run("repair", "--data-dir", str(data))
    assert (declined.status, run("check", "--data-dir", str(data)).status) == (1, 1)
    for copy in data.parent.glob("data.*"):
        copy.rename(data.parent / f"first{copy.suffix}")  # the next copy may have the same second in its name

    monkeypatch.setattr("sys.stdin", StringIO("y\n"))
    agreed = run("repair", "--data-dir", str(data))

    assert "all rows of leases are intact, but their count is wrong: correct it? [y/N]" in agreed.out
    assert (agreed.status, run("check", "--data-dir", str(data)).status) == (0, 0)


def test_repair_with_yes_asks_nothing(run: Run, data: Path) -> None:
    spoil(data, "UPDATE sums SET rows = 7 WHERE name = 'leases'")

    assert twice(lambda *words: run(*words).out, "repair", "--yes", "--data-dir", str(data))["sound"]


def test_history_of_a_directory_is_shown_in_columns_or_as_json(run: Run, data: Path) -> None:
    shown = run("history", "10.32.0.7", "--data-dir", str(data))
    as_json = run("history", "10.32.0.7", "--data-dir", str(data), "--json")
    nothing = run("history", "10.32.0.8", "--data-dir", str(data))

    assert shown.out.splitlines()[1].split() == [
        *("2026-11-21", "09:00:00Z", "10.32.0.0", "10.32.0.7", "nobody", ME, "0", "1", ME, ME)
    ]
    assert json.loads(as_json.out)["history"][0]["owner"] == ME
    assert (nothing.status, nothing.out) == (0, "")
    assert "there is no history" in nothing.err


def test_history_is_otherwise_asked_of_the_daemon(run: Run, book: FakeNode) -> None:
    done = run("history", "10.32.0.9", "--json")

    assert json.loads(done.out)["history"][0]["owner"] == "host2.77c1"
    assert run("history", "ten").status == 2


def test_the_history_of_an_address_of_either_family_is_shown(run: Run, data: Path) -> None:
    for address in ("10.32.0.7", "fd00:32::7"):
        shown = json.loads(run("history", address, "--data-dir", str(data), "--json").out)
        assert (shown["address"], shown["history"][0]["owner"]) == (address, ME)


def test_data_of_an_earlier_release_are_refused_in_one_line(run: Run, data: Path) -> None:
    spoil(data, f"PRAGMA application_id = {schema.EARLIER_IDS[0]}")

    for command in ("check", "repair"):
        done = run(command, "--data-dir", str(data))
        assert (done.status, done.out, done.err.count("\n")) == (1, "", 1)
        assert "start the daemon once, which upgrades it" in done.err
