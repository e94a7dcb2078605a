"""No client, and no command, repeats a request that is marked `once` when its answer is lost."""

import json
import re
import socket
import threading
from contextlib import contextmanager

import pytest

from ringipam import AsyncClient, Client, DaemonUnreachableError
from ringipam.api.request import OPERATIONS
from ringipam.cli import UNREACHABLE, main

CALLS = {
    "release": (lambda client: client.release("web"), "release web"),
    "reconcile": (lambda client: client.reconcile(["web"]), "reconcile --live-ids LIVE"),
    "rejoin": (lambda client: client.rejoin(), "rejoin --yes"),
    "add_range": (lambda client: client.add_range("10.64.0.0/12"), "range add 10.64.0.0/12 --yes"),
    "resolve": (lambda client: client.resolve("10.32.0.9"), "conflicts resolve 10.32.0.9 --yes"),
    "remove_names": (lambda client: client.remove_names("web"), "names remove web"),
    "remove_network": (lambda client: client.remove_network("shop"), "network remove shop"),
    "remove": (lambda client: client.remove_peers("h3", off=True), "remove-peer h3 --off --yes --force"),
    "remove_machine": (lambda client: client.remove_machine("m1"), "machine remove m1"),
    "forget_kept": (lambda client: client.forget_kept("shop/db"), "kept forget shop/db"),
    "add_token": (lambda client: client.add_token("ci", "read"), "token add ci --role read"),
}
"""For each request that is marked, a call and a command that send it."""
ONCE = {operation.name: operation for operation in OPERATIONS if operation.once}
ANSWER = {
    "peers": [],
    "ranges": [],
    "leases": [],
    "tokens": [],
    "conflicts": [],
    "plan": {},
    "state": "ready",
    "peer": {"name": "h1", "uid": "1"},
    "hosts": [],
    "would_remove": [],
    "from": "h1.1",
    "becomes": "",
    "next": "",
    "once": "",
}
"""Enough for what commands ask first."""


@contextmanager
def losing_answers(path, operation):
    """Serve a socket that hangs up on the requests of an operation, and answers all others. Yields the former."""
    start = f"{operation.method} {operation.paths[0].partition('{')[0]}".encode()
    lost, threads, body = [], [], json.dumps(ANSWER).encode()

    def answer(connection):
        with connection:
            while request := connection.recv(65_536):
                if request.startswith(start) and not re.search(rb'dry_run(":|=)true', request):
                    lost.append(request)
                    return
                connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))

    def accept():
        for _ in range(100):
            try:
                connection = listener.accept()[0]
            except OSError:  # the test has ended
                return
            threads.append(threading.Thread(target=answer, args=[connection], daemon=True))
            threads[-1].start()

    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()
        accepting = threading.Thread(target=accept)
        accepting.start()
        try:
            yield lost
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            accepting.join()


@pytest.mark.parametrize("name", ONCE)
@pytest.mark.parametrize("is_connected", [False, True], ids=["new connection", "idle connection"])
async def test_no_client_repeats_it(name, is_connected, tmp_path):
    call = CALLS[name][0]
    with losing_answers(tmp_path / "s", ONCE[name]) as lost, Client(tmp_path / "s") as blocking:
        async with AsyncClient(tmp_path / "s") as concurrent:
            if is_connected:
                assert blocking.plan() == await concurrent.plan()
            with pytest.raises(DaemonUnreachableError, match="check whether it was done"):
                call(blocking)
            assert len(lost) == 1
            with pytest.raises(DaemonUnreachableError, match="check whether it was done"):
                await call(concurrent)
            assert len(lost) == 2


@pytest.mark.parametrize("name", ONCE)
def test_no_command_repeats_it(name, tmp_path, capsys):
    (tmp_path / "live").write_text("web\n")
    words = CALLS[name][1].replace("LIVE", str(tmp_path / "live")).split()

    with losing_answers(tmp_path / "s", ONCE[name]) as lost:
        status = main([*words, "--socket", str(tmp_path / "s")])

    assert (status, len(lost)) == (UNREACHABLE, 1), capsys.readouterr().err
