"""Health checks and hooks of groups, with real commands and servers."""

import os
import ssl
import subprocess
from functools import partial
from pathlib import Path

import pytest
import trio
from daemons import until_async
from msgspec import ValidationError, convert

from ringipam.errors import RequestError
from ringipam.features.virtual.checks import Commands, Health, HookRunner, ask
from ringipam.model.config_file import load_config
from ringipam.model.health import Check, Event, Hooks

LONG_S = 20.0


# ── settings ─────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("settings", "complaint"),
    [
        ({}, "either command or http"),
        ({"command": "web", "http": "http://127.0.0.1"}, "either command or http"),
        ({"command": "systemctl is-active nginx"}, r"belongs in \[commands\] of each host's configuration"),
        ({"http": "ftp://127.0.0.1"}, "http://HOST:PORT/PATH"),
        ({"http": "http://127.0.0.1/a\r\nHost: b"}, "http://HOST:PORT/PATH"),
        ({"http": "http://127.0.0.1:99999"}, "http://HOST:PORT/PATH"),
        ({"command": "web", "interval_s": 0}, "interval_s"),
        ({"command": "web", "fall": 0}, "fall"),
    ],
)
def test_a_wrong_check_is_refused(settings: object, complaint: str) -> None:
    with pytest.raises(ValidationError, match=complaint):
        convert(settings, Check)


def test_hooks_are_names_too() -> None:
    with pytest.raises(ValidationError, match=r"belongs in \[commands\]"):
        convert({"up": "rm -rf /"}, Hooks)


def test_command_lines_are_in_the_configuration_file(tmp_path: Path) -> None:
    file = tmp_path / "ringipam.toml"
    file.write_text('iprange = "10.32.0.0/12"\n[commands]\nweb = "systemctl is-active nginx"\n')
    assert load_config(file, {}).commands == {"web": "systemctl is-active nginx"}
    file.write_text('iprange = "10.32.0.0/12"\n[commands]\nweb = "echo \'open"\n')
    with pytest.raises(RequestError, match="web is not a command"):
        load_config(file, {})


# ── checks ───────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("true", ""),
        ("sh -c 'echo not running; exit 3'", "the command web exited with status 3: not running"),
        ("false", "the command web exited with status 1: no output"),
        ("sh -c 'yes | head -c 1000000'", ""),
        ("sh -c 'sleep 2 & exit 0'", ""),
        ("/does/not/exist", "the command web cannot run: [Errno 2] No such file or directory: '/does/not/exist'"),
    ],
)
async def test_a_command_fails_with_a_reason(line: str, reason: str) -> None:
    with trio.fail_after(LONG_S):
        assert await Commands({"web": line}).run("web", 2 * LONG_S, {}) == reason


async def test_a_host_without_the_command_is_not_healthy() -> None:
    assert "add it to [commands]" in await Commands({}).run("web", 1, {})


async def test_after_the_timeout_a_command_is_killed_with_all_that_it_started(tmp_path: Path) -> None:
    started = tmp_path / "started"
    line = f"sh -c 'sleep 1000 & echo $! > {started}; wait'"
    assert await Commands({"web": line}).run("web", 1, {}) == "the command web took longer than 1 s"
    child = started.read_text().strip()
    await until_async(
        lambda: not os.path.exists(f"/proc/{child}") or ") Z " in Path(f"/proc/{child}/stat").read_text(), LONG_S
    )


async def test_health_changes_after_enough_equal_results(tmp_path: Path) -> None:
    log, broken = tmp_path / "log", tmp_path / "broken"
    line = f"sh -c 'echo run >> {log}; test ! -e {broken}'"
    health = Health(Check(command="web", interval_s=0.1, timeout_s=LONG_S, rise=2, fall=3), Commands({"web": line}))
    assert health.is_good is None

    def runs() -> int:
        return log.read_text().count("run")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(health.run)
        await until_async(lambda: health.is_good, LONG_S)
        assert runs() == 1
        for is_good, needed in ((False, 3), (True, 2)):
            before = runs()
            broken.unlink() if is_good else broken.touch()
            await until_async(lambda wanted=is_good: health.is_good is wanted, LONG_S)
            assert runs() - before >= needed - 1, "a check may have been running when the file changed"
            assert bool(health.reason) is not is_good
        nursery.cancel_scope.cancel()


@pytest.fixture
def certificate(tmp_path: Path) -> ssl.SSLContext:
    names = ("-keyout", "key", "-out", "cert", "-subj", "/CN=elsewhere")
    command = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", *names)
    subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    return context


@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_a_page_is_healthy_with_a_status_of_2xx(certificate: ssl.SSLContext, scheme: str) -> None:
    async def serve(stream: trio.abc.Stream) -> None:
        request = (await stream.receive_some(1000)).decode()
        status = request.split()[1].strip("/?")
        if status == "hangs":
            await trio.sleep_forever()
        await stream.send_all(f"HTTP/1.1 {status} Words\r\n\r\n".encode())
        await stream.aclose()

    open_listeners = (
        partial(trio.open_tcp_listeners, 0, host="127.0.0.1")
        if scheme == "http"
        else partial(trio.open_ssl_over_tcp_listeners, 0, certificate, host="127.0.0.1", https_compatible=True)
    )
    (listener,) = await open_listeners()
    tcp = listener if isinstance(listener, trio.SocketListener) else listener.transport_listener
    url = f"{scheme}://127.0.0.1:{tcp.socket.getsockname()[1]}"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.serve_listeners, serve, [listener])
        assert await ask(f"{url}/204", LONG_S) == ""
        assert await ask(f"{url}/?200", LONG_S) == ""
        assert await ask(f"{url}/503", LONG_S) == f"{url}/503 answered: HTTP/1.1 503 Words"
        assert await ask(f"{url}/302", LONG_S) == f"{url}/302 answered: HTTP/1.1 302 Words"
        assert await ask(f"{url}/hangs", 0.5) == f"{url}/hangs did not answer within 0.5 s"
        nursery.cancel_scope.cancel()
    assert "refused" in await ask(f"{url}/204", LONG_S)


# ── hooks ────────────────────────────────────────────────────────────────────────────────────────


async def test_hooks_run_in_order_and_finish_when_the_daemon_stops(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    log = tmp_path / "log"
    variables = "$RINGIPAM_GROUP $RINGIPAM_EVENT $RINGIPAM_ADDRESSES: $RINGIPAM_REASON"
    commands = {"slow": f'sh -c "sleep 0.3; echo {variables} >> {log}"', "fast": f'sh -c "echo {variables} >> {log}"'}
    hooks = Hooks(going_up="slow", up="fast", down="missing")
    async with trio.open_nursery() as nursery:
        runner = HookRunner(nursery, Commands(commands))
        events: list[Event] = ["going_up", "up", "going_down", "down", "down"]
        for event in events:
            runner.tell(hooks, event, "web", "10.40.0.10 fd40::10", "h1 is gone")
        nursery.cancel_scope.cancel()
    about = "10.40.0.10 fd40::10: h1 is gone"
    assert log.read_text().splitlines() == [f"web going_up {about}", f"web up {about}"]
    assert [record.getMessage() for record in caplog.records] == [
        "the hook down of group web failed: this host has no command missing: add it to [commands] in its configuration"
    ]
