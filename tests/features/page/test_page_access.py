"""A read token and a session of the page can only read. Other pages get nothing from a session."""

import importlib
import json
import re
import sys
import time
import webbrowser
from http.client import HTTPConnection
from pathlib import Path

import pytest
from ports import free_port

sys.path.insert(0, str(Path(__file__).parents[2] / "daemon"))

from process import Daemon

from ringipam import Client, Config, RequestError, RingIpamError
from ringipam.cli import main
from ringipam.server.access import read_access

READ, ADMIN, OTHER = "a-token-that-only-reads", "a-token-that-does-all", "another-token-that-reads"
ALONE = ("--listen", "127.0.0.1:0", "--docker-plugin", "none", "--docker-api", "none", "--watch", "none")


def token_file(path, *tokens):
    path.touch(0o600)
    path.write_text("\n".join(tokens))
    return path


class Served:
    def __init__(self, directory):
        self.port = free_port()
        self.read_file = token_file(directory / "read", READ, OTHER)
        tokens = "--http-read-token-file", self.read_file, "--http-token-file", token_file(directory / "all", ADMIN)
        http = "--http", f"127.0.0.1:{self.port}", "--init", "consensus=1"
        self.daemon = Daemon(directory, options=(*ALONE, *http, *map(str, tokens)))
        self.client = self.daemon.start()

    def ask(self, method, path, token="", **headers):
        connection = HTTPConnection("127.0.0.1", self.port, timeout=20)
        sent = {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request(method, path, headers=sent | ({"Authorization": f"Bearer {token}"} if token else {}))
        response = connection.getresponse()
        response.text = response.read().decode()
        connection.close()
        return response

    def sign_in(self, token):
        return self.ask("POST", "/session", token).headers["Set-Cookie"].partition(";")[0]

    def operations(self):
        paths = json.loads(self.ask("GET", "/v1/openapi.json", READ).text)["paths"]
        return [
            (method.upper(), re.sub(r"{\w+}", "1", path), operation["x-permission"])
            for path, methods in paths.items()
            for method, operation in methods.items()
        ]


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    served = Served(tmp_path_factory.mktemp("page"))
    yield served
    served.client.close()
    served.daemon.kill()


def test_every_request_that_changes_something_is_refused_to_readers(served):
    readers = {"token": READ}, {"cookie": served.sign_in(READ)}, {"cookie": served.sign_in(ADMIN)}
    operations = served.operations()
    before = served.client.status()

    assert len(operations) > 50
    for method, path, permission in operations:
        reads = permission in ("public", "read")
        assert method == "GET" or not reads, f"{method} {path} must not count as reading"
        for reader in readers:
            status = served.ask(method, path, **reader).status
            assert status not in (401, 403, 500) if reads else status == 403, (method, path, status)

    assert served.client.status() == before
    assert before["cluster"] is None, "not even /readyz has formed a ring"


def test_without_a_token_only_the_files_of_the_page_are_served(served):
    for method, path, permission in [*served.operations(), ("GET", "/nothing", ""), ("GET", "/ip/%ff", "")]:
        is_file = path == "/" or path.startswith("/page/")
        assert (permission == "public") is is_file
        assert served.ask(method, path, cookie=f"ringipam-{served.port}=guess").status == (200 if is_file else 401)


def test_a_client_with_the_read_token_is_told_why_it_cannot_allocate(served):
    with Client(f"http://127.0.0.1:{served.port}", token_file=served.read_file) as client:
        assert client.status()["leases"] == 0
        with pytest.raises(RingIpamError, match="can only read"):
            client.allocate("c1")


def test_the_cookie_is_random_and_hidden_from_scripts(served):
    first, second = (served.ask("POST", "/session", READ).headers["Set-Cookie"] for _ in range(2))

    assert first != second
    assert re.fullmatch(rf"ringipam-{served.port}=[\w-]{{43}}; Path=/; HttpOnly; SameSite=Strict", first)
    assert served.ask("POST", "/session", "not-a-token-of-this-daemon").status == 401
    assert served.ask("POST", "/session", cookie=first.partition(";")[0]).status == 401, "a session begins no other"


@pytest.mark.parametrize(
    "headers",
    [
        {"origin": "http://127.0.0.1:1"},
        {"origin": "http://example.org"},
        {"origin": "null"},
        {"sec_fetch_site": "same-site"},
        {"sec_fetch_site": "cross-site"},
    ],
)
def test_another_page_cannot_use_a_session(served, headers):
    cookie = served.sign_in(READ)

    assert served.ask("GET", "/v1/status", cookie=cookie, **headers).status in (400, 401)
    assert served.ask("DELETE", "/session", cookie=cookie, **headers).status == 400
    assert served.ask("GET", "/v1/status", cookie=cookie, origin=f"http://127.0.0.1:{served.port}").status == 200


def test_a_session_ends_when_its_user_signs_out_and_with_its_token(served):
    leaves, stays, revoked = served.sign_in(READ), served.sign_in(READ), served.sign_in(OTHER)

    assert served.ask("DELETE", "/session", cookie=leaves).status == 200
    token_file(served.read_file, READ)
    end = time.monotonic() + 20
    while served.ask("GET", "/healthz", OTHER).status == 200 and time.monotonic() < end:
        time.sleep(0.1)

    assert [served.ask("GET", "/v1/status", cookie=one).status for one in (leaves, stays, revoked)] == [401, 200, 401]
    assert not any(secret in served.daemon.log for secret in (READ, ADMIN, OTHER, stays.partition("=")[2]))


def test_the_page_may_load_nothing_from_elsewhere(served):
    policy = served.ask("GET", "/").headers["Content-Security-Policy"]

    assert policy.startswith("default-src 'none'; script-src 'self';")
    assert "unsafe" not in policy


def test_events_are_the_lines_of_the_log(served):
    served.client.prime()

    events = json.loads(served.ask("GET", "/v1/events", READ).text)["events"]
    later = json.loads(served.ask("GET", f"/v1/events?after={events[-1]['number']}", READ).text)["events"]

    assert any(event["text"].startswith("formed the ring") for event in events)
    assert all(event["number"] > events[-1]["number"] for event in later)


def test_open_starts_the_browser_or_says_how_to_reach_the_page(served, tmp_path, monkeypatch, capsys):
    for name in ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER"):
        monkeypatch.delenv(name, raising=False)
    url, command = f"http://127.0.0.1:{served.port}/", ["open", "--socket", str(served.daemon.socket)]

    assert main(command) == 0
    said = capsys.readouterr().out
    monkeypatch.setenv("BROWSER", f"sh -c 'echo $0 > {tmp_path}/opened' %s")
    importlib.reload(webbrowser)  # it reads the variable only once
    assert main(command) == 0

    assert said.splitlines()[:2] == [url, f"sign in with a token from {served.read_file}"]
    assert f"ssh -L {served.port}:127.0.0.1:{served.port} " in said
    assert (tmp_path / "opened").read_text().strip() == url


def test_a_token_in_both_files_is_refused(tmp_path):
    both = token_file(tmp_path / "both", READ)

    with pytest.raises(RequestError, match="could do everything"):
        read_access(Config("10.32.0.0/12", http="127.0.0.1:1", http_token_file=both, http_read_token_file=both))
