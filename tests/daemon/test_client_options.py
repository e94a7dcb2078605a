"""The options of both clients against a real daemon: tokens, addresses, and the filters of `leases`."""

import json
import pickle
import re
from pathlib import Path

import pytest
from ports import free_port
from process import ALONE, Daemon

import ringipam
from ringipam import ArgumentTypeError, AsyncClient, Client, RequestError, RingIpamError, UnauthorizedError
from ringipam.cli import main
from ringipam.model.locations import default_socket
from ringipam.runtimes.cni.program import installation

TOKEN = "a-token-that-does-all"
DOCS = Path(__file__).parents[2] / "docs"


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    directory, port = tmp_path_factory.mktemp("options"), free_port()
    (directory / "token").touch(0o600)
    (directory / "token").write_text(TOKEN)
    http = "--http", f"127.0.0.1:{port}", "--http-token-file", str(directory / "token")
    daemon = Daemon(directory, options=(*ALONE, *http))
    daemon.url = f"http://127.0.0.1:{port}"
    try:
        daemon.start().close()
        yield daemon
    finally:
        daemon.kill()


async def test_a_token_can_be_given_as_text_and_outranks_the_variable(served, monkeypatch, tmp_path):
    monkeypatch.setenv("RINGIPAM_TOKEN_FILE", str(tmp_path / "missing"))

    with Client(served.url, token=f"{TOKEN}\n") as client, pickle.loads(pickle.dumps(client)) as copy:
        assert client.status()["peer"] == copy.status()["peer"]
        assert TOKEN not in repr(client._daemon._address)
    async with AsyncClient(served.url, token=TOKEN) as client:
        assert (await client.status())["peer"]["name"] == "h1"


@pytest.mark.parametrize("token", [None, "a-token-of-another-daemon"])
async def test_a_missing_or_wrong_token_has_an_error_of_its_own(served, token):
    with Client(served.url, token=token) as client, pytest.raises(UnauthorizedError) as raised:
        client.allocate("web")
    async with AsyncClient(served.url, token=token) as client:
        with pytest.raises(UnauthorizedError):
            await client.claim("web", "10.32.0.9")

    assert raised.value.code == "unauthorized"
    assert UnauthorizedError.__bases__ == (RingIpamError,), "the handlers of earlier programs get it as before"


@pytest.mark.parametrize("token", ["", " ", "Bearer secret", "secret\r\nX-More: 1", "secrét", b"secret", 5])
def test_what_is_no_token_is_refused_and_not_shown(served, token):
    with pytest.raises(RequestError if isinstance(token, str) else ArgumentTypeError) as raised:
        Client(served.url, token=token)

    assert "secr" not in str(raised.value)


def test_a_token_and_its_file_exclude_each_other(served):
    with pytest.raises(RequestError, match="not both"):
        Client(served.url, token=TOKEN, token_file=served.directory / "token")


@pytest.mark.parametrize("scheme", ["unix://", "unix:/"], ids=["three slashes", "two slashes"])
async def test_a_socket_can_be_a_url(served, scheme, monkeypatch, capsys):
    url = f"{scheme}{served.socket}"

    async with AsyncClient(url) as client:
        assert (await client.status())["peer"]["name"] == "h1"
    assert main(["status", "--socket", url]) == 0, capsys.readouterr().err
    monkeypatch.setenv("RINGIPAM_SOCKET", url)
    with Client() as client:
        assert client.status()["peer"]["name"] == "h1"
    assert default_socket() == served.socket, "`launch` would listen there"


def test_cni_install_builds_the_path_of_a_url_into_the_plugin(served, tmp_path, capsys):
    if not installation.COMPILED.exists():
        pytest.skip("needs the compiled CNI program")
    places = [f"--{name}-dir={tmp_path / name}" for name in ("bin", "conf", "cni")]

    assert main(["cni", "install", "--dry-run", "--json", f"--socket=unix://{served.socket}", *places]) == 0

    assert json.loads(capsys.readouterr().out)["socket"] == str(served.socket)


def test_a_url_without_a_path_is_refused():
    with pytest.raises(RequestError, match="names no socket"):
        Client("unix://")


def test_leases_takes_each_filter_of_http(served):
    with Client(served.socket) as client:
        client.prime()
        client.apply({"pool": {"web": {"cidr": "10.32.1.0/24"}}})
        web1 = client.allocate("web1", pool="web", labels={"app": "shöp & co", "tier": "1"})
        web2 = client.allocate("web2", labels={"app": "blog", "tier": "1"})
        db = client.claim("db", "10.32.9.9/12")

        for conditions, expected in (
            ({}, {web1, web2, db}),
            ({"id": "db"}, {db}),
            ({"match": "web?"}, {web1, web2}),
            ({"host": "h1", "cluster": True}, {web1, web2, db}),
            ({"host": "h9"}, set()),
            ({"class_": "static"}, {db}),
            ({"labels": {"app": "shöp & co"}}, {web1}),
            ({"pool": "web"}, {web1}),
            ({"older_than": 3_600}, set()),
            ({"labels": {"tier": "1"}, "match": "*2"}, {web2}),
        ):
            assert {*client.leases(**conditions)} == expected, conditions
        for wrong in ({"labels": "app=blog"}, {"older_than": -1}, {"older_than": "1h"}, {"pool": "none"}, {"id": ""}):
            with pytest.raises(RequestError):
                client.leases(**wrong)


def test_the_table_of_errors_says_of_each_error_whether_to_retry():
    rows = re.findall(r"^\| `(\w+Error)` \| `(\w+)` \| (yes|no)\b", (DOCS / "integrating.md").read_text(), re.MULTILINE)
    raised = {name for name in ringipam.__all__ if name.endswith("Error")} - {"PeerError"}  # only between hosts

    assert {name: code for name, code, _ in rows} == {name: getattr(ringipam, name).code for name in raised}
    assert ("RequestTimeoutError", "timeout", "yes") in rows
