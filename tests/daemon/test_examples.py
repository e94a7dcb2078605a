"""The programs in docs/examples run against a real daemon, and the HTTP reference describes that daemon."""

import http.client
import json
import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from ipaddress import ip_interface
from pathlib import Path
from typing import Any

import http_page
import pytest
from ports import free_port
from process import ALONE, Daemon
from pydantic import TypeAdapter

from ringipam import Client, Lease, results
from ringipam.api.request import OPERATIONS, REQUIRED, dict_name

ROOT = Path(__file__).parents[2]
EXAMPLES = ROOT / "docs/examples"


@pytest.fixture(scope="module")
def api_port() -> int:
    return free_port()


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory, api_port: int) -> Iterator[Client]:
    """A client of the daemon that the examples find."""
    daemon = Daemon(tmp_path_factory.mktemp("examples"), options=(*ALONE, "--http", f"127.0.0.1:{api_port}"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("RINGIPAM_SOCKET", str(daemon.socket))
        try:
            with daemon.start() as client:
                yield client
        finally:
            daemon.kill()


def run(example: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(EXAMPLES / example), *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)


def ask(port: int, method: str, path: str) -> tuple[int, Any]:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(method, path)
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read() or b"null")


def test_the_script_has_its_address_while_the_command_runs_and_passes_on_its_status(client: Client) -> None:
    done = run(
        "with_address.py", "job1", "sh", "-c", f"echo $ADDRESS; {sys.executable} -m ringipam lookup job1; exit 7"
    )

    given, leased = done.stdout.split()
    assert (given, done.returncode) == (leased, 7)
    assert client.lookup("job1") == []


def test_the_workers_have_different_addresses_and_leave_none(client: Client) -> None:
    done = run("workers.py", "40")

    addresses = {ip_interface(line.split()[1]) for line in done.stdout.splitlines()}
    assert (len(addresses), done.returncode, done.stderr) == (40, 0, "")
    assert [lease for lease in client.leases() if lease.id.startswith("worker-")] == []


@pytest.mark.parametrize("example", [("with_address.py", "job1", "true"), ("workers.py",)], ids=lambda one: one[0])
def test_without_a_daemon_an_example_prints_one_line(
    example: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RINGIPAM_SOCKET", str(tmp_path / "none"))

    done = run(*example)

    assert (done.returncode, len(done.stderr.splitlines())) == (1, 1), done.stderr
    assert str(tmp_path / "none") in done.stderr


def test_the_web_service_allocates_releases_and_passes_on_refusals(client: Client) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        command = [sys.executable, "-m", "uvicorn", "sandboxes:app", "--fd", str(listener.fileno())]
        server = subprocess.Popen([*command, "--app-dir", str(EXAMPLES)], pass_fds=[listener.fileno()])
    try:
        status, made = ask(port, "PUT", "/sandboxes/a")

        assert (status, [made]) == (200, [lease.as_json() for lease in client.lookup("sandbox-a")])
        assert ask(port, "GET", "/sandboxes/a/network") == (200, client.guest("sandbox-a"))
        assert {"LeaseDict", "GuestDict"} <= ask(port, "GET", "/openapi.json")[1]["components"]["schemas"].keys()
        assert ask(port, "PUT", "/sandboxes/a") == (200, made)
        assert ask(port, "PUT", "/sandboxes/a%20b")[0] == 400
        assert ask(port, "DELETE", "/sandboxes/a?lease=")[0] == 422
        assert ask(port, "DELETE", f"/sandboxes/a?lease={made['lease']}") == (204, None)
        assert client.lookup("sandbox-a") == []
        assert ask(port, "DELETE", f"/sandboxes/a?lease={made['lease']}")[0] == 404
    finally:
        server.kill()
        server.wait(20)


def test_pydantic_takes_a_lease_and_every_type_of_result(client: Client) -> None:
    lease, adapter = client.allocate("typed"), TypeAdapter(Lease)
    kinds = {name: TypeAdapter(kind) for name, kind in vars(results).items() if re.fullmatch(r"(?!Typed)\w+Dict", name)}

    assert adapter.validate_json(adapter.dump_json(lease)) == lease == adapter.validate_python(lease.as_json())
    assert all(kind.json_schema() for kind in kinds.values())
    arguments = {"why": [lease.address], "history": [lease.address], "address_map": [lease.subnet], "find": ["typed"]}
    for operation in OPERATIONS:
        can_ask = operation.name in arguments or all(one.default is not REQUIRED for one in operation.fields.values())
        if operation.method == "GET" and operation.has_method and can_ask and operation.name != "audit":
            found = getattr(client, operation.name)(*arguments.get(operation.name, ()))
            assert kinds[dict_name(operation.answer)].validate_python(found) == found, operation.name


def test_the_http_reference_is_made_from_the_document_that_the_daemon_serves(client: Client, api_port: int) -> None:
    served = ask(api_port, "GET", "/v1/openapi.json")[1]

    served["paths"] = {path: one for path, one in served["paths"].items() if not re.match("/$|/page/", path)}  # files
    assert http_page.document() == served
    page = http_page.render()
    assert page.count("Permission: ") == sum(map(len, served["paths"].values()))
    assert "| `id` | string; in the body" in page.partition("### `POST /v1/leases`")[2].partition("###")[0]


def test_the_readme_shows_what_its_commands_print(tmp_path: Path) -> None:
    """The README's daemon is that of `make launch`, whose state is in .state/. This one talks to no other host."""
    [example] = re.findall(r"```console\n(\$ export .*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    commands = [line.removeprefix("$ ") for line in example.splitlines() if line.startswith("$ ")]
    shown = [line for line in example.splitlines() if not line.startswith("$ ")]
    daemon = Daemon(tmp_path / ".state", options=ALONE, name="host1")
    (tmp_path / ".venv").symlink_to(sys.prefix)
    try:
        daemon.start().close()
        (daemon.directory / "ringipam.sock").symlink_to(daemon.socket)
        shell = ["sh", "-c", "\n".join(["exec 2>&1", *commands])]
        done = subprocess.run(shell, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=60)
    finally:
        daemon.kill()

    assert done.stdout.splitlines() == shown
