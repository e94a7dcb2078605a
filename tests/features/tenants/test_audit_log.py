"""The audit log has one line for each request that could change something, and no secret."""

import json
import os
import select
import socket
import subprocess
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import pytest
import trio
from daemons import until
from tenant_daemons import SHARED, Served

from ringipam.features.tenants.audit import Audit
from ringipam.features.tenants.logfiles import LogFiles, Position
from ringipam.features.tenants.requests import ShowAudit
from ringipam.node import retention
from ringipam.server.api import Api
from ringipam.server.callers import Hooks
from ringipam.server.http import Request

pytestmark = pytest.mark.long


BEGINNING = Position(0, 0)


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with closing(Served(tmp_path_factory.mktemp("audit"), SHARED)) as served:
        yield served.with_tenants()


def test_1000_changes_give_1000_lines_and_no_secret_is_stored(served):
    made = served.operator.add_token("ci", "allocate", "acme")
    served.command("token", "revoke", made["token"])  # by mistake, in place of the id
    _, start = served.audit()

    with served.client(made["token"]) as acme:
        for number in range(500):
            lease = acme.allocate(f"web-{number}")
            acme.lookup(lease.id)
            acme.release(lease.id)

    lines, _ = served.audit(start)
    assert [line["operation"] for line in lines] == ["allocate", "release"] * 500
    assert lines[-2] | {"at": ""} == {
        "at": "",
        "caller": f"token:{made['id']}",
        "name": "ci",
        "tenant": "acme",
        "origin": "127.0.0.1",
        "operation": "allocate",
        "request": "POST /v1/leases",
        "arguments": {"id": "web-499"},
        "status": 201,
        "result": "ok",
        "detail": f"{lease.interface} of acme/web-499",
    }
    assert served.daemon.stop() == 0
    stored = b"".join(path.read_bytes() for path in served.daemon.data.rglob("*") if path.is_file())
    stored += served.daemon.log.encode()
    served.daemon.start().close()
    assert made["id"].encode() in stored
    assert made["token"][-64:-32].encode() not in stored
    assert bytes.fromhex(made["token"][-64:]) not in stored
    assert served.audit(start)[0] == lines
    assert {path.stat().st_mode & 0o077 for path in (served.daemon.data / "audit").iterdir()} == {0}


def test_refusals_are_recorded_but_reads_strangers_and_runtimes_are_not(served):
    reader, tenant = served.token("read"), served.token(tenant="acme")
    _, start = served.audit()
    counted = served.operator.audit(after=start)["unauthorized"]

    assert served.ask("POST", "/v1/leases", reader, {"id": "c"}).status == 403
    assert served.ask("POST", "/v1/leave", tenant).status == 403
    assert served.ask("POST", "/v1/leases", tenant, {"id": "a b"}).status == 400
    served.operator.allocate("c")
    assert served.ask("POST", "/v1/leases", "wrong", {"id": "c"}).status == 401
    assert served.ask("GET", "/v1/status", reader).status == 200
    served.operator.tokens()
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(30)
        connection.connect(str(served.daemon.socket))
        connection.sendall(b"POST /v1/cni HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert connection.recv(4096).startswith(b"HTTP/1.1 400")

    assert [(line["operation"], line["result"], line["origin"]) for line in served.audit(start)[0]] == [
        ("allocate", "forbidden", "127.0.0.1"),
        ("leave", "forbidden", "127.0.0.1"),
        ("allocate", "bad_request", "127.0.0.1"),
        ("allocate", "ok", f"uid:{os.getuid()}"),
    ]
    assert served.operator.audit(after=start)["unauthorized"] == counted + 1


def test_what_a_caller_sends_stays_text_on_one_short_line(served, capsys):
    token, text = served.token(tenant="acme"), 'a\n{"at":"x"}\x1b[2J\x9b\u2028\u202e'
    _, start = served.audit()
    bodies = {"id": text}, b"\xff\n", b"x" * 400_000, b'{"a":' + b"[" * 500 + b"]" * 500 + b"}", b'{"id":"\\ud800"}'

    for body in bodies:
        assert served.ask("POST", "/v1/leases", token, body).status == 400
    assert served.ask("DELETE", "/v1/leases/%1B%0A?lease=%ff%0D", token).status == 400

    lines, _ = served.audit(start)
    assert len(lines) == len(bodies) + 1
    assert lines[0]["arguments"] == {"id": text}
    stored = max((served.daemon.data / "audit").iterdir()).read_bytes().decode("ascii").split("\n")
    assert all(line.isprintable() and len(line) < 2_000 for line in stored)
    for words in (), ("--json",):
        assert served.command("audit", "--since", "1h", *words) == 0
        printed = capsys.readouterr().out.split("\n")[:-1]
        assert len(printed) == len(served.audit()[0])
        assert all(map(str.isprintable, printed))
    assert json.loads(printed[-1]) == lines[-1]


def test_follow_prints_new_lines(served):
    command = [*served.daemon.program, "audit", "--follow", "--json", "--socket", str(served.daemon.socket)]
    printed = bytearray()

    def has_printed(holder):
        if select.select([process.stdout], [], [], 0)[0]:
            printed.extend(os.read(process.stdout.fileno(), 1 << 20))
        return f"of {holder}".encode() in printed

    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        try:
            for holder in "earlier", "later":
                served.operator.allocate(holder)
                until("the command has printed the line", lambda holder=holder: has_printed(holder), 30)
        finally:
            process.kill()

    assert printed.count(b"of earlier") == 1


async def test_a_request_whose_caller_has_gone_is_recorded(tmp_path):
    class Silent:
        async def ask(self, verb):
            scope.cancel()
            await trio.sleep_forever()

    audit = Audit(tmp_path)
    with trio.CancelScope() as scope:
        await Api(Silent(), "0", hooks=Hooks(record=audit.record)).handle(
            Request("DELETE", "/v1/leases/c", "", {}, b"", True)
        )

    [line] = (await audit.show(ShowAudit())).lines
    assert (line.arguments, line.status, line.result) == ({"id": "c"}, None, "cancelled")


def add(files, at, text=""):
    files.add(at[:10], f'{{"at":"{at}","text":"{text}"}}')
    files.flush()


async def test_old_files_are_deleted_and_the_size_is_limited(tmp_path, monkeypatch):
    monkeypatch.setattr(retention, "FILE_SIZE_MAX", 1_000)
    monkeypatch.setattr(retention, "SIZE_MAX", 3_000)
    files, today = LogFiles(tmp_path), f"{datetime.now(UTC):%Y-%m-%d}"

    add(files, "2020-01-01T00:00:00Z")
    add(files, f"{today}T00:00:00Z")
    assert len((await files.read(BEGINNING, "")).lines) == 1

    for number in range(100):
        add(files, f"{today}T01:00:00Z", f"{number:050}")
    assert 2_000 < sum(path.stat().st_size for path in (tmp_path / "audit").iterdir()) <= 3_000
    numbers = [int(json.loads(line)["text"]) for line in (await files.read(BEGINNING, "")).lines]
    assert numbers == list(range(numbers[0], 100))


async def test_since_leaves_out_earlier_lines(tmp_path):
    files = LogFiles(tmp_path)
    for at in "2200-01-01T23:00:00Z", "2200-01-02T09:59:59Z", "2200-01-02T10:00:00Z", "2200-01-03T01:00:00Z":
        add(files, at)

    page = await files.read(BEGINNING, "2200-01-02T10:00:00Z")

    assert [json.loads(line)["at"] for line in page.lines] == ["2200-01-02T10:00:00Z", "2200-01-03T01:00:00Z"]
    assert (await files.read(page.end, "")).lines == []


async def test_lines_that_cannot_be_written_cause_a_warning(tmp_path: Path):
    files = LogFiles(tmp_path)
    (tmp_path / "audit").touch()

    add(files, "2200-01-01T00:00:00Z")
    (tmp_path / "audit").unlink()
    add(files, "2200-01-01T00:00:01Z")

    assert files.warnings() == ["the audit log has lost 1 line since the daemon started: File exists"]
    assert len((await files.read(BEGINNING, "")).lines) == 1


@pytest.mark.feature("names")
def test_a_leased_name_is_recorded_with_its_address(tmp_path):
    with closing(Served(tmp_path, SHARED).with_tenants()) as served:
        served.operator.add_names("web", "web-[0-9]{2}", "acme-1")
        served.operator.claim_name("web-07", "db")

        assert served.audit()[0][-1]["detail"] == "web-07 with 10.32.1.7/24 of db"
